/** What the daemons of a small cluster without tasks use of processor and memory. */
import { realClock } from '../../../cli/runtime.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import { type Bench, type BenchOptions, sized } from '../bench-options.ts';
import { type Maximum, type Metric, ownMetric, repeated } from '../report.ts';
import { type MeasuredDaemon, percentOfCore, withDaemons } from './measured-daemon.ts';

const counts = sized({ managers: 3, workers: 5 }, { managers: 2, workers: 1 });
/** V8 returns the memory that the start needed only after some time at rest. */
const settleMs = sized(30_000, 0);
const measureMs = sized(30_000, 500);

export const idle: Bench = {
  name: 'idle',
  description: `processor time and memory of ${counts.managers} managers and ${counts.workers} workers at rest`,
  missing: () => undefined,
  run: ({ runs = 1, progress }) =>
    repeated(runs, () => withDaemons(counts, (daemons) => measure(daemons, progress))),
};

async function measure(
  daemons: readonly MeasuredDaemon[],
  progress: BenchOptions['progress'],
): Promise<Metric[]> {
  progress(`all nodes have joined; the result follows in ${(settleMs + measureMs) / 1000} s`);
  await delay(realClock, settleMs);
  const percents = await percentOfCore(daemons, measureMs);
  const usages = daemons.map((daemon, at) => ({ percent: percents[at]!, ...daemon.memory() }));
  const metricsOf = (
    role: string,
    some: typeof usages,
    maximum?: { percent: Maximum; megabytes: Maximum },
  ) => {
    const samples = (field: keyof (typeof usages)[number]) => some.map((usage) => usage[field]);
    return [
      ownMetric(`${role}-processor`, '% of a core', samples('percent'), maximum?.percent),
      ownMetric(`${role}-memory`, 'MB', samples('resident'), maximum?.megabytes),
      ownMetric(`${role}-anonymous-memory`, 'MB', samples('anonymous')),
    ];
  };
  return [
    ...metricsOf('leader', usages.slice(0, 1), {
      percent: { limit: 1.6, target: 0.8 },
      megabytes: { limit: 120, target: 80 },
    }),
    ...metricsOf('follower', usages.slice(1, counts.managers)),
    ...metricsOf('worker', usages.slice(counts.managers), {
      percent: { limit: 0.2, target: 0.1 },
      megabytes: { limit: 115, target: 60 },
    }),
  ];
}
