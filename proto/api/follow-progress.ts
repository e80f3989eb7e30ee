/** The loop with which commands and the dashboard follow a deploy. In: a way to open the stream. Out: each message, also across lost connections. */
import { isShoalError, ShoalError } from '../runtime/errors.ts';
import { type Clock, delay } from '../runtime/runtime.ts';
import type { Progress } from './progress.ts';

export const retryMs = 500;
/** An election and a manager's restart are over by then. */
export const silenceMs = 60_000;

export interface Following {
  readonly clock: Clock;
  /** Opens the stream. After `signal` has aborted, it must end or throw. */
  readonly open: () => AsyncIterable<Progress>;
  /** Its error ends the wait. */
  readonly onProgress?: ((progress: Progress) => void) | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** Returns the message that ends the wait, or undefined after `signal` has aborted. */
export async function followProgress(following: Following): Promise<Progress | undefined> {
  let last: Progress | undefined;
  const isOver = () => last !== undefined && last.State !== 'waiting';
  // The stream is read to its end, because a connection over ssh can then carry the next request without another login.
  for await (last of reconnecting(following, isOver)) following.onProgress?.(last);
  return isOver() ? last : undefined;
}

async function* reconnecting({ clock, open, signal }: Following, isOver: () => boolean) {
  let heardAtMs = clock.monotonicMs();
  while (!signal?.aborted) {
    let failure: unknown = new ShoalError('unavailable', 'the manager sends no progress');
    try {
      for await (const progress of open()) {
        heardAtMs = clock.monotonicMs();
        yield progress;
      }
    } catch (error) {
      failure = error;
    }
    if (isOver() || signal?.aborted) return;
    if (!mayPass(failure) || clock.monotonicMs() - heardAtMs > silenceMs) throw failure;
    await delay(clock, retryMs);
  }
}

/** A daemon that restarts is briefly no manager. */
export function mayPass(error: unknown): boolean {
  return !isShoalError(error) || error.retriable || error.code === 'not-a-manager';
}

/** Parses a stream with a JSON value on each line. */
export async function* jsonLines<T>(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<T> {
  const decoder = new TextDecoder();
  let rest = '';
  for await (const chunk of chunks) {
    const lines = (rest + decoder.decode(chunk, { stream: true })).split('\n');
    rest = lines.pop()!;
    for (const line of lines) yield JSON.parse(line);
  }
}
