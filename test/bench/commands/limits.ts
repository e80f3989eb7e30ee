/** The limits of `bench -- commands`. */
import { type Limit, type Metric, ownMetric } from '../report.ts';
import { nameOf, type Step } from './steps.ts';
import type { Link } from './user.ts';

/** The samples of a step, in milliseconds. */
export interface Row {
  readonly step: Step;
  readonly name: string;
  readonly ours: number[];
  readonly peer: number[];
  /** When Shoal first printed something, or else ended. */
  readonly firstOutputs: number[];
}

const longestSilenceMs = 2_000;
const withinSecond: Limit = { kind: 'percentile', percent: 50, atMost: 1_000 };
const mostUsed = /^(compose (ps|logs|exec|up \(unchanged\))|service ls)$/;

/** A metric has one limit, so a step has up to three metrics. */
export function metricsOf({ step, firstOutputs, ...samples }: Row, link: Link): Metric[] {
  const { name, ours } = samples;
  const ratios = ratiosOf(step, link);
  const ownLimit = ['offline', 'reads'].includes(step.kind) ? { limit: withinSecond } : undefined;
  const metrics: Metric[] = [{ ...samples, unit: 'ms', ...(ratios ?? ownLimit) }];
  if (ratios && ownLimit) metrics.push({ ...ownMetric(`${name}, alone`, 'ms', ours), ...ownLimit });
  if (ours.some((ms) => ms > longestSilenceMs))
    metrics.push(ownMetric(`${name}, first output`, 'ms', firstOutputs, longestSilenceMs));
  return metrics;
}

function ratiosOf(step: Step, link: Link): { limit: Limit; target: Limit } | undefined {
  const ratio = (atMost: number): Limit => ({ kind: 'ratio', atMost });
  if (!step.peerWords) return undefined;
  if (link === 'ssh') return { limit: ratio(0.7), target: ratio(0.5) };
  if (step.kind === 'containers') return { limit: ratio(1.2), target: ratio(0.8) };
  return mostUsed.test(nameOf(step)) ? { limit: ratio(1), target: ratio(0.5) } : undefined;
}
