#!/usr/bin/env node
/** Entry point of the `shoald` daemon; see shoald-program.ts. deploy/shoald runs this file with options for V8. */
import { bundledProgram, requireSupportedNode } from './bundled-program.ts';

requireSupportedNode();
const bundle = bundledProgram('shoald-program');
if (bundle) await import(bundle);
else await import('./shoald-program.ts');
