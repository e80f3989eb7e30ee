/** Adds up the results of many runs, to show how much a campaign has covered. */
import type { RunReport } from './run.ts';

export interface Tally {
  seeds: number;
  virtualMs: number;
  entries: number;
  done: number;
  unknown: number;
  /** How often each kind of fault happened. */
  readonly faults: Record<string, number>;
  /** How many tasks of the simulation's own services were placed, and the longest wait for a node. */
  readonly placed?: { placed: number; longestMs: number };
  /** Event counts for jobs, schedules and scaling, in runs that test those features. */
  readonly kinds?: Record<string, number>;
  /** How often each case occurred, in runs with volumes. */
  readonly volumes?: Record<string, number>;
  /** How many runs checked the problem list while a service lacked replicas, and how many checked it while the cluster was healthy. */
  readonly listed?: { lacking: number; healthy: number };
  readonly violations: { readonly seed: number; readonly outcome: string }[];
}

export function emptyTally(): Tally {
  return {
    seeds: 0,
    virtualMs: 0,
    entries: 0,
    done: 0,
    unknown: 0,
    faults: {},
    placed: { placed: 0, longestMs: 0 },
    kinds: {},
    volumes: {},
    listed: { lacking: 0, healthy: 0 },
    violations: [],
  };
}

/** Adds one run. `outcome` is kept when an invariant was violated. */
export function addSeed(tally: Tally, report: RunReport, outcome: string): void {
  tally.seeds += 1;
  tally.virtualMs += report.virtualMs;
  tally.entries += report.entries;
  tally.done += report.done;
  tally.unknown += report.unknown;
  for (const [kind, times] of Object.entries(report.faults)) {
    tally.faults[kind] = (tally.faults[kind] ?? 0) + times;
  }
  for (const [kind, times] of Object.entries(report.kinds ?? {})) {
    if (tally.kinds) tally.kinds[kind] = (tally.kinds[kind] ?? 0) + times;
  }
  for (const [what, times] of Object.entries(report.volumes ?? {})) {
    if (tally.volumes) tally.volumes[what] = (tally.volumes[what] ?? 0) + times;
  }
  for (const what of ['lacking', 'healthy'] as const)
    if (tally.listed && report.listed[what] > 0) tally.listed[what] += 1;
  if (tally.placed) {
    tally.placed.placed += report.placed.placed;
    tally.placed.longestMs = Math.max(tally.placed.longestMs, report.placed.longestMs);
  }
  if (report.violation !== undefined) tally.violations.push({ seed: report.seed, outcome });
}

function byFrequency(counts: Readonly<Record<string, number>>): string {
  return Object.entries(counts)
    .sort((left, right) => right[1] - left[1])
    .map(([what, times]) => `${what} ${times}`)
    .join(', ');
}

/** The totals as a few lines of text. */
export function formatTally(tally: Tally): string {
  const { virtualMs, entries, done, unknown, faults, placed, kinds: seen = {}, volumes = {} } = tally;
  return [
    `${(virtualMs / 3_600_000).toFixed(1)} virtual hours, ${entries} entries, ${done} requests done, ${unknown} left open`,
    `faults: ${byFrequency(faults)}`,
    ...(volumes.runs ? [`volumes: ${byFrequency(volumes)}`] : []),
    ...(placed
      ? [`${placed.placed} tasks placed to see that, each within ${(placed.longestMs / 1000).toFixed(1)} s`]
      : []),
    ...(tally.listed ? [`runs that checked the list of problems: ${byFrequency(tally.listed)}`] : []),
    ...Object.entries(seen).map(([what, times]) => `${what}: ${times}`),
  ].join('\n');
}
