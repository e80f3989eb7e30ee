/** `shoal service` as a program of its own, which starts faster than shoal-program.ts. */

import { programWith } from '../commands/program.ts';
import { addServiceCommands } from '../commands/service/service.ts';
import { runClient } from '../run-client.ts';

await runClient(() => programWith([addServiceCommands]));
