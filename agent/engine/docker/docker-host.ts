/** Lists the containers and mounts on a Docker Engine's host, and checks whether this process sees the same files as the engine. */
import { readFile, stat } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import type { EngineDirectories } from '../engine.ts';
import type { EngineHost, HostContainer } from '../engine-volumes.ts';
import { isAnonymousVolume } from './docker-volumes.ts';

interface ListedContainer {
  readonly Names?: readonly string[] | null;
  readonly State: string;
  readonly Labels: Readonly<Record<string, string>>;
  readonly Mounts?: readonly { Name?: string; Source?: string; Destination: string }[] | null;
}

export class DockerHost implements EngineHost {
  readonly #api: EngineClient;

  constructor(api: EngineClient) {
    this.#api = api;
  }

  async containers(label: readonly string[]): Promise<HostContainer[]> {
    const listed = await this.#api.get<ListedContainer[]>('/containers/json', {
      all: true,
      filters: JSON.stringify({ label }),
    });
    return listed.map(({ Names, State, Labels, Mounts }) => ({
      name: Names?.[0]?.slice(1) ?? '',
      labels: Labels,
      isRunning: ['running', 'paused', 'restarting'].includes(State),
      anonymousVolumes: (Mounts ?? [])
        .filter(({ Name = '' }) => isAnonymousVolume(Name))
        .map(({ Source, Destination }) => ({ directory: Source, target: Destination })),
    }));
  }

  async sharesFiles(): Promise<boolean> {
    const { DockerRootDir } = await this.#api.get<{ DockerRootDir?: string }>('/info');
    if (!DockerRootDir) return false;
    const exists = (...parts: string[]) => stat(join(DockerRootDir, ...parts)).then(Boolean, () => false);
    // Detect whether this process runs in one of the engine's containers. If it does, the mount source of /etc/hostname has the container's id.
    const mounts = await readFile('/proc/self/mountinfo', 'utf8').catch(() => '');
    const container = /\/containers\/([0-9a-f]{64})\/hostname \/etc\/hostname /.exec(mounts)?.[1];
    return (await exists('containers')) && !(container && (await exists('containers', container)));
  }
}

export interface StorageInfo {
  readonly DockerRootDir?: string;
  readonly DriverStatus?: readonly (readonly string[])[] | null;
  /** Engines report this field since version 27. */
  readonly Containerd?: { readonly Address?: string } | null;
}

const readText = (path: string) => readFile(path, 'utf8').catch(() => undefined);

/** Finds the directories in which a Docker Engine stores data. With the containerd image store, images are in containerd's root directory. */
export async function findEngineDirectories(
  info: StorageInfo,
  read = readText,
): Promise<EngineDirectories | undefined> {
  const { DockerRootDir: root, DriverStatus, Containerd } = info;
  if (!root) return undefined;
  if (!DriverStatus?.some(([, value]) => value?.startsWith('io.containerd.snapshotter.')))
    return { root, images: root };
  // The API does not report containerd's root. An engine that starts its own containerd writes the config beside the socket.
  const socket = Containerd?.Address || '/run/docker/containerd/containerd.sock';
  const settings =
    (await read(join(dirname(socket), 'containerd.toml'))) ??
    (await read('/etc/containerd/config.toml')) ??
    '';
  // Read only the top-level TOML keys, because plugin sections have keys with the same names.
  const [topLevel = ''] = settings.split(/^\s*\[/m);
  return { root, images: /^\s*root\s*=\s*(["'])(.+?)\1/m.exec(topLevel)?.[2] ?? '/var/lib/containerd' };
}
