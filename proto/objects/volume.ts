/** A volume as it is stored: the node that has its data. The record outlives services, stacks and that node. */
import type { NodeId, RemovedVolumeId, VolumeId } from './ids.ts';
import type { Meta } from './meta.ts';
import type { Labels } from './service-spec.ts';

export interface Volume extends Meta<VolumeId> {
  /** Name: the engine's name of the volume, or that of a pinned slot (slotPinName). Labels: the stack's label. */
  Spec: { Name: string; Labels: Labels };
  /** The directory of the owner's host that has the data. Absent: the data is in the engine's volume. */
  Path?: string;
  /** The owner. It may have been removed from the cluster. */
  NodeID: NodeId;
  /** The owner's name when it became the owner, for messages after its removal. */
  Hostname: string;
  /** From 1. It rises whenever the owner or the data is replaced, so that other copies are known to be outdated. */
  Generation: number;
  /** The generation of the last `shoal volume assign`. The data since then may lack what earlier backups have. */
  AssignedGeneration?: number;
  /** The last restore. The later snapshots of that series continue data that a user has chosen. At: RFC 3339. */
  Restored?: { Series: string; At: string };
  /** How the last generations ended, the oldest first. Managers of 0.3.0 leave gaps. */
  Ended?: EndedGeneration[];
  /** No task has started on the volume yet. The record is removed again if none does. */
  IsReserved?: true;
  /** What the owner has reported of this generation. From then on, a task starts only while that is still there. */
  Seen?: VolumeEvidence;
  /** At most one at a time. Only whoever runs it removes it. */
  Operation?: VolumeOperation;
  /** How the last operation ended. */
  Outcome?: VolumeOutcome;
  /**
   * Former owners whose data has yet to become an old copy. It counts only for the generation that it names: after
   * `shoal volume assign`, such a node may have the only complete data.
   */
  FormerOwners?: { Generation: number; NodeIDs: NodeId[] };
  /** Absent until a backup was attempted or a schedule applies. */
  Backup?: BackupState;
}

export interface EndedGeneration {
  Generation: number;
  /** RFC 3339. A copy of this generation has all changes up to this time. */
  Until: string;
  /** The next generation began with the same data. Otherwise a user has replaced the data. */
  IsMoved?: true;
}

/** A removed volume of which nodes may still have copies, so that a later service does not start on one of them. */
export interface RemovedVolume extends Meta<RemovedVolumeId> {
  Spec: Volume['Spec'];
  /** The id of its record. The marker with this id identifies a copy also on a machine that joins the cluster again. */
  VolumeID?: VolumeId;
  /** The nodes that had a copy, with or without a marker, and still have it. */
  NodeIDs: NodeId[];
  /** Their names, which identify a copy without a marker on a machine that joins again as another node. */
  Hostnames?: string[];
}

/** The backups of a volume, or of the cluster itself. Times are RFC 3339. */
export interface BackupState {
  /**
   * At: when the backup started. Snapshot: restic's id. PausedMs: how long the writers were paused. Warning: why old
   * snapshots could not be removed.
   */
  LastSuccess?: { At: string; Snapshot: string; Bytes: number; PausedMs?: number; Warning?: string };
  /**
   * The next success removes it. Attempts: how often the scheduled run that is due has failed. DueSince: the time of the
   * first scheduled run that failed. LostHost: the node that became unreachable during a backup, and may have left a lock.
   */
  LastError?: { At: string; Message: string; Attempts: number; DueSince?: string; LostHost?: string };
  /** DueAt: the time of the first scheduled run that has neither succeeded nor been given up. */
  Schedule?: { Text: string; Timezone: string; DueAt: string };
  /**
   * The last check of the repository. At: when it or its backup started. Count: the checks so far. Error: why it could not be
   * completed. Removed: only after a repair, the snapshots that it has removed.
   */
  Check?: {
    At: string;
    Count: number;
    Damage?: { Since: string; Message: string };
    Error?: string;
    Removed?: readonly string[];
  };
}

/** The response to POST /swarm/backups. */
export type UploadedBackup = NonNullable<BackupState['LastSuccess']> & Pick<BackupState, 'Check'>;

/** `all` reads all data of a repository after a backup. `repair` also replaces damaged data. */
export type RequestedCheck = 'all' | 'repair';

/** `volume`: a volume of the name exists. `marker`: it also has the marker with the record's id and generation. */
export type VolumeEvidence = 'volume' | 'marker';

/** Each kind of operation extends this with its own fields. */
export interface VolumeOperation {
  /** The same for all volumes that are handled together. */
  ID: string;
  Kind: 'move' | 'import' | 'export' | 'restore' | 'backup' | 'remove';
  /** RFC 3339. */
  StartedAt: string;
  /** For users; completes "volume NAME is …", such as "being moved to node h2". */
  Description: string;
  /** While it is set, the volume's tasks are stopped and their replacements wait. */
  StopsUsers?: true;
  /** A user has asked to end it. */
  IsCancelled?: true;
  /** It has changed the record, and can no longer be cancelled. */
  IsCommitted?: true;
  Progress?: OperationProgress;
}

export interface OperationProgress {
  /** What happens at present, such as "copying db". */
  Text: string;
  Bytes?: number;
  /** An estimate; `Bytes` may exceed it. */
  TotalBytes?: number;
}

export interface VolumeOutcome extends Pick<VolumeOperation, 'ID' | 'Kind'> {
  /** RFC 3339. */
  EndedAt: string;
  /** Absent after a success. */
  Error?: string;
}

/** A named volume on a node's engine, as the agent reports it. */
export interface VolumeCopy {
  Name: string;
  /** It has another driver than `local`, or options such as an NFS server: its data is not only in this volume. */
  IsExternal?: true;
  /** The directory of the host that the name stands for. */
  Path?: string;
  /** The stack that it was created for, by its label, if its name begins with that stack's. */
  Stack?: string;
  /** Absent where the cluster has not marked the volume, or the agent can't see the engine's directories. */
  Marker?: VolumeMarker;
  /** Only of an old copy: the marker that its data had when it was set aside. */
  FormerMarker?: VolumeMarker;
}

/** Kept beside a volume's data, and removed with it. */
export interface VolumeMarker {
  ID: VolumeId;
  /** 0: the volume was created for a task, and no task has started on it. */
  Generation: number;
}
