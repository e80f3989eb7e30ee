/** The operations that copy the data of volumes, as their records store them and the API starts them. */
import type { NodeId } from '../objects/ids.ts';
import type { VolumeOperation } from '../objects/volume.ts';

/** In their order. The owner and the generation change in the entry that stores `activate`. */
export const replaceSteps = ['prepare', 'copy', 'stop', 'verify', 'activate'] as const;
export type ReplaceStep = (typeof replaceSteps)[number];

/** An operation that gives volumes new data on the node `Target`. It starts with the step `prepare`. */
export interface ReplaceOperation extends VolumeOperation {
  /** The owner when the operation started. */
  Source: NodeId;
  Target: NodeId;
  Step: ReplaceStep;
  /** Unknown data of the same name on the target becomes an old copy, instead of ending the operation. */
  Force?: true;
}

export interface MoveOperation extends ReplaceOperation {
  Kind: 'move';
}

export interface ImportOperation extends ReplaceOperation {
  Kind: 'import';
  /** The manager that receives the upload. */
  Relay: NodeId;
  /** That manager has passed on all of it. */
  IsUploaded?: true;
}

export interface ExportOperation extends VolumeOperation {
  Kind: 'export';
  Source: NodeId;
  /** The manager at which the client waits. */
  Relay: NodeId;
  /** Containers may write while the files are read. */
  IsLive?: true;
}

/** The body of POST /swarm/volumes/NAME/move. */
export interface MoveRequest {
  /** Absent: the managers choose a node. */
  readonly Node?: string;
  readonly Force?: boolean;
  /** The other directories of the host that move with the volume. Each has to be named. */
  readonly With?: readonly string[];
}

/** The response of routes that start an operation. GET /swarm/volumes/NAME shows its progress and its outcome. */
export interface StartedOperation {
  /** Empty when there was nothing to do. */
  readonly ID: string;
  readonly Volumes: readonly string[];
  readonly Node: string;
  /** The directories of the host that a move takes along. */
  readonly Paths?: readonly string[];
}

/** The header of an export's response with the id of its operation, whose outcome says why a response broke off. */
export const operationHeader = 'x-shoal-volume-operation';
