/** Asks the user before a command does something that can't be undone. */
import { createInterface } from 'node:readline/promises';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { UsageError } from '../usage-error.ts';

/** Throws an error with the message `declined` unless the user agrees. `action` completes the sentence "add --yes to …". */
export async function confirm(question: string, action: string, declined: string): Promise<void> {
  if (!process.stdin.isTTY) throw new UsageError(`${declined}: add --yes to ${action} without a terminal`);
  if (!(await agrees(question))) throw new ShoalError('failed-precondition', declined);
}

/** Asks on the terminal. The default is no. */
export async function agrees(question: string): Promise<boolean> {
  const terminal = createInterface({ input: process.stdin, output: process.stderr });
  const answer = await terminal
    .question(`${question} [y/N] `)
    .catch(() => '')
    .finally(() => terminal.close());
  return /^y(es)?$/i.test(answer.trim());
}
