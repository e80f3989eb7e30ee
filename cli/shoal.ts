#!/usr/bin/env node
/** Entry point of the `shoal` client; see shoal-program.ts. */
import { bundledProgram } from './bundled-program.ts';

const bundle = bundledProgram('shoal-program');
if (bundle) await import(bundle);
else await import('./shoal-program.ts');
