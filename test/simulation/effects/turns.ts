/** Advances virtual time as fast as the processor allows. This module drives all simulated runs. */
import type { VirtualClock } from './clock.ts';

/** The number of immediates that are queued at once, because an iteration of Node's loop costs more than one simulated turn. */
const turnsAtATime = 64;

/**
 * Fires the timers of `clock`, with promises settled in between, until `isOver` returns true or no timer is left.
 * Rejects with what a timer throws.
 */
export function passTime(clock: VirtualClock, isOver: () => boolean): Promise<void> {
  return new Promise((resolve, reject) => {
    let isDone = false;
    const turn = (): void => {
      if (isDone) return;
      try {
        if (!isOver() && clock.fireNext()) return;
        isDone = true;
        resolve();
      } catch (error) {
        isDone = true;
        reject(error);
      }
    };
    const more = (): void => {
      if (isDone) return;
      for (let count = 0; count < turnsAtATime; count += 1) setImmediate(turn);
      setImmediate(more);
    };
    more();
  });
}
