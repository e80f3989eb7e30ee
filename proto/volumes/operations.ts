/** The operations that copy volume data, in the form that volume records store, and the API requests that start them. */
import type { NodeId, VolumeId } from '../objects/ids.ts';
import type { VolumeOperation } from '../objects/volume.ts';

/** The steps in order. The log entry that starts the step `activate` also changes the volume's owner and generation. */
export const replaceSteps = ['prepare', 'copy', 'stop', 'verify', 'activate'] as const;
export type ReplaceStep = (typeof replaceSteps)[number];

/** An operation that gives volumes new data on the node `Target`. It starts with the step `prepare`. */
export interface ReplaceOperation extends VolumeOperation {
  /** The owner when the operation started. */
  Source: NodeId;
  Target: NodeId;
  Step: ReplaceStep;
  /** If set, unknown data of the same name on the target becomes an old copy. Otherwise such data fails the operation. */
  Force?: true;
  /** The number of copies that the volumes are to have. By default, labels and the records decide. */
  Copies?: 1 | 2;
}

/** A `swap` moves replicated volumes to their secondary, and has no steps. A `conversion` copies them on their own node. */
export interface MoveOperation extends ReplaceOperation {
  Kind: 'move' | 'swap' | 'conversion';
}

/** Fills its volume with the data of another volume. Only the record of the volume that is filled has the operation. */
export interface CopyOperation extends ReplaceOperation {
  Kind: 'copy';
  /** The volume that is read, as it was when the operation started. */
  From: { ID: VolumeId; Name: string; NodeID: NodeId; Generation: number };
  MaxPauseMs: number;
}

export interface ImportOperation extends ReplaceOperation {
  Kind: 'import';
  /** The manager that receives the upload. */
  Relay: NodeId;
  /** The client's estimate of the space that the data needs. A replicated volume is created with room for it. */
  DataBytes?: number;
  /** Set once the relaying manager has forwarded the whole upload. */
  IsUploaded?: true;
  /** If set, the import fails unless the volume still has the last version that was sent. The paths are those of a Comparison. */
  IfUnwritten?: { MountPoints: string[] };
}

export interface ExportOperation extends VolumeOperation {
  Kind: 'export';
  Source: NodeId;
  /** The manager that the waiting client is connected to. */
  Relay: NodeId;
  /** Set when containers may write to the volume while the files are read. */
  IsLive?: true;
}

/** The body of POST /swarm/volumes/NAME/move. */
export interface MoveRequest {
  /** The target node. If absent, the managers choose a node. */
  readonly Node?: string;
  readonly Force?: boolean;
  /** The other host directories that move with the volume. Each must be listed explicitly. */
  readonly With?: readonly string[];
}

/** The body of POST /swarm/volumes/NAME/copy. */
export interface CopyRequest {
  readonly To: string;
  /** The node for the copy. An existing volume stays on its node by default, and a new one is created beside the original. */
  readonly Node?: string | undefined;
  readonly Force?: boolean | undefined;
  /** A duration such as `10s`. The default is the label `shoal.backup.max-pause` of the original's service. */
  readonly MaxPause?: string | undefined;
}

/** The response of routes that start an operation. GET /swarm/volumes/NAME shows its progress and its outcome. */
export interface StartedOperation {
  /** The operation's id. Empty when there was nothing to do. */
  readonly ID: string;
  readonly Volumes: readonly string[];
  readonly Node: string;
  /** The host directories that are moved too. */
  readonly Paths?: readonly string[];
  /** Set when the volumes' two nodes only swap their roles. */
  readonly IsSwap?: true;
}

/** The header with the operation's id in an export's response. If the response is cut off, the operation's outcome says why. */
export const operationHeader = 'x-shoal-volume-operation';
