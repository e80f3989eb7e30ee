/** Requests and responses about backups in the cluster's backup target. */
import type { BackupState } from '../objects/volume.ts';
import type { StartedOperation } from '../volumes/operations.ts';

export interface BackupStatus extends BackupState {
  /** Empty for the cluster's own backup. */
  readonly Volume: string;
  readonly IsOverdue: boolean;
}

/** An element of GET /swarm/volumes/NAME/snapshots, which lists the oldest first. */
export interface ListedSnapshot {
  readonly ID: string;
  /** RFC 3339. */
  readonly Time: string;
  /** In bytes. */
  readonly Size: number;
  /** `pause`, `live` or `dump`. */
  readonly Mode: string;
  /** The node that made it. */
  readonly Node: string;
  /** The volumes that were saved as of the same moment. */
  readonly Together: readonly string[];
}

/** The body of POST /swarm/volumes/NAME/restore. */
export interface RestoreVolumeRequest {
  /** The start of an id. Default: `latest`. */
  readonly Snapshot?: string;
  readonly Node?: string;
  /** The volume that gets the data. Default: NAME. */
  readonly As?: string;
  /** Allows replacing data. */
  readonly Force?: boolean;
  /** Leaves out the volumes that were saved together with NAME. */
  readonly Alone?: boolean;
  /** The directories of the host that are restored with NAME. Each has to be named. */
  readonly With?: readonly string[];
}

/** The response to POST /swarm/volumes/NAME/restore. */
export interface RestoreVolumeResponse extends StartedOperation {
  /** That of NAME. */
  readonly Snapshot: ListedSnapshot;
  /** The volumes that were saved together with NAME, and are not restored. */
  readonly LeftOut: readonly string[];
}
