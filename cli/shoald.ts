#!/usr/bin/env node
/** Entry point of the `shoald` daemon; see shoald-program.ts. deploy/shoald runs this file with options for V8. */
import { programUrl, requireSupportedNode } from './bundled-program.ts';

requireSupportedNode();
await import(programUrl('shoald-program'));
