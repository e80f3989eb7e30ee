/**
 * Interfaces for time, random numbers and logging. All code receives them as parameters instead of using the system directly. The real implementations
 * are in cli/runtime.ts, and the simulator has virtual implementations.
 */
import { ShoalError } from './errors.ts';

/** A timer that can be cancelled; cancelling it twice, or after it fired, does nothing. */
export interface Timer {
  cancel(): void;
}

/** `now` is in milliseconds since the Unix epoch. It may jump, so deadlines use timers. */
export interface Clock {
  now(): number;
  /** Returns monotonic milliseconds from an arbitrary origin, for measuring durations. */
  monotonicMs(): number;
  /** Calls `action` once after `delayMs`. */
  after(delayMs: number, action: () => void): Timer;
  /**
   * Calls `action` once all data that has arrived so far is processed, so that `action` can handle everything together. Clocks
   * without I/O omit this method, and `action` may then run right after the current callback.
   */
  soon?(action: () => void): void;
}

export interface Random {
  /** Returns `count` random bytes that are suitable for identifiers, tokens and keys. */
  bytes(count: number): Uint8Array;
  /** A number in [0, 1). */
  float(): number;
}

/** A structured log. Fields never contain secrets. */
export interface Log {
  debug(fields: Record<string, unknown>, message: string): void;
  info(fields: Record<string, unknown>, message: string): void;
  warn(fields: Record<string, unknown>, message: string): void;
  error(fields: Record<string, unknown>, message: string): void;
}

/** The clock and log that most components of a node receive from their owner. */
export interface ClockAndLog {
  readonly clock: Clock;
  readonly log: Log;
}

export interface Runtime extends ClockAndLog {
  readonly random: Random;
}

/** A log that drops every line. */
export const silentLog: Log = {
  debug() {},
  info() {},
  warn() {},
  error() {},
};

/** The result of `work`, or undefined when it takes longer than `timeoutMs`. */
export function within<T>(clock: Clock, timeoutMs: number, work: Promise<T>): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const timer = clock.after(timeoutMs, () => resolve(undefined));
    work.then(resolve, reject).finally(() => timer.cancel());
  });
}

/** Resolves with the result of `work`. If `signal` aborts first, rejects with `error()`, or by default with the signal's reason. */
export function untilAborted<T>(
  work: Promise<T>,
  signal: AbortSignal | undefined,
  error = (): unknown => signal?.reason,
): Promise<T> {
  if (!signal) return work;
  return new Promise((resolve, reject) => {
    const stop = (): void => reject(error());
    if (signal.aborted) stop();
    signal.addEventListener('abort', stop, { once: true });
    work.then(resolve, reject).finally(() => signal.removeEventListener('abort', stop));
  });
}

/** Resolves after `delayMs` of the clock's time. */
export function delay(clock: Clock, delayMs: number): Promise<void> {
  return new Promise((resolve) => {
    clock.after(delayMs, resolve);
  });
}

/** Calls `ask` every `everyMs`. Returns the first result that is done, or the last result when the time is up. By default, it never is. */
export async function poll<T>(
  {
    clock,
    everyMs,
    timeoutMs = Number.POSITIVE_INFINITY,
  }: { clock: Clock; everyMs: number; timeoutMs?: number },
  ask: () => T | Promise<T>,
  isDone: (result: T) => boolean = Boolean,
): Promise<T> {
  const endMs = clock.monotonicMs() + timeoutMs;
  for (;;) {
    const result = await ask();
    if (isDone(result) || clock.monotonicMs() >= endMs) return result;
    await delay(clock, everyMs);
  }
}

/** Runs `work` with a signal that also aborts after `timeoutMs`, with the error 'timeout' and `message`. */
export async function withTimeout<T>(
  { clock, signal }: { readonly clock: Clock; readonly signal?: AbortSignal | undefined },
  timeoutMs: number,
  message: string,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const late = new AbortController();
  const timer = clock.after(timeoutMs, () => late.abort(new ShoalError('timeout', message)));
  try {
    return await work(signal ? AbortSignal.any([signal, late.signal]) : late.signal);
  } finally {
    timer.cancel();
  }
}
