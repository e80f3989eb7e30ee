/**
 * The `shoal` command-line client. In: command-line arguments. Out: requests to one daemon, and output for users or scripts. Its only state is the saved
 * connection. Exit status: 0 success, 1 failure, 2 wrong usage.
 */
import { makeProgram } from './commands/commands.ts';
import { runClient } from './run-client.ts';

await runClient(makeProgram);
