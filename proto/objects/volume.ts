/** A volume record, which says which node has the volume's data. The record outlives services, stacks and even that node. */
import type { NodeId, RemovedVolumeId, ServiceId, VolumeId } from './ids.ts';
import type { Meta } from './meta.ts';
import type { MirrorStatus, Pair } from './pair.ts';
import type { Labels } from './service-spec.ts';

export interface Volume extends Meta<VolumeId> {
  /** `Name` is the volume's name in the engine, or the name of a pinned slot (slotPinName). `Labels` has the stack's label. */
  Spec: { Name: string; Labels: Labels };
  /** The directory or single file on the owner's host that holds the data. Absent when the data is in an engine volume. */
  Path?: string;
  /** The node that owns the volume. It may have been removed from the cluster. */
  NodeID: NodeId;
  /** The owner's host name at the time it became the owner. Messages use it after that node has been removed. */
  Hostname: string;
  /**
   * Starts at 1 and increases whenever the owner or the data is replaced, which marks all other copies as outdated. A failover or handover of a
   * replicated volume keeps it.
   */
  Generation: number;
  /** The generation of the last `shoal volume assign`. From that generation on, the volume may lack data that earlier backups have. */
  AssignedGeneration?: number;
  /** The last restore, with `At` in RFC 3339. Later snapshots in `Series` are based on data that a user chose deliberately. */
  Restored?: { Series: string; At: string };
  /** How the last generations ended, oldest first. The list may have gaps. */
  Ended?: EndedGeneration[];
  /** Set while no task has started on the volume. If no task ever starts, the record is removed. */
  IsReserved?: true;
  /** The evidence that the owner has this generation. Once this field is set, tasks start only while that evidence exists. */
  Seen?: VolumeEvidence;
  /** The hash of the options with which a service has run on the volume, although the volume lacks them. The service may return with these options. */
  IgnoredOptions?: string;
  /** Set while the volume is replicated. `Pair` is absent until the owner's mirror has the current generation. */
  Copies?: 2;
  Pair?: Pair;
  /** The headroom of the last pair, with which the next generation begins. */
  Headroom?: number;
  /** Set from the decision to leave a host on which a service can't start, until that service runs again. */
  Escape?: Escape;
  /** The operation in progress. A volume has at most one, and only the operation's runner removes it. */
  Operation?: VolumeOperation;
  /** How the last operation ended. */
  Outcome?: VolumeOutcome;
  /**
   * Former owners whose data has not been turned into an old copy yet. The list is valid only for `Generation`, because after `shoal volume assign` a
   * former owner may have the only complete data.
   */
  FormerOwners?: { Generation: number; NodeIDs: NodeId[] };
  /** Absent until a backup was attempted or a schedule applies. */
  Backup?: BackupState;
  /** Set once `compose up` has compared the volume with the file or directory that it replaces. */
  Sent?: SentFiles;
}

export interface SentFiles {
  /** The states of the clients' files that the volume has had, oldest first. If its data differs from the last one, a container has written to it. */
  Versions: SentVersion[];
  /** Set when a user has chosen the cluster's data for good. */
  IsKept?: true;
}

export interface SentVersion {
  /** See proto/volumes/content-digest.ts. */
  Digest: string;
  /** When the cluster got this version, in RFC 3339. */
  At: string;
  /** Identifies the client's machine and path. */
  Checkout?: string | undefined;
  /** The latest change of any of the files in that checkout, by the client's clock. */
  ChangedAtMs?: number | undefined;
}

/** One attempt to start a replicated volume's service on the secondary instead. */
export interface Escape {
  From: NodeId;
  ServiceID: ServiceId;
  /** When the handover began, in ms since the epoch. Absent once it has ended. */
  LeavingSince?: number;
}

export interface EndedGeneration {
  Generation: number;
  /** A copy of this generation contains all changes up to this time (RFC 3339). */
  Until: string;
  /** Set when the next generation began with the same data. If absent, a user has replaced the data. */
  IsMoved?: true;
}

/** Records a removed volume while nodes may still have copies, so that a later service does not start on such a copy. */
export interface RemovedVolume extends Meta<RemovedVolumeId> {
  Spec: Volume['Spec'];
  /** The id of the volume's former record. A marker with this id identifies a copy even on a machine that rejoins the cluster. */
  VolumeID?: VolumeId;
  /** The nodes that had a copy at the time of the removal and still have it, whether or not the copy has a marker. */
  NodeIDs: NodeId[];
  /** The host names of those nodes. A machine that rejoins gets a new node id, so a copy without a marker is recognized by the host name. */
  Hostnames?: string[];
}

/** The backups of a volume, or of the cluster itself. Times are RFC 3339. */
export interface BackupState {
  /**
   * `At` is when the backup started, and `Snapshot` is restic's id. `PausedMs` is how long the writers were paused. `Warning`
   * says why old snapshots could not be removed. `OperationID` is absent for the cluster. `Dump` is a dump that was saved at the same
   * time, in a repository of its own.
   */
  LastSuccess?: {
    At: string;
    Snapshot: string;
    Bytes: number;
    PausedMs?: number;
    Warning?: string;
    OperationID?: string;
    Dump?: { Name: string; Snapshot: string; Bytes: number };
  };
  /** Takes the place of `LastSuccess` and `Check` when the cluster gets another target, until the next success. */
  FormerTarget?: {
    Name: string;
    LastSuccess: NonNullable<BackupState['LastSuccess']>;
    Check?: NonNullable<BackupState['Check']>;
  };
  /**
   * The last failure, which the next success clears. `Attempts` counts the failures of the scheduled run that is due. `DueSince`
   * is the time of the first scheduled run that failed. `LostHost` is a node that became unreachable during a backup, and may
   * have left a lock.
   */
  LastError?: { At: string; Message: string; Attempts: number; DueSince?: string; LostHost?: string };
  /** `DueAt` is the time of the earliest scheduled run that has not succeeded and has not been abandoned. */
  Schedule?: { Text: string; Timezone: string; DueAt: string };
  /**
   * The last check of the repository. `At` is when the check or its backup started, and `Count` is the number of checks so far.
   * `Error` says why the check could not be completed. `Removed` lists the snapshots that a repair has removed.
   */
  Check?: {
    At: string;
    Count: number;
    Damage?: { Since: string; Message: string };
    Error?: string;
    Removed?: readonly string[];
  };
}

/** A node on which the backup target's directory is missing, or is one that no other node has. */
export interface TargetFault {
  NodeID: NodeId;
  Kind: 'missing' | 'own-disk';
}

/** The response to POST /swarm/backups. */
export type UploadedBackup = NonNullable<BackupState['LastSuccess']> & Pick<BackupState, 'Check'>;

/** `all` reads all data of a repository after a backup. `repair` also replaces damaged data. */
export type RequestedCheck = 'all' | 'repair';

/** `volume` means that a volume of this name exists. `marker` means that it also has the marker with the record's id and generation. */
export type VolumeEvidence = 'volume' | 'marker';

/** The common fields of volume operations. Each kind of operation adds its own fields. */
export interface VolumeOperation {
  /** The operation's id, shared by all volumes that are handled together. */
  ID: string;
  Kind: 'move' | 'swap' | 'conversion' | 'copy' | 'import' | 'export' | 'restore' | 'backup' | 'remove';
  /** When the operation started, in RFC 3339. */
  StartedAt: string;
  /** A phrase for users that follows "volume NAME is", such as "being moved to node h2". */
  Description: string;
  /** While this field is set, the tasks that use the volume are stopped and their replacements wait. */
  StopsUsers?: true;
  /** Set when a user has cancelled the operation. */
  IsCancelled?: true;
  /** Set once the operation has changed the record. It can then no longer be cancelled. */
  IsCommitted?: true;
  Progress?: OperationProgress;
  /** How long a copy has paused the writers of its source. */
  PausedMs?: number;
}

export interface OperationProgress {
  /** The current activity, such as "copying db". */
  Text: string;
  Bytes?: number;
  /** The estimated total. `Bytes` may exceed it. */
  TotalBytes?: number;
}

export interface VolumeOutcome extends Pick<VolumeOperation, 'ID' | 'Kind' | 'PausedMs'> {
  /** When the operation ended, in RFC 3339. */
  EndedAt: string;
  /** Why the operation failed. Absent if it succeeded. */
  Error?: string;
  /** What a failed dump or load has printed. The API appends it to `Error`, except for the role `view`. */
  Output?: string;
}

/** A named volume on a node's engine, as the agent reports it. */
export interface VolumeCopy {
  Name: string;
  /** Set when the data is stored elsewhere: the driver is not `local`, or the options name something like an NFS server. */
  IsExternal?: true;
  /** Set when the options of an external volume name a directory or a device of the node. Agents of the previous release don't report it. */
  IsOnNode?: true;
  /** The hash of the options, if the driver is `local` and the volume has any. Agents of the previous release don't report it. */
  Options?: string;
  /** The host directory that the volume's name refers to. */
  Path?: string;
  /** Set when `Path` is a single file. */
  IsFile?: true;
  /** The stack named in the volume's label. Set only if the volume's name begins with that stack's name. */
  Stack?: string;
  /** The volume's marker. Absent if the cluster has not marked the volume, or the agent can't see the engine's directories. */
  Marker?: VolumeMarker;
  /** The marker that the data had when it became an old copy. Set only for old copies. */
  FormerMarker?: VolumeMarker;
  /** The config that a container has changed. Set only for the volume that keeps those changes. */
  Sent?: SentVersion;
  /** Set when the data is on a DRBD device. */
  Mirror?: MirrorStatus;
}

/** A marker that is stored beside a volume's data, and removed with the data. */
export interface VolumeMarker {
  ID: VolumeId;
  /** Generation 0 means that the volume was created for a task, but no task has started on it. */
  Generation: number;
}

export function isSameData(one: VolumeMarker | undefined, other: VolumeMarker | undefined): boolean {
  return one?.ID === other?.ID && one?.Generation === other?.Generation;
}
