/** `shoal compose` as a program of its own, which starts faster than shoal-program.ts. */
import { addComposeCommands } from '../commands/compose/compose.ts';
import { programWith } from '../commands/program.ts';
import { runClient } from '../run-client.ts';

await runClient(() => programWith([addComposeCommands]));
