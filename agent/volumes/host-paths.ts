/** Tells the managers what this host has of a compose project: paths with data, and what `docker compose` has created. */
import { messageOf } from '../../proto/runtime/errors.ts';
import {
  type ComposeContainer,
  type HostPathsRequest,
  type HostReport,
  hostPathLabel,
  originLabel,
  type PathState,
} from '../../proto/volumes/host-paths.ts';
import { pathState } from '../../proto/volumes/path-state.ts';
import type { EngineHost } from '../engine/engine-volumes.ts';
import type { VolumeContext } from './handler-types.ts';

const projectLabel = 'com.docker.compose.project';
const directoryLabel = `${projectLabel}.working_dir`;

export async function hostReport(
  { engine, volumes }: VolumeContext,
  { Project, Paths, Volumes }: HostPathsRequest,
): Promise<HostReport> {
  const all = await volumes.list();
  const asked = all.filter(({ name }) => Volumes.some((start) => name.startsWith(start)));
  const VolumePaths = asked.flatMap(({ name, labels: { [hostPathLabel]: path } }) =>
    path ? [[name, path] as const] : [],
  );
  const origins = asked.map(({ name, labels }) => [
    name,
    { Directory: labels[originLabel], Project: labels[projectLabel] },
  ]);
  // Images have the label too, but wherever they were built or pulled.
  const Leftovers = [
    ...all.filter(({ labels }) => labels[projectLabel] === Project).map(({ name }) => `volume ${name}`),
    ...(await engine.listNetworks({ [projectLabel]: Project })).map(({ name }) => `network ${name}`),
  ];
  // A simulated engine is part of this process, and Compose can't use it.
  const { host } = engine;
  const isVisible = !host || (await host.sharesFiles());
  return {
    VolumePaths: Object.fromEntries(VolumePaths),
    VolumeOrigins: Object.fromEntries(origins),
    Containers: host ? await composeContainers(host, Project, isVisible) : [],
    Leftovers,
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
  host: EngineHost,
  project: string,
  isVisible: boolean,
): Promise<ComposeContainer[]> {
  // Other containers inherit the project's label from an image that Compose has built.
  const listed = await host.containers([
    `${projectLabel}=${project}`,
    directoryLabel,
    'com.docker.compose.oneoff=False',
  ]);
  const containers: ComposeContainer[] = [];
  for (const { name, labels, isRunning, anonymousVolumes } of listed) {
    const AnonymousVolumes: string[] = [];
    for (const { directory, target } of anonymousVolumes) {
      const state = isVisible && directory ? await pathState(directory).catch(() => undefined) : undefined;
      if (state?.Kind !== 'empty') AnonymousVolumes.push(target);
    }
    containers.push({
      Name: name,
      Service: labels['com.docker.compose.service'] ?? '',
      Directory: labels[directoryLabel] ?? '',
      IsRunning: isRunning,
      AnonymousVolumes,
    });
  }
  return containers;
}
