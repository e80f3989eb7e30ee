/** Waits that end with an error when their signal aborts. */
import { type Clock, delay, untilAborted } from '../../proto/runtime/runtime.ts';

const pollMs = 50;

export function pause(clock: Clock, signal: AbortSignal, durationMs: number): Promise<void> {
  return untilAborted(delay(clock, durationMs), signal);
}

/** Returns when `isDone` holds, or after `limitMs`. */
export async function waitFor(clock: Clock, signal: AbortSignal, limitMs: number, isDone: () => boolean) {
  const deadlineMs = clock.monotonicMs() + limitMs;
  while (!isDone() && clock.monotonicMs() < deadlineMs) await pause(clock, signal, pollMs);
}
