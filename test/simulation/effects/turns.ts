/** Advances virtual time as fast as the processor allows. This module drives all simulated runs. */
import type { VirtualClock } from './clock.ts';

/** How many immediates are queued at once. They are batched because an iteration of Node's event loop costs more than a simulated turn. */
const turnsAtATime = 64;

/** Fires the timers of `clock` until `isOver` returns true or no timer is left, and settles promises between timers. Rejects when a timer throws. */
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
