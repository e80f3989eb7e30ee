/** What a handler of the leader's requests about volumes gets and returns. */
import type { NodeIdentity } from '../../proto/rpc/grpc.ts';
import type { Clock, Log, Random } from '../../proto/runtime/runtime.ts';
import type {
  VolumeProgressOf,
  VolumeRequestKind,
  VolumeRequestOf,
  VolumeResponseOf,
} from '../../proto/volumes/requests.ts';
import type { Engine } from '../engine/engine.ts';
import type { ClusterImages } from '../images/images.ts';
import type { WireConfig, WireSecret, WireTask } from '../message-conversion.ts';
import type { LocalVolumes } from './local-volumes.ts';

/** The parts of the agent that handlers may use. */
export interface VolumeContext {
  readonly volumes: LocalVolumes;
  readonly engine: Engine;
  /** Absent where the engine can't take the images that the cluster keeps. */
  readonly clusterImages?: Pick<ClusterImages, 'ensure'> | undefined;
  readonly nodeId: () => string;
  readonly identity: () => NodeIdentity;
  /** The daemon's directories: on the disk, and in memory. */
  readonly dataDir: string;
  readonly runDir: string;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  /** Absent where no tasks run. */
  readonly isolated?: IsolatedContainers | undefined;
}

export interface TaskAssignment {
  readonly task: WireTask;
  readonly secrets: readonly WireSecret[];
  readonly configs: readonly WireConfig[];
}

/** Containers of tasks that the managers have not assigned. They have no network. */
export interface IsolatedContainers {
  /** Starts the task's container, and removes it after `work`. */
  run(
    assignment: TaskAssignment,
    signal: AbortSignal,
    work: (containerId: string) => Promise<void>,
  ): Promise<void>;
  /** Removes what an interrupted `run` has left. */
  removeContainers(taskId: string): Promise<void>;
}

export interface VolumeCall<Kind extends VolumeRequestKind> {
  /** Aborts when the leader cancels the request, and when the stream to the leader ends. */
  readonly signal: AbortSignal;
  /** Each call sends a message. */
  progress(progress: VolumeProgressOf<Kind>): void;
}

/** Requests run concurrently. The code and message of an error reach the caller. */
export type VolumeHandlers<Kinds extends VolumeRequestKind = VolumeRequestKind> = {
  readonly [Kind in Kinds]: (
    request: VolumeRequestOf<Kind>,
    call: VolumeCall<Kind>,
  ) => Promise<VolumeResponseOf<Kind>>;
};
