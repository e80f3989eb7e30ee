/**
 * The timer for a member's ticks. In: the member's state. Out: calls with the number of ticks that have passed.
 *
 * In an idle cluster, most of the managers' work is waking up for heartbeats. So an idle leader sleeps for several ticks and then
 * counts them all. It sends fewer heartbeats, and its time limits stay the same.
 */
import type { Timer } from '../../proto/runtime/runtime.ts';
import type { RaftSettings } from './settings.ts';

/** An idle leader still sends this many heartbeats per election timeout, so that a few lost or late heartbeats don't start an election. */
const heartbeatsPerElection = 5;

export interface TickedMember {
  tick(count: number): void;
  lastIndex(): number;
  /** Returns the factor by which the next tick is lengthened. */
  tickFactor(): number;
  /** Whether the member is the leader and has heard from all other members since `sinceMs` (monotonic clock). */
  isFollowedSince(sinceMs: number): boolean;
}

type TickSettings = Pick<RaftSettings, 'clock' | 'tickMs' | 'electionTicks'>;

/** Ticks until it is cancelled. A leader becomes idle after one election timeout in which no entry was added, all members responded and no tick was late. */
export function startTicker({ clock, tickMs, electionTicks }: TickSettings, member: TickedMember): Timer {
  const ticksAtRest = Math.max(1, Math.floor(electionTicks / heartbeatsPerElection));
  let quietTicks = 0;
  let timer: Timer;
  const sleep = (): void => {
    const factor = member.tickFactor();
    const count = quietTicks >= electionTicks && factor === 1 ? ticksAtRest : 1;
    const sinceMs = clock.monotonicMs();
    const lastIndex = member.lastIndex();
    timer = clock.after(count * factor * tickMs, () => {
      const isOnTime = clock.monotonicMs() - sinceMs < (count + 1) * tickMs;
      const isQuiet = isOnTime && member.lastIndex() === lastIndex && member.isFollowedSince(sinceMs);
      quietTicks = isQuiet ? quietTicks + count : 0;
      sleep();
      member.tick(count);
    });
  };
  sleep();
  return { cancel: () => timer.cancel() };
}
