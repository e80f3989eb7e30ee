/** Asks the managers how far a deploy or services have come. Every command that waits does so through `waitFor`. */

import { addAbortSignal } from 'node:stream';
import {
  followProgress,
  jsonLines,
  mayPass,
  retryMs,
  silenceMs,
} from '../../../proto/api/follow-progress.ts';
import type { Remedy } from '../../../proto/api/problems.ts';
import {
  type Progress,
  type ProgressQuery,
  progressParameters,
  progressPath,
} from '../../../proto/api/progress.ts';
import { isUpgraded } from '../../../proto/rpc/upgraded.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { poll } from '../../../proto/runtime/runtime.ts';
import { withOutput } from '../../../proto/syntax/program-output.ts';
import { shortList } from '../../../proto/syntax/wording.ts';
import type { Context } from '../../client/command-context.ts';
import { waitingFor } from '../../client/waiting-line.ts';
import { estimatedProgress, estimates } from './estimate.ts';

export async function fetchProgress(context: Context, query: ProgressQuery): Promise<Progress> {
  const client = context.client();
  if (!isUpgraded(await client.release())) return estimatedProgress(context, query);
  return client.get(progressPath, progressParameters(query));
}

interface Waiting {
  /** Its error ends the wait. */
  readonly onProgress?: ((progress: Progress) => void) | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** Returns the progress once the goal is reached or has been missed, and undefined after `signal` has aborted. */
export function waitFor(
  context: Context,
  query: ProgressQuery,
  { onProgress, signal }: Waiting = {},
): Promise<Progress | undefined> {
  async function* open(): AsyncGenerator<Progress> {
    const client = context.client();
    if (!isUpgraded(await client.release())) return yield* estimates(context, query, signal);
    const response = await client.open('GET', progressPath, progressParameters(query, { follow: true }));
    yield* jsonLines<Progress>(signal ? addAbortSignal(signal, response) : response);
  }
  let awaited: string[] = [];
  const observe = (progress: Progress) => {
    awaited = progress.Services.filter(({ State }) => State === 'waiting').map(({ Name }) => Name);
    onProgress?.(progress);
  };
  return waitingFor(
    () => shortList(awaited, 3) || 'the services',
    followProgress({ clock: context.clock, open, onProgress: observe, signal }),
  );
}

/** Repeats a read that belongs to a wait, for as long as the wait itself would outlast an election or a daemon's restart. */
export async function afterElection<T>({ clock }: Context, read: () => Promise<T>): Promise<T> {
  const [result] = await poll(
    { clock, everyMs: retryMs, timeoutMs: silenceMs },
    () => Promise.allSettled([read()]),
    ([attempt]) => attempt.status === 'fulfilled' || !mayPass(attempt.reason),
  );
  if (result.status === 'rejected') throw result.reason;
  return result.value;
}

/** Returns the error for a wait that has failed, with a line for each service that is the cause. */
export function failedWait({ Services }: Progress, nameOf: 'Name' | 'NameInStack' = 'Name'): ShoalError {
  const failed = Services.filter(({ State }) => State === 'failed');
  const lines = failed.map(
    (service) => `service ${service[nameOf]}: ${withOutput(service.Reason!, service.Output)}`,
  );
  return waitError(
    lines.join('\n'),
    failed.flatMap(({ Advice }) => Advice),
  );
}

export function waitError(message: string, advice: readonly Remedy[] = []): ShoalError {
  return new ShoalError('failed-precondition', withAdvice(message, advice));
}

export function withAdvice(message: string, advice: readonly Remedy[]): string {
  const lines = advice.map(
    ({ Text, Command }) =>
      `${Text.charAt(0).toUpperCase()}${Text.slice(1)}${Command ? `, run: ${Command}` : '.'}`,
  );
  return [message, ...lines].join('\n');
}
