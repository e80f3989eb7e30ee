/** Manages the named volumes of a Docker Engine through its API, and through their directories when this process can see them. */

import { statfs } from 'node:fs/promises';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import type { Labels } from '../../../proto/objects/objects.ts';
import type { VolumeMarker } from '../../../proto/objects/volume.ts';
import {
  boundPathOf,
  isLocalDriver,
  isLocalVolume,
  mountsLocalDevice,
} from '../../../proto/options/volume-mounts.ts';
import { ignoring, isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { delay, within } from '../../../proto/runtime/runtime.ts';
import type { VolumeSize } from '../../../proto/volumes/requests.ts';
import { hashOfOptions } from '../../../proto/volumes/volume-options.ts';
import type { ContainerMount, EngineVolume, EngineVolumes, VolumeContainer } from '../engine-volumes.ts';
import type { InspectAnswer } from './container-state.ts';
import { linkData, linkedDirectory, removeLinked } from './linked-data.ts';
import { isDataDirectory, measureDirectory, readMarker, writeMarker } from './volume-directory.ts';

/**
 * Connecting a stopped container to this nonexistent network makes the engine refuse to start the container. The engine's error shows only the network's
 * name, so the name states the reason.
 */
const missingNetwork = 'shoal-task-has-ended-and-must-not-write-to-its-volumes-again';

const removalWaitsMs = [25, 50, 100, 200, 400, 800, 1_600, 1_600];
/** An inspection waits for the container's lock, which a hung containerd can hold for good. The list needs no lock. */
const inspectionLimitMs = 1_000;

interface ListedVolume {
  Name: string;
  Driver: string;
  Mountpoint?: string;
  Labels?: Record<string, string> | null;
  Options?: Record<string, string> | null;
}

interface ListedContainer {
  Id: string;
  Names?: string[] | null;
  State: string;
  Labels?: Record<string, string> | null;
  Mounts?: { Name?: string; Source?: string; RW?: boolean }[] | null;
  NetworkSettings?: { Networks?: Record<string, unknown> | null } | null;
}

const phaseOfState: Readonly<Record<string, VolumeContainer['phase']>> = {
  created: 'created',
  configured: 'created',
  initialized: 'created',
  exited: 'ended',
  stopped: 'ended',
  dead: 'ended',
};

/** Recognizes an anonymous volume by the form of its name, because engines before 23.0 don't label anonymous volumes. */
export function isAnonymousVolume(name: string): boolean {
  return /^[0-9a-f]{64}$/.test(name);
}

export class DockerVolumes implements EngineVolumes {
  readonly #api: EngineClient;
  readonly #isOnThisHost: boolean;
  #root: string | undefined;

  /** `isOnThisHost` says whether this process may be able to access the paths that the engine reports. */
  constructor(api: EngineClient, isOnThisHost: boolean) {
    this.#api = api;
    this.#isOnThisHost = isOnThisHost;
  }

  async list(): Promise<EngineVolume[]> {
    const { Volumes } = await this.#api.get<{ Volumes?: ListedVolume[] | null }>('/volumes');
    const volumes: EngineVolume[] = [];
    // Volumes are read one at a time, so that thousands of them don't block the process's other file operations.
    for (const listed of Volumes ?? []) {
      if (!isAnonymousVolume(listed.Name)) volumes.push(await this.#withMarker(listed));
    }
    return volumes;
  }

  async inspect(name: string): Promise<EngineVolume | undefined> {
    const listed = await this.#listed(name);
    return listed && this.#withMarker(listed);
  }

  #listed(name: string): Promise<ListedVolume | undefined> {
    return this.#api.get<ListedVolume>(volumePath(name)).catch(ignoring('not-found'));
  }

  async protect(name: string): Promise<void> {
    const { Driver, Options, Mountpoint } = (await this.#listed(name)) ?? {};
    const isPrunable = Driver === 'local' && Object.keys(Options ?? {}).length === 0;
    if (isPrunable && Mountpoint && this.#isOnThisHost) await linkData(Mountpoint, this.#api.clock);
  }

  async create(Name: string, Labels: Labels, DriverOpts?: Labels): Promise<EngineVolume> {
    return this.#withMarker(
      await this.#api.post<ListedVolume>('/volumes/create', { Name, Labels, DriverOpts }),
    );
  }

  async remove(name: string): Promise<void> {
    const mountPoint = this.#isOnThisHost ? (await this.#listed(name))?.Mountpoint : undefined;
    const remove = () => this.#remove(name);
    if (mountPoint && (await linkedDirectory(mountPoint)))
      await removeLinked(mountPoint, this.#api.clock, remove);
    else await remove();
  }

  async #remove(name: string): Promise<void> {
    await this.#api.delete(volumePath(name)).catch((cause: unknown) => {
      if (!messageOf(cause).includes('volume has active mounts')) throw cause;
      throw new ShoalError(
        'failed-precondition',
        `Docker can't remove volume ${name}, because it still counts a mount from before a crash: run "systemctl restart docker" on that node`,
        { cause },
      );
    });
  }

  async containersUsing(
    name: string,
    showsData?: (mount: ContainerMount) => boolean,
  ): Promise<VolumeContainer[]> {
    const filters = JSON.stringify(showsData ? {} : { volume: [name] });
    const mountsOf = ({ Mounts }: ListedContainer) =>
      (Mounts ?? [])
        .map(({ Name, Source, RW }) => ({ name: Name, source: Source, isWritable: RW !== false }))
        .filter(showsData ?? ((mount) => mount.name === name));
    const list = async () => {
      const all = await this.#api.get<ListedContainer[]>('/containers/json', { all: true, filters });
      return showsData ? all.filter((container) => mountsOf(container).length > 0) : all;
    };
    let listed = await list();
    // Wait until containers that are being removed are gone. After a task exits, its container is often removed just as its volume is moved or removed.
    for (const waitMs of removalWaitsMs) {
      if (!listed.some(({ State }) => State === 'removing')) break;
      await delay(this.#api.clock, waitMs);
      listed = await list();
    }
    const phases = await Promise.all(listed.map((container) => this.#phaseOf(container)));
    return listed.map(({ Id, Names, State, Labels, NetworkSettings }, at) => ({
      id: Id,
      name: Names?.[0]?.slice(1) ?? Id,
      labels: Labels ?? {},
      phase: phases[at]!,
      isBeingRemoved: State === 'removing',
      isWriter: mountsOf(listed[at]!).some(({ isWritable }) => isWritable),
      isStartPrevented: missingNetwork in (NetworkSettings?.Networks ?? {}),
    }));
  }

  /** The engine's list keeps a container's former state if the new state could not be saved on a full disk, even after there is space again. */
  async #phaseOf({ Id, State }: ListedContainer): Promise<VolumeContainer['phase']> {
    // A container that is being force-removed may still be running.
    if (State === 'removing') return 'running';
    if (phaseOfState[State] === 'ended') return 'ended';
    const inspection = this.#api.get<InspectAnswer>(`/containers/${Id}/json`).catch(() => undefined);
    const inspected = await within(this.#api.clock, inspectionLimitMs, inspection);
    const state = inspected?.State.Status ?? State;
    return phaseOfState[state === 'removing' ? State : state] ?? 'running';
  }

  async writeMarker(name: string, marker: VolumeMarker | undefined): Promise<boolean> {
    const listed = await this.#listed(name);
    if (!listed?.Mountpoint || (await this.#withMarker(listed)).directory === undefined) return false;
    return writeMarker(listed.Mountpoint, marker);
  }

  async measure(name: string, signal?: AbortSignal): Promise<VolumeSize | undefined> {
    const directory = (await this.inspect(name))?.directory;
    return directory === undefined ? undefined : measureDirectory(directory, signal);
  }

  /** Asks the engine only once, because it may hang on a full disk. */
  async freeBytes(): Promise<number | undefined> {
    if (!this.#isOnThisHost) return undefined;
    this.#root ??= (await this.#api.get<{ DockerRootDir?: string }>('/info')).DockerRootDir ?? '';
    const disk = await statfs(this.#root).catch(() => undefined);
    return disk && disk.bavail * disk.bsize;
  }

  async preventStart(containerId: string): Promise<boolean> {
    try {
      await this.#api.post(`/networks/${missingNetwork}/connect`, { Container: containerId });
      return true;
    } catch (error) {
      if (isShoalError(error, 'unavailable')) throw error;
      return false;
    }
  }

  async #withMarker({ Name, Driver, Mountpoint = '', Labels, Options }: ListedVolume): Promise<EngineVolume> {
    const isExternal = !isLocalVolume(Driver, Options ?? {});
    const optionsHash = isLocalDriver(Driver) ? hashOfOptions(Driver, Options ?? {}) : undefined;
    const boundPath = boundPathOf(Driver, Options ?? {});
    const isOnNode = mountsLocalDevice(Driver, Options ?? {});
    const volume = {
      name: Name,
      labels: Labels ?? {},
      isExternal,
      ...(optionsHash && { optionsHash }),
      ...(boundPath && { boundPath }),
      ...(isOnNode && { isOnNode }),
    };
    if (Options?.o === 'bind') return { ...volume, mountPoint: Mountpoint };
    if (isExternal || !this.#isOnThisHost || !(await isDataDirectory(Mountpoint))) return volume;
    const marker = await readMarker(Mountpoint);
    const directory = (await linkedDirectory(Mountpoint)) ?? Mountpoint;
    return { ...volume, directory, ...(marker && { marker }) };
  }
}

function volumePath(name: string): string {
  return `/volumes/${encodeURIComponent(name)}`;
}
