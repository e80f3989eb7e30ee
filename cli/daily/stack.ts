/** `shoal stack` as a program of its own, which starts faster than shoal-program.ts. */

import { programWith } from '../commands/program.ts';
import { addStackCommands } from '../commands/stack/stack.ts';
import { runClient } from '../run-client.ts';

await runClient(() => programWith([addStackCommands]));
