/** The interface to a host's mirrors. drbd.ts implements it, and the simulator has a model. */
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Pair } from '../../../proto/objects/pair.ts';
import type { Labels } from '../../../proto/objects/service-spec.ts';
import type { VolumeMarker } from '../../../proto/objects/volume.ts';
import type { FaultyKernel } from '../../../proto/volumes/drbd-kernel.ts';

/** How long a volume's containers may take to stop when their host must give the volume up. */
export const stopGraceMs = 10_000;

/** What the node stores about a mirror. It is on the disk before the node acts on it. */
export interface MirrorEntry {
  readonly id: string;
  readonly name: string;
  readonly labels: Labels;
  readonly marker?: VolumeMarker | undefined;
  /** The directory with the mirror's files and its mount point. */
  readonly folder: string;
  /** The UID:GID of the containers' root on this host. */
  readonly owner: string;
  readonly bytes: number;
  readonly headroom: number;
  readonly pair?: Pair | undefined;
  /** Set until the files exist. A `blank` mirror has no file system, because it gets its peer's. */
  readonly toCreate?: 'formatted' | 'blank' | undefined;
  /** The pair's `AddedIn` when the mirror was created as its secondary. */
  readonly addedIn?: number | undefined;
  /** The last term in which the mirror has tried to connect. */
  readonly term?: number | undefined;
  /** Set when the mirror may have missed writes. After a failed disk, DRBD itself takes such a disk for consistent. */
  readonly isUnproven?: boolean | undefined;
  /** Set when the mirror is known to have lost writes. It then neither serves nor connects, until it is replaced or a user chooses it. */
  readonly isStale?: boolean | undefined;
  /** Set when the volume has continued with other data. */
  readonly isReleased?: boolean | undefined;
  /** Set when the mirror has left a pair, perhaps while it was catching up. */
  readonly wasPaired?: boolean | undefined;
}

export type DiskState = 'up-to-date' | 'consistent' | 'inconsistent' | 'none';

export interface DeviceState {
  readonly isPrimary: boolean;
  readonly isFrozen: boolean;
  readonly disk: DiskState;
  /** `source` and `target` are the ends of a resynchronization. */
  readonly link: 'off' | 'connecting' | 'established' | 'source' | 'target';
  readonly peerDisk: DiskState;
  readonly isPeerPrimary: boolean;
  readonly bytes: number;
  /** What a resynchronization has yet to copy, or a verification has found to differ. */
  readonly unsyncedBytes: number;
  readonly isVerifying: boolean;
  /** The counter of flusher.sh, as the disk has it. It is 0 while the mirror is connected, or if it can't be read. */
  readonly tick: number;
  readonly isMounted: boolean;
  /** The node's public WireGuard key. */
  readonly key: string;
  /** A risk that doesn't keep the mirror from working. */
  readonly warning?: string | undefined;
}

export interface FileSystemUse {
  readonly freeBytes: number;
  readonly freeInodeShare: number;
}

/**
 * - `abort` detaches a frozen primary's disk and ends its waiting writes. Some of them succeed, so their processes must have been killed.
 * - `disconnect` freezes a primary only if its peer was up to date.
 * - `promote` needs a connected peer. `promote-alone` does not.
 * - `terminate` sends SIGTERM to the containers that mount the volume, and waits up to `stopGraceMs` for their end. It needs no engine.
 * - `verify` begins to compare all blocks with the peer's.
 */
export type DeviceStep =
  | 'create'
  | 'attach'
  | 'connect'
  | 'disconnect'
  | 'verify'
  | 'promote'
  | 'promote-alone'
  | 'resume'
  | 'mount'
  | 'terminate'
  | 'unmount'
  | 'abort'
  | 'demote'
  | 'down'
  | 'grow-file'
  | 'grow-device'
  | 'grow-file-system'
  | 'delete';

/**
 * `look`, `run` and `kill` reject at a time limit. The step may still take effect afterwards. Until that is ruled out, `look` and `run` reject for
 * its mirror. Only `mount`, `unmount` and `grow-file-system`, which wait for a frozen device, hold up no more than each other, `demote`, `down` and `delete`.
 */
export interface MirrorDevices {
  /** Whether DRBD's and WireGuard's programs are installed. */
  hasTools(): boolean;
  /** Says why the running kernel can't have mirrors. It loads no module. */
  kernelFault(): FaultyKernel | undefined;
  /** Returns the stored entries. It is synchronous, because the managers take a report without them for a loss. */
  load(): MirrorEntry[];
  save(entries: readonly MirrorEntry[]): Promise<void>;
  /** Resolves with undefined while the kernel has no device for the mirror. */
  look(entry: MirrorEntry): Promise<DeviceState | undefined>;
  /** Never waits for a frozen device. */
  use(entry: MirrorEntry): Promise<FileSystemUse | undefined>;
  run(step: DeviceStep, entry: MirrorEntry, self: NodeId): Promise<void>;
  /**
   * Sends SIGKILL to every process of these containers, and of those in which the kernel shows the volume, without waiting. The engine would signal only
   * their first processes.
   */
  kill(entry: MirrorEntry, containerIds: readonly string[]): Promise<void>;
  /** Calls `onChange` with a mirror's id when its device may have changed. Returns a function that stops watching. */
  watch(onChange: (id: string) => void): () => void;
}

/** Returns the directory that tasks mount. It exists only while the file system is mounted, so no container can start without the data. */
export function dataDirectoryOf({ folder }: MirrorEntry): string {
  return `${folder}/mount/_data`;
}
