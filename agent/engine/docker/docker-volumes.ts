/** The named volumes of a Docker Engine: its API, and their directories where this process sees them. */

import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import type { Labels } from '../../../proto/objects/objects.ts';
import type { VolumeMarker } from '../../../proto/objects/volume.ts';
import { isLocalVolume } from '../../../proto/options/volume-mounts.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import type { VolumeSize } from '../../../proto/volumes/requests.ts';
import type { ContainerMount, EngineVolume, EngineVolumes, VolumeContainer } from '../engine-volumes.ts';
import { isDataDirectory, measureDirectory, readMarker, writeMarker } from './volume-directory.ts';

/**
 * Engines connect a stopped container to a network that doesn't exist, and then refuse to start it. The name is all
 * that their error shows.
 */
const missingNetwork = 'shoal-task-has-ended-and-must-not-write-to-its-volumes-again';

const removalWaitsMs = [25, 50, 100, 200, 400, 800, 1_600, 1_600];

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

/** Engines before 23.0 have no label for anonymous volumes, but all give them such names. */
export function isAnonymousVolume(name: string): boolean {
  return /^[0-9a-f]{64}$/.test(name);
}

export class DockerVolumes implements EngineVolumes {
  readonly #api: EngineClient;
  readonly #isOnThisHost: boolean;

  /** `isOnThisHost`: whether the engine's paths may be those of this process. */
  constructor(api: EngineClient, isOnThisHost: boolean) {
    this.#api = api;
    this.#isOnThisHost = isOnThisHost;
  }

  async list(): Promise<EngineVolume[]> {
    const { Volumes } = await this.#api.get<{ Volumes?: ListedVolume[] | null }>('/volumes');
    const volumes: EngineVolume[] = [];
    // One at a time, so that thousands of them don't hold up the process's other file operations.
    for (const listed of Volumes ?? []) {
      if (!isAnonymousVolume(listed.Name)) volumes.push(await this.#withMarker(listed));
    }
    return volumes;
  }

  async inspect(name: string): Promise<EngineVolume | undefined> {
    try {
      return await this.#withMarker(await this.#api.get<ListedVolume>(volumePath(name)));
    } catch (error) {
      if (isShoalError(error, 'not-found')) return undefined;
      throw error;
    }
  }

  async create(Name: string, Labels: Labels, DriverOpts?: Labels): Promise<EngineVolume> {
    return this.#withMarker(
      await this.#api.post<ListedVolume>('/volumes/create', { Name, Labels, DriverOpts }),
    );
  }

  async remove(name: string): Promise<void> {
    await this.#api.delete(volumePath(name));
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
    // A task's container is removed right after it has ended, which is when moves and removals of volumes go on.
    for (const waitMs of removalWaitsMs) {
      if (!listed.some(({ State }) => State === 'removing')) break;
      await delay(this.#api.clock, waitMs);
      listed = await list();
    }
    return listed.map(({ Id, Names, State, Labels, NetworkSettings }, at) => ({
      id: Id,
      name: Names?.[0]?.slice(1) ?? Id,
      labels: Labels ?? {},
      // A container that is being removed by force may still run.
      phase: phaseOfState[State] ?? 'running',
      isBeingRemoved: State === 'removing',
      isWriter: mountsOf(listed[at]!).some(({ isWritable }) => isWritable),
      isStartPrevented: missingNetwork in (NetworkSettings?.Networks ?? {}),
    }));
  }

  async writeMarker(name: string, marker: VolumeMarker | undefined): Promise<boolean> {
    const directory = (await this.inspect(name))?.directory;
    return directory !== undefined && writeMarker(directory, marker);
  }

  async measure(name: string, signal?: AbortSignal): Promise<VolumeSize | undefined> {
    const directory = (await this.inspect(name))?.directory;
    return directory === undefined ? undefined : measureDirectory(directory, signal);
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
    const volume = { name: Name, labels: Labels ?? {}, isExternal };
    if (isExternal || !this.#isOnThisHost || !(await isDataDirectory(Mountpoint))) return volume;
    const marker = await readMarker(Mountpoint);
    return { ...volume, directory: Mountpoint, ...(marker && { marker }) };
  }
}

function volumePath(name: string): string {
  return `/volumes/${encodeURIComponent(name)}`;
}
