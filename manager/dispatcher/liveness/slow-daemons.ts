/**
 * Distinguishes a slow daemon from a lost daemon when heartbeats are overdue. In: whether its connection is open, and probes of
 * its host. Out: whether the node gets more time. The containers of a slow daemon keep running, so replacing them early would
 * only add load.
 */
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { LoopTime } from '../../../proto/runtime/loop-time.ts';

/** How long after its last heartbeat a slow daemon's node is marked as down. Docker Swarm uses the same timeout. */
export const slowDaemonMs = 15_000;
/** A host that has not answered for this long is lost. The time allows for a lost packet, which TCP retransmits after 1 s. */
const hostSilenceMs = 3_000;
const probeEveryMs = 1_000;
/** The number of probes is limited, because each probe needs a socket. */
const maxProbes = 250;

/** What the leader knows about a node whose heartbeats are overdue. */
export interface SlownessSigns {
  /** The time since the last heartbeat. */
  readonly silentMs: number;
  /** Whether the daemon's connection has closed. The kernel closes it when the daemon dies. */
  readonly hasDisconnected: boolean;
  /** The time since the host last answered a probe; undefined when it has answered none. */
  readonly hostSilentMs: number | undefined;
}

export function isOnlySlow({ silentMs, hasDisconnected, hostSilentMs }: SlownessSigns): boolean {
  const isHostUp = hostSilentMs !== undefined && hostSilentMs < hostSilenceMs;
  return isHostUp && !hasDisconnected && silentMs < slowDaemonMs;
}

export interface SlowDaemonsOptions {
  readonly time: LoopTime;
  readonly hasDisconnected: (nodeId: NodeId) => boolean;
  /** Resolves with whether the node's host responds. */
  readonly probe: (nodeId: NodeId) => Promise<boolean>;
}

/** Call this repeatedly while a node is silent. It probes the host, and returns whether the daemon is slow rather than lost. */
export type SlownessCheck = (silentMs: number) => boolean;

export class SlowDaemons {
  readonly #options: SlowDaemonsOptions;
  #openProbes = 0;

  constructor(options: SlowDaemonsOptions) {
    this.#options = options;
  }

  watch(nodeId: NodeId): SlownessCheck {
    const { time, probe } = this.#options;
    let answeredMs: number | undefined;
    let nextProbeMs = 0;
    return (silentMs) => {
      const nowMs = time.ms();
      const hasDisconnected = this.#options.hasDisconnected(nodeId);
      if (!hasDisconnected && nowMs >= nextProbeMs && this.#openProbes < maxProbes) {
        nextProbeMs = nowMs + probeEveryMs;
        this.#openProbes += 1;
        void probe(nodeId).then((isUp) => {
          this.#openProbes -= 1;
          if (isUp) answeredMs = time.ms();
        });
      }
      const hostSilentMs = answeredMs === undefined ? undefined : nowMs - answeredMs;
      return isOnlySlow({ silentMs, hasDisconnected, hostSilentMs });
    };
  }
}
