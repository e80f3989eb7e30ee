/**
 * Checks managers for leaks: stacks are deployed and removed thousands of times, while clients drop streams of logs, events and
 * commands. The cluster has its default settings. SHOAL_HEAP_SNAPSHOTS=DIRECTORY saves the heaps that are compared.
 */
import { join } from 'node:path';
import { realClock } from '../../../cli/runtime.ts';
import { waitFor } from '../../../deploy/demo/local-daemon.ts';
import { retryOnConflict } from '../../../proto/api/conflict-retry.ts';
import { type ClusterNode, stackLabel, type Task } from '../../../proto/objects/objects.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import { type Bench, type BenchOptions, sized } from '../bench-options.ts';
import { type Metric, ownMetric, repeated } from '../report.ts';
import { type MeasuredDaemon, withDaemons } from '../scale/measured-daemon.ts';
import { dropStream, moments, openFiles, type StreamKind, streamRequests } from './dropped-streams.ts';
import { Inspector, inspectorEnv } from './inspector.ts';

const deploys = sized(3_000, 24);
/** The number of warm-up deploys. They use every kind of stream on every manager, which opens all shared connections before the measurement. */
const warmUpDeploys = 18;
const clients = 12;
/** Each deploy opens and abandons one stream from each row of this table. */
const streamKinds: readonly (readonly StreamKind[])[] = [
  ['service logs', 'task logs'],
  ['events', 'overview'],
  ['exec output', 'hijacked exec', 'exec on a WebSocket'],
];
/** This timeout exceeds a minute, because an exec that was created but never started keeps its connection that long. */
const closeTimeoutMs = 90_000;

type Managers = readonly MeasuredDaemon[];

export const soak: Bench = {
  name: 'soak',
  description: `open files and heap of 3 managers over ${deploys} deploys and removals with dropped streams`,
  missing: () => undefined,
  run: ({ runs = 1, progress }) =>
    repeated(runs, () =>
      withDaemons({ managers: 3, workers: 0, env: inspectorEnv }, (managers) => measure(managers, progress)),
    ),
};

async function measure(managers: Managers, progress: BenchOptions['progress']): Promise<Metric[]> {
  const files = () => managers.map(({ process }) => openFiles(process.pid));
  await activateNodes(managers[0]!);
  await runDeploys(managers, 0, warmUpDeploys, progress);
  const filesAtStart = await steady(files);
  const startMs = performance.now();
  const half = async (name: string, first: number) => {
    await runDeploys(managers, first, deploys / 2, progress);
    const areClosed = async () => files().every((count, at) => count <= filesAtStart[at]!);
    // A timeout is ignored here, because files that stay open are reported as a broken limit below.
    await waitFor('files to be closed', closeTimeoutMs, areClosed).catch(() => {});
    const open = files();
    const memory = await Promise.all(managers.map((manager) => memoryOf(manager, name)));
    progress(`${name}: open files ${open.join(', ')} (at the start ${filesAtStart.join(', ')})`);
    progress(`${name}: heap ${memory.map(({ heap }) => heap.toFixed(2)).join(', ')} MB`);
    return { open, heap: memory.map(({ heap }) => heap), buffers: memory.map(({ buffers }) => buffers) };
  };
  const middle = await half('middle', warmUpDeploys);
  const end = await half('end', warmUpDeploys + deploys / 2);
  const leaked = end.open.map((count, at) => count - filesAtStart[at]!);
  const growth = end.heap.map((heap, at) => 100 * (heap / middle.heap[at]! - 1));
  return [
    ownMetric('open-files-at-start', 'files', filesAtStart),
    ownMetric('open-files-added', 'files', leaked, 0),
    ownMetric('heap-in-the-middle', 'MB', middle.heap),
    ownMetric('heap-at-end', 'MB', end.heap),
    ownMetric('heap-growth', '%', growth, 5),
    ownMetric('buffers-in-the-middle', 'MB', middle.buffers),
    ownMetric('buffers-at-end', 'MB', end.buffers),
    ownMetric('duration', 's', [(performance.now() - startMs) / 1000]),
  ];
}

/** Lets the managers run tasks too, so that the measurement includes their agents. */
async function activateNodes({ api }: MeasuredDaemon): Promise<void> {
  for (const { ID } of await api.get<ClusterNode[]>('/nodes')) {
    await retryOnConflict(async () => {
      const { Spec, Version } = await api.get<ClusterNode>(`/nodes/${ID}`);
      await api.post(
        `/nodes/${ID}/update`,
        { ...Spec, Availability: 'active' },
        { version: String(Version.Index) },
      );
    });
  }
}

/** Waits until the counts have been stable for a second, and returns them. */
async function steady(read: () => number[]): Promise<number[]> {
  const before = read();
  await delay(realClock, 1_000);
  return String(read()) === String(before) ? before : steady(read);
}

async function memoryOf({ process: daemon }: MeasuredDaemon, name: string) {
  const inspector = new Inspector(daemon.log);
  const memory = await inspector.memory();
  const directory = process.env.SHOAL_HEAP_SNAPSHOTS;
  if (directory) await inspector.saveHeap(join(directory, `${daemon.name}-${name}.heapsnapshot`));
  return memory;
}

/** Runs the deploys, and resolves when all of their tasks are gone. */
async function runDeploys(
  managers: Managers,
  first: number,
  count: number,
  progress: BenchOptions['progress'],
): Promise<void> {
  let next = first;
  const client = async (): Promise<void> => {
    while (next < first + count) {
      const done = next - warmUpDeploys;
      if (done > 0 && done % 250 === 0) progress(`${done} of ${deploys} deploys`);
      await deployAndRemove(managers, next++);
    }
  };
  await Promise.all(Array.from({ length: clients }, client));
  const areGone = async () => (await managers[0]!.api.get<Task[]>('/tasks')).length === 0;
  await waitFor('all tasks to be removed', 120_000, areGone);
}

/** Every stack has a new name, so that anything leaked per name or per id accumulates. */
async function deployAndRemove(managers: Managers, number: number): Promise<void> {
  const { api, process: daemon } = managers[number % managers.length]!;
  const stack = `soak${number}`;
  const service = `${stack}_web`;
  await api.put(`/stacks/${stack}`, stackRequest(stack));
  let tasks: Task[] = [];
  const filters = JSON.stringify({ service: [service] });
  await waitFor(`${service} to run`, 120_000, async () => {
    tasks = await api.get<Task[]>('/tasks', { filters });
    return tasks.length > 0 && tasks.every(({ Status }) => Status.State === 'running');
  });
  const turn = Math.floor(number / managers.length);
  const moment = moments[turn % moments.length]!;
  await Promise.all(
    streamKinds.map(async (kinds) => {
      const kind = kinds[Math.floor(turn / moments.length) % kinds.length]!;
      const request = await streamRequests[kind]({ api, service, task: tasks[0]!.ID });
      await dropStream(daemon.socket, request, moment);
    }),
  );
  await api.delete(`/stacks/${stack}`);
}

/** A service with two tasks, a network, a secret and a config. */
function stackRequest(stack: string) {
  const named = (name: string) => ({ Name: `${stack}_${name}`, Labels: { [stackLabel]: stack } });
  const File = (Name: string) => ({ Name, UID: '0', GID: '0', Mode: 0o444 });
  const ContainerSpec = {
    Image: `web:${stack}`,
    Secrets: [{ SecretName: `${stack}_key`, File: File('key') }],
    Configs: [{ ConfigName: `${stack}_settings`, File: File('/settings') }],
  };
  const TaskTemplate = { ContainerSpec, Networks: [{ Target: `${stack}_default` }] };
  const Compiled = {
    Services: [{ ...named('web'), Mode: { Replicated: { Replicas: 2 } }, TaskTemplate }],
    Networks: [named('default')],
    Secrets: [{ ...named('key'), Data: btoa(stack) }],
    Configs: [{ ...named('settings'), Data: btoa(stack) }],
  };
  return { Source: `# ${stack}\n`, Compiled };
}
