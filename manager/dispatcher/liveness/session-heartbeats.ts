/**
 * The session table: each node's session id, and the time by which its next heartbeat must arrive.
 *
 * In: registrations, heartbeats, the clock. Out: `onMissed` once for each node whose time ran out. Only time in which
 * this manager was able to receive heartbeats counts. It does not write to the store and does not depend on a
 * transport.
 */
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { LoopTime } from '../../../proto/runtime/loop-time.ts';
import type { Clock, Timer } from '../../../proto/runtime/runtime.ts';
import type { View } from '../../model/view.ts';
import { type SlowDaemons, type SlownessCheck, slowDaemonMs } from './slow-daemons.ts';

/** The heartbeat period in a small cluster whose spec does not set a period. */
const defaultPeriodMs = 1_000;
/**
 * The keepalive period is the base heartbeat period plus this time. The leader then receives 700 keepalives a second from 1,000 nodes, and fewer than
 * 3,000 in a cluster of any size.
 */
const keepaliveExtra = { ms: 50, msPerNode: 0.35 };
/** The maximum number of heartbeats that the leader handles per second. The period grows to stay within it. */
const maxHeartbeatsPerSecond = 250;
/** When the event loop lags by more than this, the heartbeat rate is reduced proportionally, down to a fifth. */
const fullRateLatenessMs = 50;
const minimumRateShare = 0.2;
const missedHeartbeats = 3;
/** The extra time, as a fraction of the period, that is allowed for a heartbeat in transit. */
const deliveryPeriods = 0.25;
/** After `manyNodes` nodes have reconnected to a new leader, each reconnection gives the remaining nodes this much more time. */
const returnGapMs = 5_000;
const manyNodes = 100;
/** A silent node's host is probed this long before the node's deadline, so that probing doesn't delay detecting a lost host. */
const probeLead = { maxMs: 1_250, share: 0.4 };
const slownessCheckMs = 250;

/** Returns the heartbeat period from the cluster's settings. */
export function basePeriodMsOf(view: View): number {
  const nanoseconds = view.cluster()?.Spec.Dispatcher.HeartbeatPeriod;
  return nanoseconds ? nanoseconds / 1e6 : defaultPeriodMs;
}

/** Returns how much longer to wait for nodes after a restore, or after an address change of the only manager. */
export function awaitNodesMs(view: View, now: number): number {
  const { AwaitNodesUntilMs = 0, AwaitNodesMs = Number.POSITIVE_INFINITY } = view.cluster()?.Private ?? {};
  return Math.min(AwaitNodesUntilMs - now, AwaitNodesMs);
}

/** Returns the heartbeat period for `nodeCount` nodes when the event loop lags by `latenessMs`. It is at least `basePeriodMs`. */
export function heartbeatPeriodMs(nodeCount: number, basePeriodMs: number, latenessMs = 0): number {
  const rateShare = Math.max(minimumRateShare, Math.min(1, fullRateLatenessMs / latenessMs));
  return Math.max(basePeriodMs, Math.ceil((nodeCount * 1000) / (maxHeartbeatsPerSecond * rateShare)));
}

/** Returns how long after its last heartbeat a node is marked as down. */
export function downAfterMs(periodMs: number): number {
  return periodMs * (missedHeartbeats + deliveryPeriods);
}

/** Keepalives get the same tolerance for delay as heartbeats in a small cluster. */
export function keepaliveTimes(
  nodeCount: number,
  basePeriodMs: number,
): { periodMs: number; downAfterMs: number } {
  const extraMs = keepaliveExtra.ms + Math.round(nodeCount * keepaliveExtra.msPerNode);
  return { periodMs: basePeriodMs + extraMs, downAfterMs: downAfterMs(basePeriodMs) + extraMs };
}

interface Entry {
  readonly sessionId: string | undefined;
  afterMs: number;
  /** The node's deadline, in event loop time. */
  dueMs: number;
  timer?: Timer;
  /** Set while the node's heartbeats are overdue. */
  isSlow?: SlownessCheck | undefined;
}

/** A node that missed its heartbeat deadline. */
export interface Missed {
  readonly nodeId: NodeId;
  /** Undefined for a node that never registered with this leader. */
  readonly sessionId: string | undefined;
  readonly afterMs: number;
}

/**
 * Returns the reason why a node is down, in the past tense because it is stored and read much later. `hasLeft` means that the
 * agent closed the session itself.
 */
export function timeoutReason(missed: Missed, hasLeft: boolean): string {
  const seconds = Number((missed.afterMs / 1000).toFixed(1));
  if (missed.sessionId === undefined)
    return `heartbeat failure: the node did not reconnect within ${seconds} s after a leader was elected`;
  if (hasLeft)
    return `heartbeat failure: the agent's connection ended, and the node was marked as down after ${seconds} s of silence`;
  return `heartbeat failure: the node was marked as down after ${seconds} s of silence`;
}

export class SessionTable {
  readonly #clock: Clock;
  readonly #time: LoopTime;
  readonly #onMissed: (missed: Missed) => void;
  readonly #slowDaemons: SlowDaemons | undefined;
  readonly #entries = new Map<NodeId, Entry>();
  /** The number of expected nodes that have registered. */
  #returned = 0;
  #returningUntilMs = 0;

  /** If `slowDaemons` is absent, a slow daemon gets the same timeout as a lost daemon. */
  constructor(clock: Clock, time: LoopTime, onMissed: (missed: Missed) => void, slowDaemons?: SlowDaemons) {
    this.#slowDaemons = slowDaemons;
    this.#clock = clock;
    this.#time = time;
    this.#onMissed = onMissed;
  }

  /**
   * Starts a node's session, replacing any earlier session. The heartbeat deadline starts with the first beat(), when the agent has received the
   * session's id.
   */
  register(nodeId: NodeId, sessionId: string): void {
    const expected = this.#entries.get(nodeId);
    if (expected && expected.sessionId === undefined) {
      this.#returned += 1;
      if (this.#returned >= manyNodes) this.#returningUntilMs = this.#time.ms() + returnGapMs;
    }
    this.forget(nodeId);
    this.#entries.set(nodeId, { sessionId, afterMs: 0, dueMs: Number.POSITIVE_INFINITY });
  }

  /**
   * Gives a node that was connected to the previous leader `afterMs` to reconnect. Does nothing for a registered node. Except after a restore, the time
   * is at most the heartbeat timeout. Agents already look for the new leader during the election, and a longer time would delay detecting a node that
   * failed together with the old leader.
   */
  expect(nodeId: NodeId, afterMs: number): void {
    if (this.#entries.has(nodeId)) return;
    const entry: Entry = { sessionId: undefined, afterMs, dueMs: 0 };
    this.#entries.set(nodeId, entry);
    this.#extend(nodeId, entry, afterMs);
  }

  /** Gives the nodes that have not yet connected to this leader at least `afterMs` more to connect. */
  awaitExpected(afterMs: number): void {
    const atMs = this.#time.ms() + afterMs;
    for (const [nodeId, entry] of this.#entries) {
      if (entry.sessionId === undefined && entry.dueMs < atMs) this.#extend(nodeId, entry, afterMs);
    }
  }

  isCurrent(nodeId: NodeId, sessionId: string): boolean {
    return sessionId !== '' && this.#entries.get(nodeId)?.sessionId === sessionId;
  }

  isRegistered(nodeId: NodeId): boolean {
    return this.#entries.get(nodeId)?.sessionId !== undefined;
  }

  /** Records a heartbeat. The next one is due after `periodMs`. */
  beat(nodeId: NodeId, periodMs: number): void {
    const entry = this.#entries.get(nodeId);
    if (entry !== undefined) this.#extend(nodeId, entry, downAfterMs(periodMs));
  }

  /** Applies a new heartbeat period. Deadlines that are earlier than the new period's timeout are extended. */
  changePeriod(periodMs: number): void {
    const afterMs = downAfterMs(periodMs);
    const atMs = this.#time.ms() + afterMs;
    for (const [nodeId, entry] of this.#entries) if (entry.dueMs < atMs) this.#extend(nodeId, entry, afterMs);
  }

  /** Expires a session early, unless the node has opened another session. */
  expire(missed: Missed): void {
    if (!this.isCurrent(missed.nodeId, missed.sessionId ?? '')) return;
    this.forget(missed.nodeId);
    this.#onMissed(missed);
  }

  forget(nodeId: NodeId): void {
    this.#entries.get(nodeId)?.timer?.cancel();
    this.#entries.delete(nodeId);
  }

  clear(): void {
    for (const nodeId of [...this.#entries.keys()]) this.forget(nodeId);
  }

  /** Sets the node's deadline to `afterMs` from now. To keep heartbeats cheap, the timer is replaced only if it would fire too late. */
  #extend(nodeId: NodeId, entry: Entry, afterMs: number): void {
    const isSooner = afterMs < entry.afterMs;
    entry.afterMs = afterMs;
    entry.isSlow = undefined;
    entry.dueMs = this.#time.ms() + afterMs;
    if (entry.timer !== undefined && !isSooner) return;
    entry.timer?.cancel();
    this.#startTimer(nodeId, entry, afterMs - this.#probeLeadMs(entry));
  }

  /** Returns 0 when the node's host is not probed. */
  #probeLeadMs({ afterMs }: Entry): number {
    if (this.#slowDaemons === undefined || afterMs >= slowDaemonMs) return 0;
    return Math.min(probeLead.maxMs, afterMs * probeLead.share);
  }

  #startTimer(nodeId: NodeId, entry: Entry, waitMs: number): void {
    entry.timer = this.#clock.after(waitMs, () => {
      const dueMs = Math.max(entry.dueMs, entry.sessionId === undefined ? this.#returningUntilMs : 0);
      const remainingMs = dueMs - this.#time.ms();
      const leadMs = this.#probeLeadMs(entry);
      if (remainingMs - leadMs >= 1) return this.#startTimer(nodeId, entry, remainingMs - leadMs);
      const wasWatched = entry.isSlow !== undefined;
      if (leadMs > 0) entry.isSlow ??= this.#slowDaemons?.watch(nodeId);
      const silentMs = entry.afterMs - remainingMs;
      const isSlow = entry.isSlow?.(silentMs);
      if (remainingMs >= 1) return this.#startTimer(nodeId, entry, Math.min(remainingMs, slownessCheckMs));
      // If this timer fired late, the first probe has only just started and needs time for a response.
      if (isSlow || (entry.isSlow && !wasWatched)) return this.#startTimer(nodeId, entry, slownessCheckMs);
      this.#entries.delete(nodeId);
      const hadMoreTime = leadMs > 0 && -remainingMs >= slownessCheckMs;
      const afterMs = hadMoreTime ? Math.min(silentMs, slowDaemonMs) : entry.afterMs;
      this.#onMissed({ nodeId, sessionId: entry.sessionId, afterMs });
    });
  }
}
