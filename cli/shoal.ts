#!/usr/bin/env node
/** Entry point of the `shoal` client; see shoal-program.ts, and connect-program.ts for the command that ssh runs. */
import { clientProgramFor, programUrl, requireSupportedNode, useCompileCache } from './bundled-program.ts';

requireSupportedNode();
const program = clientProgramFor(process.argv.slice(2));
if (program !== 'connect-program') useCompileCache();
await import(programUrl(program));
