/**
 * Measures snapshots of a manager with 1,000,000 objects, half configs and half tasks with addresses. It reports the seconds to restore a snapshot, as
 * at a restart or on a follower, and the longest event loop stalls while a snapshot is restored or taken. Stalls are measured as processor time and as
 * elapsed time, which includes other processes on a busy machine. Encryption, disk and network are not included.
 */
import { realClock } from '../../../cli/runtime.ts';
import { BufferAssembler } from '../../../manager/event-loop/time-slicing.ts';
import type { AnyObject } from '../../../manager/model/tables.ts';
import { restoreInSlices } from '../../../manager/raft/snapshot/snapshot.ts';
import { pageObjects } from '../../../manager/store/object-table.ts';
import { SnapshotChunks } from '../../../manager/store/snapshot-format.ts';
import { Store } from '../../../manager/store/store.ts';
import { type Bench, type BenchOptions, sized } from '../bench-options.ts';
import type { Metric } from '../report.ts';
import { type LoopMeasurement, StallMonitor } from '../stalls.ts';
import { configOf, taskOf } from './many-objects.ts';

const objects = Number(process.env.SHOAL_BENCH_OBJECTS ?? sized(1_000_000, 2_000));
const defaultRuns = 1;

export const recovery: Bench = {
  name: 'recovery',
  description: `a snapshot of ${objects} objects restored and made (SHOAL_BENCH_OBJECTS: how many); peer: an earlier release`,
  missing: () => undefined,
  baseline: () => [],
  run: measure,
};

async function measure({ runs, progress }: BenchOptions): Promise<Metric[]> {
  const snapshot = await snapshotOf();
  progress(`${objects} objects, ${Math.round(snapshot.length / 2 ** 20)} MB`);
  const [restored, made]: [LoopMeasurement[], LoopMeasurement[]] = [[], []];
  for (let run = 1; run <= (runs ?? defaultRuns); run += 1) {
    const store = new Store();
    restored.push(await watched(() => restoreInSlices(realClock, store, 1, snapshot)));
    made.push(
      await watched(() => new BufferAssembler(realClock, store.snapshotPieces(), snapshot.length).whole()),
    );
    progress(`run ${run}: ${JSON.stringify([restored.at(-1), made.at(-1)])}`);
  }
  const ours = (name: string, unit: string, values: number[], atMost?: number): Metric => ({
    name,
    unit,
    ours: values,
    peer: [],
    ...(atMost !== undefined && { limit: { kind: 'worst', atMost } }),
  });
  const stalls = (name: string, all: readonly LoopMeasurement[]): Metric[] => [
    ours(
      `longest-stall-${name}`,
      'ms',
      all.map(({ stallMs }) => stallMs),
      50,
    ),
    ours(
      `longest-turn-${name}-processor-time`,
      'ms',
      all.map(({ turnProcessorMs }) => turnProcessorMs),
    ),
  ];
  return [
    { ...ours('state-taken-in', 's', seconds(restored, 'ms')), limit: { kind: 'ratio', atMost: 1.5 } },
    ours('state-taken-in-processor-time', 's', seconds(restored, 'processorMs')),
    ours('state-made', 's', seconds(made, 'ms')),
    ours('state-made-processor-time', 's', seconds(made, 'processorMs')),
    ...stalls('taking-in', restored),
    ...stalls('making', made),
  ];
}

function seconds(all: readonly LoopMeasurement[], field: 'ms' | 'processorMs'): number[] {
  return all.map((watched) => watched[field] / 1000);
}

async function watched(work: () => Promise<unknown>): Promise<LoopMeasurement> {
  const watch = new StallMonitor();
  await work();
  return watch.end();
}

function snapshotOf(): Promise<Uint8Array> {
  const run = (count: number, make: (at: number) => AnyObject) =>
    Array.from({ length: Math.ceil(count / pageObjects) }, (_, page) => {
      const size = Math.min(pageObjects, count - page * pageObjects);
      const values = () => Array.from({ length: size }, (_, at) => make(page * pageObjects + at));
      return { size, encoded: undefined, values, keepEncoded: () => {} };
    });
  const half = Math.floor(objects / 2);
  const ofKind: Partial<Record<string, ReturnType<typeof run>>> = {
    task: run(half, taskOf),
    config: run(objects - half, configOf),
  };
  const listed = (kind: string) => ofKind[kind] ?? [];
  const claims = { lastVxlanId: 0, last: [], resting: [] };
  return new BufferAssembler(realClock, new SnapshotChunks(1, 1, listed, [], claims)).whole();
}
