/**
 * Manages this node's named volumes. In: the engine's volumes, its mirrors, and the host directories that are registered as volumes. Out: the volumes with their
 * markers, and a call to the listener when a marker changes. All parts of the agent change volumes through this class.
 */

import pLimit from 'p-limit';
import { type Labels, stackLabel } from '../../proto/objects/objects.ts';
import type { VolumeMarker } from '../../proto/objects/volume.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import type { Log } from '../../proto/runtime/runtime.ts';
import { oldCopyLabel, stagingLabel } from '../../proto/volumes/copy-names.ts';
import { originLabel } from '../../proto/volumes/host-paths.ts';
import type { VolumeSize } from '../../proto/volumes/requests.ts';
import type { StagingNeeds } from '../../proto/volumes/transfer-requests.ts';
import { replacesBindMount, unprunableOptions } from '../../proto/volumes/volume-options.ts';
import { measureDirectory } from '../engine/docker/volume-directory.ts';
import type { Engine } from '../engine/engine.ts';
import type { EngineVolume, VolumeContainer } from '../engine/engine-volumes.ts';
import { removeEngineVolume } from '../engine/volume-removal.ts';
import type { HostDirectories } from './host-directories.ts';
import type { Mirrors } from './mirrors/mirrors.ts';

/** Volume name → the marker to report instead of the stored marker. */
type ShownMarkers = Map<string, VolumeMarker>;

export class LocalVolumes {
  /**
   * Absent on a simulated engine. If an engine volume has the same name as a host directory, the volume is hidden, because it only points to that
   * directory.
   */
  readonly directories: HostDirectories | undefined;
  /** Absent when the node can't have mirrors. They hide the engine's volumes in the same way. */
  readonly mirrors: Mirrors | undefined;
  /** Volume name → the volume's marker when this process started a task on it. The managers learn of the start only later. */
  readonly usedMarkers = new Map<string, VolumeMarker>();
  readonly #engine: Pick<Engine, 'volumes' | 'remove'>;
  readonly #markerWrites = pLimit(1);
  readonly #shown: ShownMarkers = new Map();
  /** For each read in progress, all the markers that `showingMarker` has set since the read began. */
  readonly #reads = new Set<ShownMarkers>();
  #onChange: () => void = () => {};

  constructor(engine: Pick<Engine, 'volumes' | 'remove'>, directories?: HostDirectories, mirrors?: Mirrors) {
    this.mirrors = mirrors;
    this.#engine = engine;
    this.directories = directories;
  }

  /** Sets the listener for marker changes. The engine sends no events for these changes. */
  onChange(listener: () => void): void {
    this.#onChange = listener;
  }

  /** Lists the named volumes and leaves out anonymous volumes. */
  list(): Promise<EngineVolume[]> {
    return this.#read(async () => {
      const all = this.withMirrors(await this.#engine.volumes.list());
      const { directories } = this;
      return directories ? [...all.filter(({ name }) => !directories.has(name)), ...directories.list()] : all;
    });
  }

  /** Returns the result of `list` with the mirrors as they are now. It doesn't wait for the engine, because frozen writes may wait for the report. */
  withMirrors(listed: readonly EngineVolume[]): EngineVolume[] {
    const { mirrors } = this;
    if (!mirrors) return [...listed];
    const others = listed.filter(({ name, mirrorFolder }) => !mirrorFolder && !mirrors.has(name));
    return [...others, ...mirrors.list().map((volume) => withMarker(volume, this.#shown))];
  }

  async inspect(name: string): Promise<EngineVolume | undefined> {
    const [volume] = await this.#read(async () => {
      const found = await this.#keeperOf(name).inspect(name);
      return found ? [found] : [];
    });
    return volume;
  }

  /** An existing volume is left unchanged, including its labels. No prune removes an old copy, or a new volume with the data of a bind mount. */
  create(name: string, labels: Labels, options?: Labels): Promise<EngineVolume> {
    const isKept = oldCopyLabel in labels || replacesBindMount(labels[stagingLabel] ?? name);
    const needsOption = isKept && Object.keys(options ?? {}).length === 0;
    return this.#engine.volumes.create(name, labels, needsOption ? unprunableOptions : options);
  }

  /** Keeps prunes from removing the data of a bind mount whose volume lacks `unprunableOptions`. Other volumes are left alone. */
  async protect(name: string, log: Log): Promise<void> {
    if (!replacesBindMount(name)) return;
    // Moving the data of a user's own volume could hide it from the host's backups. Not every volume of a bind mount has the label.
    if (endsWithDate(name) && !(await this.inspect(name))?.labels[originLabel]) return;
    await this.#engine.volumes
      .protect?.(name)
      .catch((error) =>
        log.warn(
          { volume: name, reason: messageOf(error) },
          'a prune of Docker could delete this volume: a move to another node and back protects it',
        ),
      );
  }

  async protectAll(log: Log): Promise<void> {
    if (!this.#engine.volumes.protect) return;
    for (const { name, labels, marker, directory } of await this.#engine.volumes.list()) {
      // Without a directory, a crash may have interrupted the last attempt.
      if (marker || stackLabel in labels || !directory) await this.protect(name, log);
    }
  }

  /** Like `create`, but the staged data may be in a mirror, or beside a host directory. */
  async createStaging(
    name: string,
    labels: Labels,
    { directory, mirror }: Pick<StagingNeeds, 'directory' | 'mirror'>,
  ): Promise<EngineVolume> {
    if (mirror && this.mirrors) {
      await this.mirrors.create(name, labels, mirror);
      return (await this.mirrors.inspect(name))!;
    }
    if (!directory) return this.create(name, labels);
    if (!this.directories) throw new ShoalError('not-supported', 'a simulated engine has no directories');
    await this.directories.createStaging(name, labels, directory);
    return (await this.directories.inspect(name))!;
  }

  /**
   * Removes a volume, together with stopped task containers that mount it. Resolves with whether the volume existed. Throws
   * 'in-use' when any other container mounts it. A host directory is only unregistered, not deleted.
   */
  async remove(name: string): Promise<boolean> {
    if (this.directories?.has(name)) return this.directories.remove(name).then(() => true);
    if (this.mirrors?.has(name)) return this.mirrors.remove(name).then(() => true);
    return removeEngineVolume(this.#engine, name);
  }

  async containersUsing(name: string): Promise<VolumeContainer[]> {
    const mountTest = this.directories && (await this.directories.mountTest(name));
    if (!mountTest) return this.#engine.volumes.containersUsing(name);
    // A container also reaches the directory through a volume that binds it.
    const bound = new Map(
      (await this.#engine.volumes.list()).map((volume) => [volume.name, volume.boundPath]),
    );
    return this.#engine.volumes.containersUsing(name, (mount) => {
      const source = bound.get(mount.name ?? '');
      return (
        mountTest(mount) || (source !== undefined && mountTest({ source, isWritable: mount.isWritable }))
      );
    });
  }

  async readMarker(name: string): Promise<VolumeMarker | undefined> {
    return (await this.inspect(name))?.marker;
  }

  /**
   * Writes the marker, or removes it when `marker` is undefined. `isAllowed` is called with the stored marker, and that marker can't change until the
   * write. Resolves with false when `isAllowed` refuses, or when the volume is missing or can't have a marker here.
   */
  writeMarker(
    name: string,
    marker: VolumeMarker | undefined,
    isAllowed?: (stored: VolumeMarker | undefined) => boolean,
  ): Promise<boolean> {
    return this.#markerWrites(async () => {
      const volumes = this.#keeperOf(name);
      // Host directories are looked up in the list, because inspecting a hung file share would delay the markers of all volumes.
      const stored = async () =>
        this.directories?.list().find((one) => one.name === name) ?? volumes.inspect(name);
      if (isAllowed && !isAllowed((await stored())?.marker)) return false;
      const isWritten = await volumes.writeMarker(name, marker);
      if (isWritten) this.#onChange();
      return isWritten;
    });
  }

  /** Reports the volume with `marker` while `work` runs, so that the leader never sees a state that may be rolled back. */
  async showingMarker<T>(name: string, marker: VolumeMarker, work: () => Promise<T>): Promise<T> {
    for (const markers of [this.#shown, ...this.#reads]) markers.set(name, marker);
    try {
      return await work();
    } finally {
      this.#shown.delete(name);
      this.#onChange();
    }
  }

  /** Resolves with the volume's size, or undefined when the volume is missing or this process can't see its data. */
  async measure(name: string, signal?: AbortSignal): Promise<VolumeSize | undefined> {
    const keeper = this.#keeperOf(name);
    if (keeper === this.#engine.volumes) return keeper.measure(name, signal);
    const directory = (await keeper.inspect(name))?.directory;
    return directory === undefined ? undefined : measureDirectory(directory, signal);
  }

  /** Whether `freeBytes` may have a result. Only mirrors are placed by it. */
  get hasFreeBytes(): boolean {
    return this.mirrors !== undefined && this.#engine.volumes.freeBytes !== undefined;
  }

  async freeBytes(): Promise<number | undefined> {
    return this.#engine.volumes.freeBytes?.().catch(() => undefined);
  }

  #keeperOf(name: string) {
    if (this.mirrors?.has(name)) return this.mirrors;
    return this.directories?.has(name) ? this.directories : this.#engine.volumes;
  }

  async #read(read: () => Promise<EngineVolume[]>): Promise<EngineVolume[]> {
    const shown = new Map(this.#shown);
    this.#reads.add(shown);
    try {
      return (await read()).map((volume) => withMarker(volume, shown));
    } finally {
      this.#reads.delete(shown);
    }
  }
}

/** A name such as `db_copy-20260131` looks like one that ends with a hash. */
function endsWithDate(name: string): boolean {
  return /20[0-3]\d(0[1-9]|1[0-2])[0-3]\d$/.test(name);
}

function withMarker(volume: EngineVolume, shown: ShownMarkers): EngineVolume {
  const marker = shown.get(volume.name);
  return marker ? { ...volume, marker } : volume;
}
