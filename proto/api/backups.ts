/** Requests and responses about backups in the cluster's backup target. */
import type { BackupState } from '../objects/volume.ts';
import type { StartedOperation } from '../volumes/operations.ts';

export interface BackupStatus extends BackupState {
  /** The volume's name. Empty for the cluster's own backup. */
  readonly Volume: string;
  readonly IsOverdue: boolean;
}

/** An element of GET /swarm/volumes/NAME/snapshots, which lists the oldest first. */
export interface ListedSnapshot {
  readonly ID: string;
  /** When the snapshot was made, in RFC 3339. */
  readonly Time: string;
  /** The size in bytes. */
  readonly Size: number;
  /** `pause`, `live` or `dump`. */
  readonly Mode: string;
  /** The node that made the snapshot. */
  readonly Node: string;
  /** The other volumes that were saved at the same moment. */
  readonly Together: readonly string[];
}

/** The body of POST /swarm/volumes/NAME/restore. */
export interface RestoreVolumeRequest {
  /** A prefix of the snapshot's id. Default: `latest`. */
  readonly Snapshot?: string;
  readonly Node?: string;
  /** The volume that gets the data. Default: NAME. */
  readonly As?: string;
  /** Whether the restore may replace existing data. */
  readonly Force?: boolean;
  /** Whether to restore only NAME, without the volumes that were saved together with it. */
  readonly Alone?: boolean;
  /** The host directories to restore together with NAME, each of which must be listed, and further volumes into which a dump is loaded. */
  readonly With?: readonly string[];
}

/** The response to POST /swarm/volumes/NAME/restore. */
export interface RestoreVolumeResponse extends StartedOperation {
  /** The snapshot from which the volume NAME is restored. */
  readonly Snapshot: ListedSnapshot;
  /** Set when a service loads a dump. Otherwise a dump is restored as a file. */
  readonly IsLoaded?: true;
  /** The volumes that were saved together with NAME, and are not restored. */
  readonly LeftOut: readonly string[];
}
