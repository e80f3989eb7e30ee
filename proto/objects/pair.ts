/**
 * The state of a volume with two copies. A mirror is one node's copy: a file system on a DRBD device. A pair is the managers' record of two
 * mirrors. Only the leader changes a pair. Nodes store it, follow it, and report what DRBD says.
 */
import type { NodeId } from './ids.ts';

export interface Pair {
  readonly ID: string;
  /** Rises with every change. A report counts only if the node had stored this epoch before it looked at DRBD. */
  readonly Epoch: number;
  /** The volume's owner. */
  readonly Primary: NodeId;
  readonly Secondary?: NodeId | undefined;
  /**
   * - `outdated`: the mirrors are disconnected, and the primary acknowledges writes alone.
   * - `behind`: the mirrors connect. The secondary may lack writes.
   * - `current`: the secondary has all acknowledged writes, for as long as it reports its disk as complete.
   */
  readonly State: 'outdated' | 'behind' | 'current';
  /** This node disconnects. If its disk is still complete then, it becomes the primary, and the other mirror is outdated. */
  readonly Survivor?: NodeId | undefined;
  /**
   * The tasks stop and the primary unmounts, so that the nodes can swap their roles. With `without-engine`, the primary's agent signals the containers
   * itself.
   */
  readonly IsHandover?: true | 'without-engine' | undefined;
  /** The last permission to connect. Each node uses it once. `Term` is the epoch in which it was given. */
  readonly Link?: { readonly Term: number; readonly Ends: readonly LinkEnd[] } | undefined;
  /** The epoch in which the secondary was chosen, until it is current. A mirror that it made earlier is replaced. */
  readonly AddedIn?: number | undefined;
  /** The nodes that were replaced as the secondary since the pair was last current, the latest last. */
  readonly Replaced?: readonly NodeId[] | undefined;
  /** For each member, the last epoch that it has reported. A member that returns with an earlier epoch was restored from a snapshot. */
  readonly StoredEpochs?: Readonly<Record<string, number>> | undefined;
  /** The primary's `Tick` when it began to write alone. */
  readonly PartedAtTick?: number | undefined;
  /** Set from a member's boot until DRBD has compared all blocks. With `first`, the pair becomes current only afterwards. */
  readonly Verification?: 'first' | 'meanwhile' | undefined;
  /** The former primary, if it gave up its role although the services can't run on the other node. It gets the role back when it is current. */
  readonly ReturnsTo?: NodeId | undefined;
  /** The size of each mirror, and the free space that its file system keeps. */
  readonly Bytes: number;
  readonly Headroom: number;
  /** Since when the secondary has been down, drained, without a working disk or failing a step, in ms since the epoch. */
  readonly UnfitSince?: number | undefined;
  /** When the pair was last changed, in ms since the epoch. */
  readonly ChangedAt: number;
  /** Set when the managers may have lost later changes of the pair. Nodes don't store such a pair, but return this number with the pair that they have. */
  readonly Inquiry?: number | undefined;
}

export interface LinkEnd {
  readonly NodeID: NodeId;
  readonly Address: string;
  /** The node's public WireGuard key, which changes with each boot. */
  readonly Key: string;
}

/** What a node reports about a mirror. */
export interface MirrorStatus {
  /** Absent while the mirror belongs to no pair. Its node then uses it like any local volume. */
  readonly Pair?: Pair | undefined;
  readonly Inquiry?: number | undefined;
  /**
   * - `complete`: it had all data when it last met its peer or became the primary, and has stayed attached since.
   * - `unproven`: it is consistent, but may have missed writes.
   * - `partial`: it is being filled, and can't be used.
   * - `failed`: it is not attached.
   */
  readonly Disk: 'complete' | 'unproven' | 'partial' | 'failed';
  /** `equal` means connected to a peer that has all data. `lagging` means connected to any other peer, or receiving data. */
  readonly Link: 'off' | 'connecting' | 'lagging' | 'equal';
  /** `idle` is DRBD's secondary role. In `frozen`, writes wait. In `changing`, the file system is not mounted. */
  readonly Role: 'serving' | 'frozen' | 'changing' | 'idle';
  /** The size of the mirror's file, of its device, and the size that its file system needs. */
  readonly Bytes: number;
  readonly DeviceBytes: number;
  readonly WantedBytes: number;
  /** The progress of catching up. */
  readonly Percent?: number | undefined;
  readonly Key?: string | undefined;
  /** The age of a disconnected mirror's data: a counter in its file system that rises every 2 s while there are writes. 0 means unknown. */
  readonly Tick?: number | undefined;
  /** Set when the mirror is known to have lost writes, as on a host that was restored from a snapshot. */
  readonly IsStale?: true | undefined;
  /** Set when the pair's `Verification` has found no difference. */
  readonly IsVerified?: true | undefined;
  /** Why the node can't follow the pair. */
  readonly Error?: string | undefined;
  /** A risk that doesn't keep the node from following the pair. */
  readonly Warning?: string | undefined;
  readonly Unreplicated?: UnreplicatedData | undefined;
}

/** The data of containers that got a directory on the host's disk instead of the mirror. */
export interface UnreplicatedData {
  /** The names of such containers that still run. */
  readonly Containers: readonly string[];
  /** The directories in which the node keeps the files of those that have stopped. */
  readonly Directories: readonly string[];
}

export function membersOf({ Primary, Secondary }: Pair): NodeId[] {
  return Secondary ? [Primary, Secondary] : [Primary];
}
