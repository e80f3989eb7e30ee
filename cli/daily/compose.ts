/** `shoal compose` as a program of its own, which starts faster than shoal-program.ts. */
import { readEarly } from '../commands/compose/compose-runs.ts';

// Compose reads the project while the commands are loaded.
readEarly(process.argv.slice(2));
const { addComposeCommands } = await import('../commands/compose/compose.ts');
const { programWith } = await import('../commands/program.ts');
const { runClient } = await import('../run-client.ts');

await runClient(() => programWith([addComposeCommands]));
