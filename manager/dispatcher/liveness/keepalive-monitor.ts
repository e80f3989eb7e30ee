/**
 * Detects lost nodes in large clusters, where heartbeats are infrequent. In: probes of hosts, and the one-way keepalives that Shoal's agents send
 * between heartbeats. Out: sessions to expire early. A silent agent counts as slow, not lost, while it is connected and its host responds. In that case
 * only missed heartbeats end its session.
 */
import type { NodeId } from '../../../proto/objects/ids.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { isolationLimitMs } from '../../../proto/options/isolation.ts';
import type { LoopTime } from '../../../proto/runtime/loop-time.ts';
import type { Clock, Timer } from '../../../proto/runtime/runtime.ts';
import type { View } from '../../model/view.ts';
import { basePeriodMsOf, keepaliveTimes, type Missed } from './session-heartbeats.ts';

const checkMs = 250;
/** How many check intervals to wait for a probe. This is long enough for TCP to retransmit a lost first packet. */
const probeChecks = 5;
/** The number of probes is limited, because each probe needs a socket. */
const maxProbesPerCheck = 250;

export interface KeepaliveMonitorOptions {
  readonly store: View;
  readonly clock: Clock;
  readonly time: LoopTime;
  /** Resolves with whether the node's host responds. If this option is absent, agents are not asked to send keepalives. */
  readonly isHostUp?: ((nodeId: NodeId) => Promise<boolean>) | undefined;
  readonly onMissed: (missed: Missed) => void;
}

/** Receives the events of one heartbeat stream. */
export interface KeepaliveWatch {
  /** Returns the keepalive period to use until the next heartbeat, which is due after `periodMs`. 0 means no keepalives. */
  onHeartbeat(sessionId: string, periodMs: number): number;
  onKeepalive(): void;
  /** Called when the agent closes the stream on purpose, which shows that it is alive. */
  onClosing(): void;
  close(): void;
}

interface Watched {
  readonly nodeId: NodeId;
  sessionId: string;
  periodMs: number;
  afterMs: number;
  /** When the agent was last heard from, in event loop time. */
  heardMs: number;
  isConnected: boolean;
  /** Set while a keepalive is overdue. */
  probe?: { checks: number; isHostUp: boolean } | undefined;
}

export class KeepaliveMonitor {
  readonly #options: KeepaliveMonitorOptions;
  readonly #watched = new Set<Watched>();
  #timer: Timer | undefined;

  constructor(options: KeepaliveMonitorOptions) {
    this.#options = options;
  }

  watch(nodeId: NodeId): KeepaliveWatch {
    const { store, time, isHostUp } = this.#options;
    const node: Watched = { nodeId, sessionId: '', periodMs: 0, afterMs: 0, heardMs: 0, isConnected: true };
    const onKeepalive = (): void => {
      node.heardMs = time.ms();
      node.probe = undefined;
    };
    return {
      onKeepalive,
      onHeartbeat: (sessionId, heartbeatMs) => {
        const { periodMs, downAfterMs } = keepaliveTimes(store.count('node'), basePeriodMsOf(store));
        if (periodMs >= heartbeatMs || isHostUp === undefined) {
          this.#watched.delete(node);
          return 0;
        }
        node.sessionId = sessionId;
        node.periodMs = periodMs;
        node.afterMs = downAfterMs;
        onKeepalive();
        this.#watched.add(node);
        this.#scheduleCheck();
        return periodMs;
      },
      onClosing: () => void this.#watched.delete(node),
      close: () => {
        node.isConnected = false;
      },
    };
  }

  stop(): void {
    this.#watched.clear();
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  #scheduleCheck(): void {
    this.#timer ??= this.#options.clock.after(checkMs, () => {
      this.#timer = undefined;
      this.#check();
      if (this.#watched.size > 0) this.#scheduleCheck();
    });
  }

  #check(): void {
    const { store, time, onMissed } = this.#options;
    const nowMs = time.ms();
    let probes = 0;
    for (const node of this.#watched) {
      const leftMs = node.heardMs + node.afterMs - nowMs;
      const isOverdue = nowMs - node.heardMs > node.periodMs;
      if (!isOverdue || leftMs > probeChecks * checkMs) continue;
      if (node.probe === undefined) {
        if (!node.isConnected || probes++ < maxProbesPerCheck) this.#startProbe(node);
        continue;
      }
      node.probe.checks += 1;
      const isSlow = node.isConnected && node.probe.isHostUp;
      if (leftMs > 0 || node.probe.checks < probeChecks || isSlow) continue;
      this.#watched.delete(node);
      if (!hasFencedTask(store, node.nodeId)) onMissed(node);
    }
  }

  #startProbe(node: Watched): void {
    const probe = { checks: 0, isHostUp: false };
    node.probe = probe;
    if (!node.isConnected) return;
    void this.#options.isHostUp?.(node.nodeId).then((isUp) => {
      probe.isHostUp = isUp;
    });
  }
}

/** Whether the node has a task that stops when the node is isolated. Stopping may take three heartbeats, so the node must not be marked as down earlier. */
function hasFencedTask(view: View, nodeId: NodeId): boolean {
  return view.find('task', 'node', nodeId).some(({ Status, RevisionID, Private }) => {
    const labels = view.get('revision', RevisionID)?.Spec.Labels ?? {};
    return !isTerminal(Status.State) && (Private.Isolation ?? isolationLimitMs(labels)) !== undefined;
  });
}
