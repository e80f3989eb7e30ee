/** Asks the user before a command does something that can't be undone. */

import { createInterface } from 'node:readline/promises';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { UsageError } from '../usage-error.ts';
import type { ClusterClient } from './cluster-client.ts';

/**
 * Throws an error with the message `declined` unless the user agrees. `action` completes the sentence "add --yes to …". With
 * `client`, the question names its cluster if this machine knows several.
 */
export async function confirm(
  question: string,
  action: string,
  declined: string,
  client?: ClusterClient,
): Promise<void> {
  if (!process.stdin.isTTY) throw new UsageError(`${declined}: add --yes to ${action} without a terminal`);
  const cluster = await client?.announce();
  if (!(await agrees(cluster ? `Cluster ${cluster}: ${question}` : question)))
    throw new ShoalError('failed-precondition', declined);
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
