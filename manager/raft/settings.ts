/** The options of a Raft member and their defaults. */
import type { Runtime } from '../../proto/runtime/runtime.ts';
import type { Disk } from './log/disk.ts';
import type { DataKeys } from './log/sealer.ts';
import type { RaftStart, RaftTransport, StateMachine } from './raft-node.ts';

/** The cluster's compaction settings, which may change while the member runs. Undefined settings use their defaults. */
export interface CompactionPolicy {
  readonly snapshotEntries?: number | undefined;
  readonly keepEntries?: number | undefined;
  /** How many snapshots are kept in addition to the newest. */
  readonly keepSnapshots?: number | undefined;
}

export interface RaftNodeOptions extends Runtime {
  readonly start: RaftStart;
  /**
   * Returns the first entry of a forced group, if it needs one. The state machine has the old log by then. The entry is stored in the same write as the
   * new group, so no crash can leave the group without it.
   */
  readonly entryAfterForce?: () => Uint8Array | undefined;
  readonly disk: Disk;
  /** The keys returned by createKeyFile or openKeyFile. */
  readonly dataKeys: DataKeys;
  readonly transport: RaftTransport;
  readonly stateMachine: StateMachine;
  readonly tickMs?: number;
  readonly electionTicks?: number;
  /** Returns the factor by which ticks are lengthened while there is a leader. Called for each tick. */
  readonly timeoutFactor?: () => number;
  /** A snapshot is created after this many applied entries. */
  readonly snapshotEntries?: number;
  /** How many entries from before a snapshot are kept for followers that lag slightly. */
  readonly keepEntries?: number;
  /** Returns the cluster's settings, which override `snapshotEntries` and `keepEntries`. Called each time they are needed. */
  readonly compactionPolicy?: () => CompactionPolicy;
  /** Returns the manager node that node `nodeId` replaces, if any. It is removed in the same change that promotes `nodeId`. */
  readonly replacedBy?: (nodeId: string) => string | undefined;
  /** The hostname of node `nodeId`; undefined when it is not known. */
  readonly hostnameOf?: (nodeId: string) => string | undefined;
  /** Whether autolock is on, so that a manager must be unlocked after it starts. */
  readonly isAutolocked?: () => boolean;
  /** Time limit of a proposal, a read or a membership change. */
  readonly proposalTimeoutMs?: number;
  readonly segmentBytes?: number;
  /**
   * Committed entries are applied in batches of this size, which take a few milliseconds each. A member that is catching up can
   * then still respond between batches.
   */
  readonly appliedBytes?: number;
  /** Receives the time from proposing an entry to applying it, for each proposal that this member made as the leader. */
  readonly onCommit?: ((latencyMs: number) => void) | undefined;
  /** Called when the member has failed (disk error, damaged log). The process should then exit. */
  readonly onFailure?: (error: unknown) => void;
}

export const defaults = {
  tickMs: 100,
  electionTicks: 10,
  timeoutFactor: () => 1,
  snapshotEntries: 10_000,
  keepEntries: 500,
  proposalTimeoutMs: 5_000,
  appliedBytes: 2 ** 16,
};

/** Options with the defaults filled in. */
export type RaftSettings = RaftNodeOptions & typeof defaults;
