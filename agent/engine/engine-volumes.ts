/** The interface to an engine's named volumes and their marker files. It is part of the Engine interface (engine.ts). */
import type { Labels } from '../../proto/objects/objects.ts';
import type { VolumeMarker } from '../../proto/objects/volume.ts';
import type { VolumeSize } from '../../proto/volumes/requests.ts';

export interface EngineVolume {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  /** Whether the volume uses a driver other than `local`, or mounts another file system. It then has no `directory` or `marker`. */
  readonly isExternal: boolean;
  /** Set when an external volume mounts a directory or a device of this host. */
  readonly isOnNode?: true;
  /** The hash of the options, if the driver is `local` and the volume has any. */
  readonly optionsHash?: string;
  /**
   * The volume's data directory. Absent when this process can't see it, and on a simulated engine. Tasks control its contents, so
   * symlinks in it must never be followed.
   */
  readonly directory?: string;
  readonly marker?: VolumeMarker;
  /** Where the engine mounts the directory of a volume with the option `bind`. */
  readonly mountPoint?: string;
  /** The host path that a volume with the option `bind` stands for. */
  readonly boundPath?: string | undefined;
  /** The host directory that is registered under this volume name. `directory` is absent while the host directory is missing. */
  readonly hostPath?: string;
  /** Set when `hostPath`, and so `directory`, is a single file. */
  readonly isFile?: true;
  /** The folder of the mirror that has the data. `directory` is absent while the mirror is not mounted. */
  readonly mirrorFolder?: string;
}

/** A container's mount of either the volume `name` or the host path `source`. */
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
  /** A paused container counts as `running`. */
  readonly phase: 'created' | 'running' | 'ended';
  /** Whether the engine is removing the container. Such a container counts as `running`, because it may not have exited yet. */
  readonly isBeingRemoved?: boolean;
  readonly isWriter: boolean;
  /** Whether preventStart has succeeded for this container. */
  readonly isStartPrevented: boolean;
}

/** Any container on the host, whether or not it belongs to a task. */
export interface HostContainer {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  /** Also true while the container is paused or restarting. */
  readonly isRunning: boolean;
  readonly anonymousVolumes: readonly { readonly target: string; readonly directory?: string | undefined }[];
}

/** Gives access to the containers and files that other programs have created on the engine's host. */
export interface EngineHost {
  /** Lists running and stopped containers. Each entry of `labels` is `KEY` or `KEY=VALUE`. */
  containers(labels: readonly string[]): Promise<HostContainer[]>;
  /** Whether this process sees the same file at a given path as the engine does for a bind mount. */
  sharesFiles(): Promise<boolean>;
}

export interface EngineVolumes {
  /** Lists the named volumes and leaves out anonymous volumes. */
  list(): Promise<EngineVolume[]>;
  inspect(name: string): Promise<EngineVolume | undefined>;
  /** Creates a local volume with the driver's `options`. An existing volume is left unchanged, including its labels. */
  create(name: string, labels: Labels, options?: Labels): Promise<EngineVolume>;
  /** Throws 'not-found' when the volume is missing, and 'already-exists' while any container mounts it. */
  remove(name: string): Promise<void>;
  /** Keeps prunes from removing a volume that was created without options. Absent on a simulated engine. */
  protect?: ((name: string) => Promise<void>) | undefined;
  /** Lists the running and stopped containers that mount the volume. If `showsData` is given, mounts are matched with that function instead of by `name`. */
  containersUsing(name: string, showsData?: (mount: ContainerMount) => boolean): Promise<VolumeContainer[]>;
  /**
   * Replaces the marker durably; undefined removes it. Resolves with false when the volume is missing or can't have a
   * marker here. Two calls for one volume must not overlap.
   */
  writeMarker(name: string, marker: VolumeMarker | undefined): Promise<boolean>;
  /** Resolves with the volume's size, or undefined when the volume is missing or this process can't see its data. */
  measure(name: string, signal?: AbortSignal): Promise<VolumeSize | undefined>;
  /** Resolves with the free space on the disk of the volumes, or undefined when this process can't see it. Absent when the engine has no disk. */
  freeBytes?: (() => Promise<number | undefined>) | undefined;
  /**
   * Makes every later start of a container fail, so that it never writes to its volumes again. Its logs and files are kept.
   * Resolves with false when the container is running or gone, or the engine doesn't support this.
   */
  preventStart(containerId: string): Promise<boolean>;
}
