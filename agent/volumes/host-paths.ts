/** Tells the managers what this host has of a compose project: paths with data, and containers of `docker compose`. */
import { readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { EngineClient } from '../../proto/engine/engine-client.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import {
  type ComposeContainer,
  type HostPathsRequest,
  type HostReport,
  hostPathLabel,
  type PathState,
} from '../../proto/volumes/host-paths.ts';
import { pathState } from '../../proto/volumes/path-state.ts';
import { isAnonymousVolume } from '../engine/docker/docker-volumes.ts';
import type { VolumeContext } from './handler-types.ts';

const projectLabel = 'com.docker.compose.project';
const directoryLabel = `${projectLabel}.working_dir`;

interface ListedContainer {
  readonly Names?: readonly string[] | null;
  readonly State: string;
  readonly Labels: Readonly<Record<string, string>>;
  readonly Mounts?: readonly { Name?: string; Source?: string; Destination: string }[] | null;
}

export async function hostReport(
  { engine, volumes, clock }: VolumeContext,
  { Project, Paths, Volumes }: HostPathsRequest,
): Promise<HostReport> {
  const VolumePaths = (await volumes.list()).flatMap(({ name, labels: { [hostPathLabel]: path } }) =>
    path && Volumes.some((start) => name.startsWith(start)) ? [[name, path] as const] : [],
  );
  const api = new EngineClient({ clock, connectEngine: () => engine.connect() });
  // A simulated engine is part of this process, and Compose can't use it.
  const isSimulated = !engine.storage;
  const isVisible = isSimulated || (await seesHost(api));
  return {
    VolumePaths: Object.fromEntries(VolumePaths),
    Containers: isSimulated ? [] : await composeContainers(api, Project, isVisible),
    ...(isVisible
      ? await statesOf(Paths)
      : { Paths: {}, Problem: 'runs shoald where it can’t see the host’s files, such as in a container' }),
  };
}

async function statesOf(paths: readonly string[]): Promise<Pick<HostReport, 'Paths' | 'Problem'>> {
  const Paths: Record<string, PathState> = {};
  let Problem: string | undefined;
  // One at a time, so that a file server that hangs blocks only one thread.
  for (const path of paths) {
    try {
      Paths[path] = await pathState(path);
    } catch (error) {
      Problem = `can’t examine a path (${messageOf(error)})`;
    }
  }
  return Problem ? { Paths, Problem } : { Paths };
}

async function composeContainers(
  api: EngineClient,
  project: string,
  isVisible: boolean,
): Promise<ComposeContainer[]> {
  // Other containers inherit the project's label from an image that Compose has built.
  const label = [`${projectLabel}=${project}`, directoryLabel, 'com.docker.compose.oneoff=False'];
  const listed = await api.get<ListedContainer[]>('/containers/json', {
    all: true,
    filters: JSON.stringify({ label }),
  });
  const containers: ComposeContainer[] = [];
  for (const { Names, State, Labels, Mounts } of listed) {
    const AnonymousVolumes: string[] = [];
    for (const { Name = '', Source, Destination } of Mounts ?? []) {
      if (!isAnonymousVolume(Name)) continue;
      const state = isVisible && Source ? await pathState(Source).catch(() => undefined) : undefined;
      if (state?.Kind !== 'empty') AnonymousVolumes.push(Destination);
    }
    containers.push({
      Name: Names?.[0]?.slice(1) ?? '',
      Service: Labels['com.docker.compose.service'] ?? '',
      Directory: Labels[directoryLabel] ?? '',
      IsRunning: ['running', 'paused', 'restarting'].includes(State),
      AnonymousVolumes,
    });
  }
  return containers;
}

/** Whether a path means the same here as in a bind mount. Otherwise all data would seem to be missing. */
async function seesHost(api: EngineClient): Promise<boolean> {
  const { DockerRootDir } = await api.get<{ DockerRootDir?: string }>('/info');
  if (!DockerRootDir) return false;
  const exists = (...parts: string[]) => stat(join(DockerRootDir, ...parts)).then(Boolean, () => false);
  // A container may mount the engine's directory. The origin of its /etc/hostname gives it away.
  const mounts = await readFile('/proc/self/mountinfo', 'utf8').catch(() => '');
  const container = /\/containers\/([0-9a-f]{64})\/hostname \/etc\/hostname /.exec(mounts)?.[1];
  return (await exists('containers')) && !(container && (await exists('containers', container)));
}
