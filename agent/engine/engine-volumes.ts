/** The named volumes of an engine, with the cluster's markers. Part of the engine's contract (engine.ts). */
import type { Labels } from '../../proto/objects/objects.ts';
import type { VolumeMarker } from '../../proto/objects/volume.ts';
import type { VolumeSize } from '../../proto/volumes/requests.ts';

export interface EngineVolume {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  /** It has another driver than `local`, or mounts something. Such a volume has neither `directory` nor `marker`. */
  readonly isExternal: boolean;
  /**
   * The directory with its data; absent where this process can't see it, and on a simulated engine. Tasks control
   * everything in it, so no link in it may be followed.
   */
  readonly directory?: string;
  readonly marker?: VolumeMarker;
  /** The directory of the host that the name stands for. `directory` is then absent while the host lacks it. */
  readonly hostPath?: string;
}

/** A mount of a container: of the volume `name`, or of the host's path `source`. */
export interface ContainerMount {
  readonly name?: string | undefined;
  readonly source?: string | undefined;
  readonly isWritable: boolean;
}

/** A container that mounts a volume. */
export interface VolumeContainer {
  readonly id: string;
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  /** A paused container is `running`. */
  readonly phase: 'created' | 'running' | 'ended';
  /** The engine is removing it. It counts as `running`, because it may not have ended yet. */
  readonly isBeingRemoved?: boolean;
  readonly isWriter: boolean;
  /** Whether preventStart has succeeded for it. */
  readonly isStartPrevented: boolean;
}

/** A container that need not be a task. */
export interface HostContainer {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  /** Also while it is paused or restarts. */
  readonly isRunning: boolean;
  readonly anonymousVolumes: readonly { readonly target: string; readonly directory?: string | undefined }[];
}

/** What other programs than the agent have on the engine's host. */
export interface EngineHost {
  /** Running or not. Each of `labels` is `KEY` or `KEY=VALUE`. */
  containers(labels: readonly string[]): Promise<HostContainer[]>;
  /** Whether a path means the same in this process as in a bind mount. */
  sharesFiles(): Promise<boolean>;
}

export interface EngineVolumes {
  /** Without anonymous volumes. */
  list(): Promise<EngineVolume[]>;
  inspect(name: string): Promise<EngineVolume | undefined>;
  /** Creates a local volume, with the driver's `options`. One that exists stays as it is, with its labels. */
  create(name: string, labels: Labels, options?: Labels): Promise<EngineVolume>;
  /** 'not-found' when it is missing, 'already-exists' while any container mounts it. */
  remove(name: string): Promise<void>;
  /** Running or not. With `showsData`, that function decides which mounts count, in place of the name. */
  containersUsing(name: string, showsData?: (mount: ContainerMount) => boolean): Promise<VolumeContainer[]>;
  /**
   * Replaces the marker durably; undefined removes it. Resolves with false when the volume is missing or can't have a
   * marker here. Two calls for one volume must not overlap.
   */
  writeMarker(name: string, marker: VolumeMarker | undefined): Promise<boolean>;
  /** Undefined when the volume is missing or its data can't be seen. */
  measure(name: string, signal?: AbortSignal): Promise<VolumeSize | undefined>;
  /**
   * Makes every later start of a container fail, so that it never writes to its volumes again. Its logs and files stay.
   * Resolves with false when it runs or is gone, or the engine can't do this.
   */
  preventStart(containerId: string): Promise<boolean>;
}
