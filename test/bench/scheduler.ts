/**
 * Measures how many tasks per second the leader's loop schedules, from storing them as pending until each has a node in the
 * store. This includes the scheduler, the allocator, encoding, decoding and applying each entry, and one watch. The workloads are
 * services of 100 tasks, services of one task, and few tasks on very many nodes. Two more metrics show how the time per task
 * grows: 100,000 tasks at once compared with waves of 1,000, and the last waves of a cluster compared with its first. Raft and
 * disks are excluded.
 */
import { realClock, realRandom } from '../../cli/runtime.ts';
import { allocate } from '../../manager/allocator/allocator.ts';
import { ReconcileLoop } from '../../manager/leader/reconcile-loop.ts';
import { type Change, encodeEntry } from '../../manager/model/change.ts';
import { createServiceChanges } from '../../manager/model/services/service-changes.ts';
import { schedulerReconciler } from '../../manager/scheduler/scheduler.ts';
import { Store } from '../../manager/store/store.ts';
import { asId, newId, type TaskId } from '../../proto/objects/ids.ts';
import type { Task } from '../../proto/objects/objects.ts';
import { silentLog } from '../../proto/runtime/runtime.ts';
import { makeCluster, makeNode, makeSpec } from '../manager/orchestrator/world/objects.ts';
import { type Bench, type BenchOptions, sized } from './bench-options.ts';
import { type Limit, type Metric, ownMetric } from './report.ts';

const defaultRuns = 5;
const changesAtATime = 2_000;
/** The numbers of nodes and tasks are divided by this value. */
const divisor = sized(1, 10);
const waveTasks = 1_000 / divisor;
const growthRuns = sized(3, 1);
/** The rates depend on the machine, and the best of five runs differ by up to a third. */
const asFast: Limit = { kind: 'ratio-of-best', atLeast: 0.6 };

export const scheduler: Bench = {
  name: 'scheduler',
  description: 'tasks scheduled per second, with store commit and watch; peer: an earlier release',
  missing: () => undefined,
  baseline: () => [],
  run: measure,
};

interface Shape {
  readonly nodes: number;
  readonly tasks: number;
  readonly tasksOfService: number;
}

const shapes = {
  services: { nodes: 1_000 / divisor, tasks: 10_000 / divisor, tasksOfService: 100 },
  single: { nodes: 1_000 / divisor, tasks: 10_000 / divisor, tasksOfService: 1 },
  manyNodes: { nodes: 100_000 / divisor, tasks: 1_000 / divisor, tasksOfService: 100 },
  atOnce: { nodes: 1_000 / divisor, tasks: 100_000 / divisor, tasksOfService: 100 },
} satisfies Record<string, Shape>;

async function measure({ runs, progress }: BenchOptions): Promise<Metric[]> {
  const times: Record<string, number[]> = {};
  const processor: Record<string, number[]> = {};
  await schedule({ ...shapes.services, tasks: 5_000 / divisor });
  for (const [name, shape] of Object.entries(shapes)) {
    const samples: ScheduleTime[] = [];
    for (let run = 0; run < (runs ?? defaultRuns); run += 1) samples.push(await schedule(shape));
    times[name] = samples.map(({ wallMs }) => wallMs);
    processor[name] = samples.map(({ processorMs }) => processorMs);
    const words = samples.map(
      ({ wallMs, processorMs }) => `${wallMs.toFixed(0)} (${processorMs.toFixed(0)})`,
    );
    progress(`${name}: ${words.join(' ')} ms (of processor time)`);
  }
  const growth: Growth[] = [];
  for (let run = 0; run < growthRuns; run += 1) growth.push(await growthIn(shapes.atOnce));
  progress(`waves: ${growth.map(({ eachUs }) => eachUs.toFixed(1)).join(' ')} µs a task (of processor time)`);
  const rate = (name: keyof typeof shapes) => times[name]!.map((ms) => (shapes[name].tasks / ms) * 1_000);
  const us = (name: keyof typeof shapes) => processor[name]!.map((ms) => (ms / shapes[name].tasks) * 1_000);
  return [
    { name: 'service-tasks', unit: '1/s', ours: rate('services'), peer: [], limit: asFast },
    { name: 'single-tasks', unit: '1/s', ours: rate('single'), peer: [], limit: asFast },
    ownMetric(
      'tasks-on-100000-nodes',
      's',
      times.manyNodes!.map((ms) => ms / 1_000),
      1,
    ),
    {
      name: 'service-task-processor-time',
      unit: 'µs',
      ours: us('services'),
      peer: [],
    },
    { name: 'single-task-processor-time', unit: 'µs', ours: us('single'), peer: [] },
    // Both measurements schedule the same 100,000 tasks, and include garbage collection.
    {
      name: 'growth-100000-at-once',
      unit: 'times the processor time of as many in waves of 1,000',
      ours: [Math.min(...us('atOnce')) / Math.min(...growth.map(({ eachUs }) => eachUs))],
      peer: [],
      limit: { kind: 'worst', atMost: 1.5 },
    },
    {
      name: 'growth-last-waves',
      unit: 'times the processor time a task of the first ten',
      ours: growth.map(({ lastOverFirst }) => lastOverFirst),
      peer: [],
      limit: { kind: 'percentile', percent: 50, atMost: 1.5 },
    },
  ];
}

interface ScheduleTime {
  readonly wallMs: number;
  /** CPU time of all threads of the process. On a busy machine it is more reliable than elapsed time. */
  readonly processorMs: number;
}

/** Schedules the tasks in a new cluster, and returns how long that took. */
async function schedule(shape: Shape): Promise<ScheduleTime> {
  const testBed = new TestBed(shape.nodes);
  const times = await testBed.schedule(workloadOf(shape));
  await testBed.end();
  return times;
}

interface Growth {
  /** Processor time per task, over all waves. */
  readonly eachUs: number;
  /** The median of the last ten waves divided by the median of the first ten. Medians ignore random garbage collection pauses. */
  readonly lastOverFirst: number;
}

/** Schedules the tasks of `shape` in waves, one after the other, in the same cluster. */
async function growthIn(shape: Shape): Promise<Growth> {
  const testBed = new TestBed(shape.nodes);
  const waves: number[] = [];
  for (let from = 0; from < shape.tasks; from += waveTasks) {
    waves.push((await testBed.schedule(workloadOf({ ...shape, tasks: waveTasks }, from))).processorMs);
  }
  await testBed.end();
  const median = (list: number[]) => list.sort((a, b) => a - b)[Math.floor(list.length / 2)]!;
  return {
    eachUs: (waves.reduce((sum, ms) => sum + ms, 0) / shape.tasks) * 1_000,
    lastOverFirst: median(waves.slice(-10)) / median(waves.slice(0, 10)),
  };
}

/** A cluster's store, and the leader's loop with only the scheduler. */
class TestBed {
  readonly #store = new Store();
  readonly #loop: ReconcileLoop;
  #index = 0;
  #scheduled = 0;
  #onScheduled = () => {};

  constructor(nodeCount: number) {
    const nodes = Array.from({ length: nodeCount }, (_, at) => makeNode(`node-${at}`));
    this.#applyInPieces([
      { op: 'create', kind: 'cluster', object: makeCluster() },
      ...nodes.map((object): Change => ({ op: 'create', kind: 'node', object })),
    ]);
    this.#store.onCommit((commit) => {
      if (commit.kind !== 'changed') return;
      for (const event of commit.events) {
        if (event.kind === 'task' && event.op === 'update' && event.object.Status.State === 'assigned')
          this.#scheduled += 1;
      }
      this.#onScheduled();
    });
    this.#loop = new ReconcileLoop({
      store: this.#store,
      propose: async (changes) => this.#apply(changes),
      clock: realClock,
      random: realRandom,
      log: silentLog,
      settle: async () => {},
      reconcilers: [schedulerReconciler()],
      finish: allocate,
    });
    this.#loop.start();
  }

  /** Stores the tasks, and waits until all of them have a node. */
  async schedule({ revisions, tasks }: Workload): Promise<ScheduleTime> {
    this.#applyInPieces(revisions);
    const wanted = this.#scheduled + tasks.length;
    const allScheduled = new Promise<void>((resolve) => {
      this.#onScheduled = () => this.#scheduled === wanted && resolve();
    });
    globalThis.gc?.();
    // All tasks are in one entry, so that the measurement starts after the last task is stored.
    this.#apply(tasks);
    const begin = performance.now();
    const usedBefore = process.cpuUsage();
    await allScheduled;
    const wallMs = performance.now() - begin;
    const { user, system } = process.cpuUsage(usedBefore);
    return { wallMs, processorMs: (user + system) / 1_000 };
  }

  end(): Promise<void> {
    return this.#loop.stop();
  }

  #apply(changes: readonly Change[]): number {
    this.#index += 1;
    const entry = encodeEntry({ now: Date.UTC(2026, 0, 1), changes });
    const result = this.#store.apply(this.#index, entry);
    if (!result.ok) throw new Error(result.message);
    return this.#index;
  }

  #applyInPieces(changes: readonly Change[]): void {
    for (let at = 0; at < changes.length; at += changesAtATime)
      this.#apply(changes.slice(at, at + changesAtATime));
  }
}

/** The revisions of services, and the tasks to schedule. */
interface Workload {
  readonly revisions: Change[];
  readonly tasks: Change[];
}

/** Builds the services and tasks for `shape`, with task numbers that start at `from`. */
function workloadOf(shape: Shape, from = 0): Workload {
  const revisions: Change[] = [];
  const tasks: Change[] = [];
  for (let first = from; first < from + shape.tasks; first += shape.tasksOfService) {
    const Mode = { Replicated: { Replicas: shape.tasksOfService } };
    const spec = { ...makeSpec({ Mode }), Name: `service-${first}` };
    const made = createServiceChanges(spec, 0, () => newId(realRandom));
    revisions.push(...made.changes);
    for (let slot = 1; slot <= shape.tasksOfService; slot += 1) {
      const object: Task = {
        ID: asId<TaskId>(`task-${first + slot}`),
        Version: { Index: 0 },
        CreatedAt: '',
        UpdatedAt: '',
        ServiceID: made.service.ID,
        RevisionID: made.service.Private.RevisionID,
        Slot: slot,
        Labels: {},
        Status: {
          Timestamp: '2026-01-01T00:00:00.000Z',
          State: 'pending',
          Message: 'pending task scheduling',
        },
        DesiredState: 'running',
        Private: {},
      };
      tasks.push({ op: 'create', kind: 'task', object });
    }
  }
  return { revisions, tasks };
}
