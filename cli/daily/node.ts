/** `shoal node` as a program of its own, which starts faster than shoal-program.ts. */
import { addNodeCommands } from '../commands/node.ts';
import { programWith } from '../commands/program.ts';
import { runClient } from '../run-client.ts';

await runClient(() => programWith([addNodeCommands]));
