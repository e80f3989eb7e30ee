/** What a Docker Engine shows of its host: containers with their mounts, and whether this process sees the same files. */
import { readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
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
    // A container may mount the engine's directory. The origin of its /etc/hostname gives it away.
    const mounts = await readFile('/proc/self/mountinfo', 'utf8').catch(() => '');
    const container = /\/containers\/([0-9a-f]{64})\/hostname \/etc\/hostname /.exec(mounts)?.[1];
    return (await exists('containers')) && !(container && (await exists('containers', container)));
  }
}
