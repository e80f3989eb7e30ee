/** The result of a bench: samples of Shoal and of a peer, compared with limits and targets. No I/O. */

import { assertNever } from '../../proto/runtime/errors.ts';

export interface Metric {
  /** The metric's name, such as `all-running`. */
  readonly name: string;
  /** The unit of the samples, such as `s`, `ms` or `1/s`. */
  readonly unit: string;
  readonly ours: readonly number[];
  /** The peer's samples; empty when no peer was measured. */
  readonly peer: readonly number[];
  /** A bound that guards against regressions. Shoal meets it, and the bench fails when it is broken. */
  readonly limit?: Limit;
  /** A figure that Shoal should reach but doesn't reach yet. It is reported and never fails the bench. */
  readonly target?: Limit;
}

export type Limit =
  /** No sample of Shoal may exceed `atMost`, in the metric's unit. */
  | { readonly kind: 'worst'; readonly atMost: number }
  /** This percentile of Shoal's samples may not exceed `atMost`. */
  | { readonly kind: 'percentile'; readonly percent: number; readonly atMost: number }
  /** Shoal's median divided by the peer's may not exceed `atMost`. */
  | { readonly kind: 'ratio'; readonly atMost: number }
  /** Shoal's median divided by the peer's must reach `atLeast`. This is for metrics where more is better. */
  | { readonly kind: 'ratio-least'; readonly atLeast: number }
  /** The same for the highest samples, where garbage collection slows down some runs at random. */
  | { readonly kind: 'ratio-of-best'; readonly atLeast: number };

export interface Summary {
  readonly min: number;
  readonly median: number;
  readonly max: number;
}

/** The summary of one metric, which is printed as a line of JSON. */
export interface Line {
  readonly bench: string;
  readonly metric: string;
  readonly unit: string;
  readonly ours: Summary | null;
  readonly peer: Summary | null;
  /** Our median divided by the peer's; null without samples, and when the peer's median is 0. */
  readonly ratio: number | null;
  readonly limit: string | null;
  readonly holds: Verdict;
  readonly target: string | null;
  /** Whether the target is reached; null when the metric has no target. */
  readonly reached: Verdict | null;
}

/** Whether a limit holds or a target is reached. Without a peer, a ratio is not measured. */
export type Verdict = boolean | 'not measured';

/** A metric without a peer, whose samples must not exceed `atMost`. */
export function ownMetric(name: string, unit: string, ours: readonly number[], atMost?: number): Metric {
  const metric = { name, unit, ours, peer: [] };
  return atMost === undefined ? metric : { ...metric, limit: { kind: 'worst', atMost } };
}

/** Makes an earlier release's figures the peer. */
export function withBaseline(metrics: readonly Metric[], baseline: readonly Line[]): Metric[] {
  return metrics.map((metric) => {
    const figure = baseline.find((line) => line.metric === metric.name)?.ours;
    return figure ? { ...metric, peer: [figure.min, figure.median, figure.max] } : metric;
  });
}

/** Runs `measure` several times, and merges Shoal's samples from all runs. */
export async function repeated(runs: number, measure: () => Promise<Metric[]>): Promise<Metric[]> {
  const metrics: Metric[] = [];
  for (let run = 1; run <= runs; run += 1) {
    for (const [at, metric] of (await measure()).entries()) {
      metrics[at] = { ...metric, ours: [...(metrics[at]?.ours ?? []), ...metric.ours] };
    }
  }
  return metrics;
}

/** Minimum, median and maximum; null without samples. */
export function summaryOf(samples: readonly number[]): Summary | null {
  if (samples.length === 0) return null;
  const sorted = [...samples].sort((a, b) => a - b);
  const middle = (sorted.length - 1) / 2;
  const median = (sorted[Math.floor(middle)]! + sorted[Math.ceil(middle)]!) / 2;
  return { min: round(sorted[0]!), median: round(median), max: round(sorted.at(-1)!) };
}

/** Returns the `percent` percentile of the samples by the nearest-rank method; NaN without samples. */
export function percentileOf(samples: readonly number[], percent: number): number {
  const sorted = [...samples].sort((a, b) => a - b);
  return round(sorted[Math.max(0, Math.ceil((percent / 100) * sorted.length) - 1)] ?? Number.NaN);
}

/** Summarises a metric. A limit counts as broken when Shoal has no samples. */
export function lineOf(bench: string, metric: Metric): Line {
  const [ours, peer] = [summaryOf(metric.ours), summaryOf(metric.peer)];
  const ratio = ours && peer && peer.median !== 0 ? round(ours.median / peer.median) : null;
  const { limit, target } = metric;
  return {
    bench,
    metric: metric.name,
    unit: metric.unit,
    ours,
    peer,
    ratio,
    limit: limit === undefined ? null : wordsOf(limit, metric),
    holds: ours !== null && (limit === undefined || verdictOn(limit, ours, ratio, metric)),
    target: target === undefined ? null : wordsOf(target, metric),
    reached: target === undefined ? null : ours !== null && verdictOn(target, ours, ratio, metric),
  };
}

/** Returns 1 when a limit is broken. A missed target doesn't change the exit code. */
export function exitCodeOf(lines: readonly Line[]): 0 | 1 {
  return lines.some((line) => line.holds === false) ? 1 : 0;
}

/** Throws if a limit was not judged, so that a bench whose peer is missing doesn't pass. */
export function requirePeer(lines: readonly Line[]): void {
  const names = lines.filter((line) => line.holds === 'not measured').map((line) => line.metric);
  if (names.length > 0)
    throw new Error(`the peer has no figure for ${names.join(', ')}: see above, or pass --no-peer`);
}

/** Returns a table of all metrics, followed by the names of the metrics with a broken limit or a missed target. */
export function reportOf(lines: readonly Line[]): string {
  const names = (some: readonly Line[]) => some.map((line) => line.metric).join(', ') || 'none';
  return [
    tableOf(lines),
    '',
    `Broken limits: ${names(lines.filter((line) => line.holds === false))}`,
    `Targets not reached yet: ${names(lines.filter((line) => line.reached === false))}`,
  ].join('\n');
}

function tableOf(lines: readonly Line[]): string {
  const three = (summary: Summary | null) =>
    summary === null ? '-' : `${summary.min} / ${summary.median} / ${summary.max}`;
  const judged = (bound: string | null, verdict: Verdict | null, yes: string, no: string) => {
    if (bound === null) return '';
    if (verdict === 'not measured') return `${bound}: ${verdict}`;
    return `${bound}: ${verdict ? yes : no}`;
  };
  const rows = lines.map((line) => [
    line.metric,
    line.unit,
    three(line.ours),
    three(line.peer),
    String(line.ratio ?? '-'),
    judged(line.limit, line.holds, 'holds', 'BROKEN'),
    judged(line.target, line.reached, 'reached', 'not reached yet'),
  ]);
  const all = [
    ['metric', 'unit', 'ours min/median/max', 'peer min/median/max', 'ratio', 'limit', 'target'],
    ...rows,
  ];
  const widths = all[0]!.map((_, column) => Math.max(...all.map((row) => row[column]!.length)));
  return all
    .map((row) =>
      row
        .map((cell, at) => cell.padEnd(widths[at]!))
        .join('  ')
        .trimEnd(),
    )
    .join('\n');
}

function verdictOn(limit: Limit, ours: Summary, ratio: number | null, metric: Metric): Verdict {
  switch (limit.kind) {
    case 'worst':
      return ours.max <= limit.atMost;
    case 'percentile':
      return percentileOf(metric.ours, limit.percent) <= limit.atMost;
    case 'ratio':
      return ratio === null ? 'not measured' : ratio <= limit.atMost;
    case 'ratio-least':
      return ratio === null ? 'not measured' : ratio >= limit.atLeast;
    case 'ratio-of-best':
      return ratio === null ? 'not measured' : ours.max >= limit.atLeast * Math.max(...metric.peer);
    default:
      return assertNever(limit);
  }
}

function wordsOf(limit: Limit, { unit, ours }: Metric): string {
  switch (limit.kind) {
    case 'worst':
      return `max <= ${limit.atMost} ${unit}`;
    case 'percentile':
      return `p${limit.percent} <= ${limit.atMost} ${unit} (${percentileOf(ours, limit.percent)})`;
    case 'ratio':
      return `ratio <= ${limit.atMost}`;
    case 'ratio-least':
      return `ratio >= ${limit.atLeast}`;
    case 'ratio-of-best':
      return `ratio of the maxima >= ${limit.atLeast}`;
    default:
      return assertNever(limit);
  }
}

function round(value: number): number {
  return Number(value.toPrecision(4));
}
