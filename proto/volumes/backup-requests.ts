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

/** How the data that is saved is made consistent. */
export type BackupMethod =
  | { readonly mode: 'pause'; readonly maxPauseMs: number }
  | { readonly mode: 'live' }
  | { readonly mode: 'dump'; readonly command: string; readonly containerId: string };

export interface BackupRequest {
  readonly access: RepositoryAccess;
  readonly cluster: string;
  readonly run: string;
  readonly node: string;
  /** Saved as of one moment. */
  readonly volumes: readonly (SourceVolume & {
    readonly stack: string;
    readonly series: string;
    /** Managers of 0.3.0 send none. */
    readonly upkeep?: Omit<Upkeep, 'retention'>;
  })[];
  /** The volumes whose writers are paused: `volumes`, and those that are placed with them. */
  readonly paused: readonly string[];
  readonly method: BackupMethod;
  readonly retention: Retention;
  /** The hosts whose locks are removed. Managers of 0.3.0 send none. */
  readonly lostHosts?: readonly string[];
}

export interface SavedVolume extends UpkeepResult {
  readonly name: string;
  readonly snapshot: string;
  readonly bytes: number;
  readonly pausedMs?: number;
}

export interface RestoreOperation extends ReplaceOperation {
  Kind: 'restore';
  /** One for each of its volumes. From: the volume that was saved. To: the volume that gets the data. */
  Snapshots: { From: string; To: string; ID: string; Bytes: number }[];
  /** The snapshots are a dump, which the server of this service and slot loads. From feature version 3. */
  Load?: { ServiceID: ServiceId; Slot: number };
}

export interface BackupRequests {
  /** A run whose snapshots exist already is not made again. */
  backup: {
    request: BackupRequest;
    response: { readonly saved: readonly SavedVolume[] };
    progress: { readonly text: string };
  };
  /** Only reads. `check` is that of `Upkeep`, and `bytes` is the size of the last snapshot. */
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
  /** The oldest first; none when the volume has no repository. */
  snapshots: {
    request: { readonly access: RepositoryAccess; readonly name: string };
    response: { readonly snapshots: readonly Snapshot[] };
  };
}
