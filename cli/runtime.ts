/**
 * The real clock and random numbers: the only file that reads the machine's time or randomness.
 */
import { randomBytes } from 'node:crypto';
import type { Clock, Random, Timer } from '../proto/runtime/runtime.ts';

/** Node's maximum timer delay. A longer delay would fire after 1 ms, so it is split into several timers. */
const longestTimerMs = 2 ** 31 - 1;

/** The time from the machine's boot to the start of this process. With this offset, a restarted daemon can compare times that it saved before. */
const startedMs = Number(process.hrtime.bigint()) / 1e6 - performance.now();

export const realClock: Clock = {
  now: () => Date.now(),
  monotonicMs: () => startedMs + performance.now(),
  after(delayMs, action): Timer {
    let handle: NodeJS.Timeout;
    const arm = (leftMs: number): void => {
      const stepMs = Math.min(Math.max(0, leftMs), longestTimerMs);
      handle = setTimeout(() => (leftMs > stepMs ? arm(leftMs - stepMs) : action()), stepMs);
    };
    arm(delayMs);
    return { cancel: () => clearTimeout(handle) };
  },
  soon: (action) => {
    setImmediate(action);
  },
};

export const realRandom: Random = {
  bytes: (count) => randomBytes(count),
  float: () => Math.random(),
};
