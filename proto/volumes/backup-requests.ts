/** The leader's requests about backups. They carry credentials, which agents neither store nor log. */
import type { RepositoryAccess } from '../backup/backup-secret.ts';
import type { Snapshot } from '../backup/snapshot-tags.ts';
import type { CheckResult, Upkeep, UpkeepResult } from '../backup/upkeep.ts';
import type { ServiceId } from '../objects/ids.ts';
import type { Retention } from '../options/backup-options.ts';
import type { ReplaceOperation } from './operations.ts';
import type { SourceVolume } from './transfer-requests.ts';

/** The name of a dump in its snapshot, and in the volume to which it is restored. */
export const dumpFile = 'dump';

/** How a backup gets a consistent state of the data. */
export type BackupMethod =
  | { readonly mode: 'pause'; readonly maxPauseMs: number }
  | { readonly mode: 'live' }
  | { readonly mode: 'dump'; readonly command: string; readonly containerId: string };

export interface BackupRequest {
  readonly access: RepositoryAccess;
  readonly cluster: string;
  readonly run: string;
  readonly node: string;
  /** The volumes to save, all at the same point in time. */
  readonly volumes: readonly (SourceVolume & {
    readonly stack: string;
    readonly series: string;
    /** The name under which the snapshot is stored, if that is not the volume's name. */
    readonly repository?: string | undefined;
    readonly upkeep: Omit<Upkeep, 'retention'>;
  })[];
  /** The volumes whose writers are paused: `volumes`, and the volumes that tasks mount together with them. */
  readonly paused: readonly string[];
  readonly method: BackupMethod;
  readonly retention: Retention;
  /** The hosts whose repository locks are removed. */
  readonly lostHosts: readonly string[];
  /** The volumes that another request of the same run saves. */
  readonly together?: readonly string[];
  /** Allows `failed` in the response. A leader of the previous release expects all volumes to be saved, or an error. */
  readonly mayFailPartly?: true;
}

export interface SavedVolume extends UpkeepResult {
  readonly name: string;
  readonly snapshot: string;
  readonly bytes: number;
  readonly pausedMs?: number;
}

export interface FailedVolume {
  readonly name: string;
  readonly error: string;
}

export interface RestoreOperation extends ReplaceOperation {
  Kind: 'restore';
  /** One snapshot for each volume of the restore. `From` is the volume that was saved, and `To` is the volume that gets the data. */
  Snapshots: { From: string; To: string; ID: string; Bytes: number }[];
  /**
   * Set when a dump is restored. The database server of this service and slot loads the dump into `Volumes`, and the other volumes get their files.
   * Without `Volumes`, the dump stands for all volumes.
   */
  Load?: { ServiceID: ServiceId; Slot: number; Volumes?: string[] };
}

export interface BackupRequests {
  /** Makes a backup, unless the snapshots of this run exist already. */
  backup: {
    request: BackupRequest;
    response: { readonly saved: readonly SavedVolume[]; readonly failed?: readonly FailedVolume[] };
    progress: { readonly text: string };
  };
  /** Checks a repository without changing it. `check` is as in `Upkeep`, and `bytes` is the size of the last snapshot. */
  'check-repository': {
    request: {
      readonly access: RepositoryAccess;
      readonly name: string;
      readonly check: 'all' | number;
      readonly bytes: number;
    };
    response: CheckResult;
  };
  /** Fills the volume `staging` from a snapshot of the volume `name`. */
  restore: {
    request: {
      readonly access: RepositoryAccess;
      readonly name: string;
      readonly snapshot: string;
      readonly staging: string;
    };
    response: Record<string, never>;
    progress: { readonly text: string };
  };
  /** Lists the volume's snapshots, oldest first. The list is empty when the volume has no repository. */
  snapshots: {
    request: { readonly access: RepositoryAccess; readonly name: string };
    response: { readonly snapshots: readonly Snapshot[] };
  };
}
