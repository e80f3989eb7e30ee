/**
 * The named volumes of this node. In: the engine, and the host's directories that have a volume's name. Out: the volumes with their markers, and a call to the listener after
 * each change of a marker. All parts of the agent change volumes through this class.
 */

import pLimit from 'p-limit';
import type { Labels } from '../../proto/objects/objects.ts';
import type { VolumeMarker } from '../../proto/objects/volume.ts';
import { isShoalError, ShoalError } from '../../proto/runtime/errors.ts';
import type { VolumeSize } from '../../proto/volumes/requests.ts';
import type { StagingNeeds } from '../../proto/volumes/transfer-requests.ts';
import { taskIdLabel } from '../engine/container-spec.ts';
import { measureDirectory } from '../engine/docker/volume-directory.ts';
import type { Engine } from '../engine/engine.ts';
import type { EngineVolume, VolumeContainer } from '../engine/engine-volumes.ts';
import type { HostDirectories } from './host-directories.ts';

/** Markers to show in place of the stored ones, by the volume's name. */
type ShownMarkers = Map<string, VolumeMarker>;

export class LocalVolumes {
  /** Absent on a simulated engine. A directory hides the engine's volume of its name, which only leads to it. */
  readonly directories: HostDirectories | undefined;
  readonly #engine: Pick<Engine, 'volumes' | 'remove'>;
  readonly #markerWrites = pLimit(1);
  readonly #shown: ShownMarkers = new Map();
  /** For each read in progress, all markers that were shown since it began. */
  readonly #reads = new Set<ShownMarkers>();
  #onChange: () => void = () => {};

  constructor(engine: Pick<Engine, 'volumes' | 'remove'>, directories?: HostDirectories) {
    this.#engine = engine;
    this.directories = directories;
  }

  /** Sets the listener for changes of markers, of which the engine sends no events. */
  onChange(listener: () => void): void {
    this.#onChange = listener;
  }

  /** Without anonymous volumes. */
  list(): Promise<EngineVolume[]> {
    return this.#read(async () => {
      const all = await this.#engine.volumes.list();
      const { directories } = this;
      return directories ? [...all.filter(({ name }) => !directories.has(name)), ...directories.list()] : all;
    });
  }

  async inspect(name: string): Promise<EngineVolume | undefined> {
    const [volume] = await this.#read(async () => {
      const found = await this.#keeperOf(name).inspect(name);
      return found ? [found] : [];
    });
    return volume;
  }

  /** A volume that exists stays as it is, with its labels. */
  create(name: string, labels: Labels, options?: Labels): Promise<EngineVolume> {
    return this.#engine.volumes.create(name, labels, options);
  }

  /** As `create`. The staged data for a directory of the host is beside that directory. */
  async createStaging(
    name: string,
    labels: Labels,
    directory: StagingNeeds['directory'],
  ): Promise<EngineVolume> {
    if (!directory) return this.create(name, labels);
    if (!this.directories) throw new ShoalError('not-supported', 'a simulated engine has no directories');
    await this.directories.createStaging(name, labels, directory);
    return (await this.directories.inspect(name))!;
  }

  /**
   * Removes a volume and the containers of tasks that hold it and don't run. Resolves with whether it existed. Throws
   * 'in-use' when any other container has it. A directory of the host is only forgotten.
   */
  async remove(name: string): Promise<boolean> {
    if (this.directories?.has(name)) return this.directories.remove(name).then(() => true);
    const containers = (await this.containersUsing(name)).filter(({ isBeingRemoved }) => !isBeingRemoved);
    const other = containers.find(({ phase, labels }) => phase === 'running' || !(taskIdLabel in labels));
    if (other) {
      const remedy = other.phase === 'running' ? 'stop and remove' : 'remove';
      throw new ShoalError('in-use', `container ${other.name} uses volume ${name}: ${remedy} it first`);
    }
    for (const { id } of containers) await existed(this.#engine.remove(id));
    try {
      return await existed(this.#engine.volumes.remove(name));
    } catch (cause) {
      if (!isShoalError(cause, 'already-exists')) throw cause;
      // The removal of a task's container may still be in progress, so the caller tries again.
      throw new ShoalError('unavailable', `a container still uses volume ${name}: ${cause.message}`, {
        cause,
      });
    }
  }

  async containersUsing(name: string): Promise<VolumeContainer[]> {
    return this.#engine.volumes.containersUsing(
      name,
      this.directories && (await this.directories.mountTest(name)),
    );
  }

  async readMarker(name: string): Promise<VolumeMarker | undefined> {
    return (await this.inspect(name))?.marker;
  }

  /**
   * Undefined removes the marker. `isAllowed` gets the stored marker, which can't change before the write. Resolves with
   * false when it refuses, or the volume is missing or can't have a marker here.
   */
  writeMarker(
    name: string,
    marker: VolumeMarker | undefined,
    isAllowed?: (stored: VolumeMarker | undefined) => boolean,
  ): Promise<boolean> {
    return this.#markerWrites(async () => {
      const volumes = this.#keeperOf(name);
      // Inspecting a directory on a share that hangs would delay the markers of all volumes.
      const stored = async () =>
        this.directories?.list().find((one) => one.name === name) ?? volumes.inspect(name);
      if (isAllowed && !isAllowed((await stored())?.marker)) return false;
      const isWritten = await volumes.writeMarker(name, marker);
      if (isWritten) this.#onChange();
      return isWritten;
    });
  }

  /** While `work` runs, the volume is listed with `marker`, so that the leader sees no state that may be undone. */
  async showingMarker<T>(name: string, marker: VolumeMarker, work: () => Promise<T>): Promise<T> {
    for (const markers of [this.#shown, ...this.#reads]) markers.set(name, marker);
    try {
      return await work();
    } finally {
      this.#shown.delete(name);
      this.#onChange();
    }
  }

  /** Undefined when the volume is missing or its data can't be seen. */
  async measure(name: string, signal?: AbortSignal): Promise<VolumeSize | undefined> {
    if (!this.directories?.has(name)) return this.#engine.volumes.measure(name, signal);
    const directory = (await this.directories.inspect(name))?.directory;
    return directory === undefined ? undefined : measureDirectory(directory, signal);
  }

  #keeperOf(name: string) {
    return this.directories?.has(name) ? this.directories : this.#engine.volumes;
  }

  async #read(read: () => Promise<EngineVolume[]>): Promise<EngineVolume[]> {
    const shown = new Map(this.#shown);
    this.#reads.add(shown);
    try {
      return (await read()).map((volume) => {
        const marker = shown.get(volume.name);
        return marker ? { ...volume, marker } : volume;
      });
    } finally {
      this.#reads.delete(shown);
    }
  }
}

async function existed(removal: Promise<void>): Promise<boolean> {
  try {
    await removal;
    return true;
  } catch (error) {
    if (isShoalError(error, 'not-found')) return false;
    throw error;
  }
}
