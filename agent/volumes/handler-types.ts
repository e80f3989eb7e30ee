/** The parameter and result types of the handlers for the leader's volume requests. */
import type { NodeIdentity } from '../../proto/rpc/grpc.ts';
import type { Runtime } from '../../proto/runtime/runtime.ts';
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
export interface VolumeContext extends Runtime {
  readonly volumes: LocalVolumes;
  readonly engine: Engine;
  /** Absent when the engine can't pull images that are stored in the cluster. */
  readonly clusterImages?: Pick<ClusterImages, 'ensure'> | undefined;
  readonly nodeId: () => string;
  readonly identity: () => NodeIdentity;
  /** The daemon's directories. `dataDir` is on disk, and `runDir` is in memory. */
  readonly dataDir: string;
  readonly runDir: string;
  /** Absent when this node can't run tasks. */
  readonly isolated?: IsolatedContainers | undefined;
  /** Brings the volume of a mounted file up to date with the containers' copies (written-files.ts). */
  readonly writtenFiles?: { share(volume: string): Promise<void> } | undefined;
}

export interface TaskAssignment {
  readonly task: WireTask;
  readonly secrets: readonly WireSecret[];
  readonly configs: readonly WireConfig[];
}

/** Runs containers without a network, for tasks that the managers have not assigned. */
export interface IsolatedContainers {
  /** Starts the task's container, and removes it after `work`. */
  run(
    assignment: TaskAssignment,
    signal: AbortSignal,
    work: (containerId: string) => Promise<void>,
  ): Promise<void>;
  /** Removes the containers that an interrupted `run` left behind. */
  removeContainers(taskId: string): Promise<void>;
}

export interface VolumeCall<Kind extends VolumeRequestKind> {
  /** Aborts when the leader cancels the request, and when the stream to the leader ends. */
  readonly signal: AbortSignal;
  /** Reports progress. Each call sends a message to the leader. */
  progress(progress: VolumeProgressOf<Kind>): void;
}

/** The handlers by request kind. Requests run concurrently, and an error's code and message are sent to the caller. */
export type VolumeHandlers<Kinds extends VolumeRequestKind = VolumeRequestKind> = {
  readonly [Kind in Kinds]: (
    request: VolumeRequestOf<Kind>,
    call: VolumeCall<Kind>,
  ) => Promise<VolumeResponseOf<Kind>>;
};
