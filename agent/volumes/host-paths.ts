/** Reports to the managers what a Compose project has left on this host: paths with data, and objects that `docker compose` created. */
import pLimit from 'p-limit';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { runProgram } from '../../proto/runtime/run-program.ts';
import { type Clock, withTimeout } from '../../proto/runtime/runtime.ts';
import {
  type ComposeContainer,
  type HostPathsRequest,
  type HostReport,
  hostPathLabel,
  originLabel,
  type PathState,
} from '../../proto/volumes/host-paths.ts';
import { identityOfFile, pathState, placeholders } from '../../proto/volumes/path-state.ts';
import type { EngineHost } from '../engine/engine-volumes.ts';
import type { VolumeContext } from './handler-types.ts';
import { isNetworkType } from './mount-table.ts';

const projectLabel = 'com.docker.compose.project';
const directoryLabel = `${projectLabel}.working_dir`;
/** This timeout is shorter than the 10 s that the manager waits for the whole report. */
const pathsTimeoutMs = 7_000;

export async function hostReport(
  { engine, volumes, clock }: VolumeContext,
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
  // Images are not counted, because they carry the project's label on every host where they were built or pulled.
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
      ? await examinePaths(Paths, clock)
      : { Paths: {}, Problem: 'runs shoald where it can’t see the host’s files, such as in a container' }),
  };
}

export async function examinePaths(
  paths: readonly string[],
  clock: Clock,
): Promise<Pick<HostReport, 'Paths' | 'Problem'>> {
  const Paths: Record<string, PathState> = {};
  let Problem: string | undefined;
  const limit = pLimit(8);
  await withTimeout({ clock }, pathsTimeoutMs, 'its file system does not answer', (signal) =>
    Promise.all(
      paths.map(async (path) => {
        try {
          Paths[path] = await limit(() => stateByFind(path, clock, signal));
        } catch (error) {
          Problem ??= `can’t examine a path (${path}: ${messageOf(error)})`;
        }
      }),
    ),
  );
  return Problem ? { Paths, Problem } : { Paths };
}

/** Like `pathState`, but runs in a child process. In this process, a hung file share would block the threads that also write the Raft log. */
async function stateByFind(path: string, clock: Clock, signal: AbortSignal): Promise<PathState> {
  // Require an absolute path, because find could interpret any other argument as an expression.
  if (!path.startsWith('/')) throw new ShoalError('invalid-argument', 'it is not absolute');
  const find = async (...expression: string[]): Promise<string> => {
    const command = ['find', '-H', path, ...expression];
    const { status, stdout, stderr } = await runProgram(command, { clock, signal }, 'findutils');
    if (status === 0 || /(No such file or|Not a) directory$/.test(stderr)) return stdout;
    throw new ShoalError('failed-precondition', stderr.split(': ').at(-1) ?? '');
  };
  const [type, file = '', system = ''] = (await find('-maxdepth', '0', '-printf', '%y %D:%i %F')).split(' ');
  // Only a dangling symlink is reported with the type `l`.
  if (!type || type === 'l') return { Kind: 'missing' };
  const facts = { ...(await identityOfFile(file)), ...(isNetworkType(system) && { IsShared: true }) };
  if (type !== 'd') return { Kind: 'file', ...facts };
  const others = [...placeholders].flatMap((name) => ['!', '-name', name]);
  const entry = await find('-mindepth', '1', '-maxdepth', '1', ...others, '-print', '-quit');
  return { Kind: entry ? 'directory' : 'empty', ...facts };
}

async function composeContainers(
  host: EngineHost,
  project: string,
  isVisible: boolean,
): Promise<ComposeContainer[]> {
  // The project's label alone is not enough, because any container inherits it from an image that Compose built.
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
