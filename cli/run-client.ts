/** Runs this process's command line with a program of `shoal`, and reports the outcome. */

import { type Command, CommanderError } from 'commander';
import { messageOf } from '../proto/runtime/errors.ts';
import { endWaitingLine, ownTerminal, startWaitingLine } from './client/waiting-line.ts';
import { exitStatusOf } from './commands/program.ts';
import { printError } from './output/output.ts';
import { realClock } from './runtime.ts';
import { takeSwitchValues } from './usage-error.ts';

export async function runClient(makeProgram: (words: readonly string[]) => Command): Promise<void> {
  // A reader that closes the pipe early (`| head`) is not an error.
  process.stdout.on('error', (error: NodeJS.ErrnoException) => process.exit(error.code === 'EPIPE' ? 0 : 1));
  startWaitingLine(realClock, ownTerminal());
  try {
    const words = process.argv.slice(2);
    const program = makeProgram(words);
    await program.parseAsync(takeSwitchValues(program, words), { from: 'user' });
  } catch (error) {
    if (!(error instanceof CommanderError)) printError(messageOf(error));
    process.exitCode = exitStatusOf(error);
  } finally {
    endWaitingLine();
  }
}
