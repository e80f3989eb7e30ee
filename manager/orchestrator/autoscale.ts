/**
 * Autoscaling (labels `shoal.autoscale.*`): sets a service's number of replicas from its tasks' measured usage.
 *
 * In: stored settings and state, the latest samples, the time. Out: a new number of replicas (for a job, of concurrent tasks),
 * and the state for the next decision, which another leader may make. As in Kubernetes' autoscaler, the recommended number brings
 * the measured average to its target, with a tolerance of 10 %. Scaling up uses the lowest recommendation within the window,
 * scaling down uses the highest, and changes are separated by the cooldown. Without samples nothing changes. Tasks without a
 * sample count as idle when scaling up, and as being at the target when scaling down.
 */

import { asId, type ServiceId } from '../../proto/objects/ids.ts';
import type { AutoscaleState, Service, Task } from '../../proto/objects/objects.ts';
import { maxReplicasOf } from '../../proto/options/cluster-settings.ts';
import { assertNever } from '../../proto/runtime/errors.ts';
import { nothing, type Reconciler, type Reconciliation } from '../model/reconciler-interface.ts';
import {
  type AutoscaleOptions,
  autoscaleOptions,
  isAutoscaled,
  measuredService,
  measureEveryMs,
  metricKey,
  type TaskUsage,
  type UsageOf,
} from '../model/services/autoscaling.ts';
import { scaleOf, withScale } from '../model/services/replica-count.ts';
import type { View } from '../model/view.ts';

/** Samples older than this are ignored. */
const maximumAgeMs = 4 * measureEveryMs;
const tolerance = 0.1;

/** Creates the autoscaling reconciler. `usage` returns a task's latest sample. */
export function autoscaler(usage: UsageOf): Reconciler {
  return {
    name: 'autoscale',
    keysFor: (event) => (event.kind === 'service' && isAutoscaled(event.object) ? [event.object.ID] : []),
    allKeys: (view) =>
      (['Replicated', 'ReplicatedJob'] as const)
        .flatMap((mode) => view.find('service', 'mode', mode))
        .filter(isAutoscaled)
        .map(({ ID }) => ID),
    reconcile(view, key, now) {
      const service = view.get('service', asId<ServiceId>(key));
      const requested = service && autoscaleOptions(service.Spec.Labels);
      const current = service && scaleOf(service.Spec.Mode);
      if (!service || !requested || current === undefined) return nothing;
      // A service above the cluster's limit keeps its tasks until fewer are needed.
      const limit = Math.max(current, maxReplicasOf(view.cluster()?.Spec));
      const options = { ...requested, max: Math.min(requested.max, limit) };
      const measured = measure(view, service, options, usage, now);
      const decision = decide(options, current, measured, service.Private.Autoscale, now);
      return { ...store(service, current, decision), wakeAt: now + measureEveryMs };
    },
  };
}

/**
 * Uses `update`, so that the change is refused when the service has changed since the decision. Its commit triggers
 * the next reconciliation.
 */
function store(service: Service, current: number, decision: Decision): Reconciliation {
  const { state, replicas } = decision;
  if (replicas === current && state === service.Private.Autoscale) return nothing;
  const Mode = replicas === current ? service.Spec.Mode : withScale(service.Spec.Mode, replicas);
  const object: Service = {
    ...service,
    Spec: { ...service.Spec, Mode },
    Private: { ...service.Private, Autoscale: state },
  };
  return { changes: [{ op: 'update', kind: 'service', object }] };
}

// ---------------------------------------------------------------- measurements

/** The tasks' usage relative to the target of one task: a load of 2 needs two tasks. */
export interface Measured {
  /** The number of running tasks, and how many of them have a sample. */
  readonly running: number;
  readonly known: number;
  /** The sum over all tasks with a sample. */
  readonly load: number;
  /** Describes for users the average usage per task, or a source service's total usage, such as `cpu 85% of 70%`. */
  readonly description: string;
  /** Why samples are missing, if a reason is known. */
  readonly problem: string;
  /** Whether all samples predate the last scaling, when each task had a different share of the work. */
  readonly isOutdated?: boolean;
}

function measure(
  view: View,
  service: Service,
  options: AutoscaleOptions,
  usage: UsageOf,
  now: number,
): Measured {
  const measured = measuredService(view, service, options);
  const tasks = measured ? view.find('task', 'service', measured.ID).filter(isServing) : [];
  const recent = tasks
    .flatMap((task) => usage(task.ID) ?? [])
    .filter(({ atMs }) => now - atMs <= maximumAgeMs);
  const samples = recent.filter(({ atMs }) => atMs > shareSince(service, options, now));
  const shares = samples.flatMap((sample) => shareOf(sample, service, options) ?? []);
  const load = shares.reduce((sum, share) => sum + share, 0);
  return {
    running: tasks.length,
    known: shares.length,
    load,
    description: describeUsage(options, load, shares.length),
    problem:
      measured === undefined
        ? `there is no service ${options.source}`
        : (samples.map((sample) => sample.problems[metricKey(options) ?? '']).find((one) => one) ?? ''),
    isOutdated: samples.length === 0 && recent.length > 0,
  };
}

/**
 * Returns when the service was last scaled, which is when each task's share of the work last changed. A future time comes from a clock that was ahead,
 * and is ignored.
 */
function shareSince({ Private }: Service, { source }: AutoscaleOptions, now: number): number {
  const changedAt = Private.Autoscale?.ChangedAt;
  return source !== undefined || changedAt === undefined || changedAt > now
    ? Number.NEGATIVE_INFINITY
    : changedAt;
}

function isServing(task: Task): boolean {
  return task.Status.State === 'running' && task.DesiredState === 'running';
}

/** A task's usage relative to its target; undefined without a sample. */
function shareOf(sample: TaskUsage, { Spec }: Service, options: AutoscaleOptions): number | undefined {
  const { metric, target } = options;
  const { Limits, Reservations } = Spec.TaskTemplate.Resources ?? {};
  switch (metric.kind) {
    case 'cpu': {
      const whole = Reservations?.NanoCPUs || Limits?.NanoCPUs || 1e9;
      return sample.nanoCpus === undefined ? undefined : sample.nanoCpus / (whole * (target.value / 100));
    }
    case 'memory': {
      const whole = Reservations?.MemoryBytes || Limits?.MemoryBytes;
      if (target.kind !== 'percent') return sample.memoryBytes / target.value;
      return whole === undefined ? undefined : sample.memoryBytes / (whole * (target.value / 100));
    }
    case 'prometheus': {
      const value = sample.metrics[metricKey(options) ?? ''];
      return value === undefined ? undefined : Math.max(0, value / target.value);
    }
    default:
      return assertNever(metric);
  }
}

function describeUsage({ metric, target, source }: AutoscaleOptions, load: number, known: number): string {
  const each = known === 0 ? 0 : load / known;
  const rounded = (value: number) => String(Number(value.toPrecision(3)));
  if (metric.kind === 'prometheus') {
    const goal = `target ${rounded(target.value)}`;
    return source === undefined
      ? `${metric.name} is ${rounded(each * target.value)} per task, ${goal}`
      : `${metric.name} is ${rounded(load * target.value)} at ${source}, ${goal} per task`;
  }
  const value = rounded(each * (target.kind === 'size' ? target.value / 2 ** 20 : target.value));
  return target.kind === 'size'
    ? `${metric.kind} is ${value} MiB per task, target ${rounded(target.value / 2 ** 20)} MiB`
    : `${metric.kind} is ${value}% per task, target ${target.value}%`;
}

// ---------------------------------------------------------------- decisions

export interface Decision {
  readonly replicas: number;
  /** The state to store. If nothing has changed, this is the same object as the previous state. */
  readonly state: AutoscaleState;
}

/** The recommended number of replicas, with the reason for users. */
interface Advice {
  readonly replicas: number;
  /** Identifies the reason. New samples that give the same reason don't cause a write to the store. */
  readonly kind: string;
  readonly text: string;
  /** Set when there are no samples. The number of replicas then stays the same. */
  readonly isUnmeasured?: true;
}

/** Decides the number of replicas, and the state to store. */
export function decide(
  options: AutoscaleOptions,
  current: number,
  measured: Measured,
  before: AutoscaleState | undefined,
  now: number,
): Decision {
  const state = before
    ? withoutFutureTimes(before, now)
    : { Advice: [{ At: now, Replicas: current }], Asked: current, Kind: '', Reason: '' };
  const bounded = within(options, current);
  if (bounded !== current) {
    const why = bounded > current ? `its minimum is ${bounded}` : `its maximum is ${bounded}`;
    return changed(state, bounded, current, why, now);
  }
  if (measured.isOutdated) return { replicas: current, state };
  const advice = advise(options, current, measured);
  if (advice.isUnmeasured) return keep(state, advice.kind, advice.text, current);
  const Advice = withRecommendation(state.Advice, advice.replicas, options, now);
  const updated = Advice === state.Advice ? state : { ...state, Advice };
  const wanted = stabilized(Advice, current, options, now);
  const readyAt = (state.ChangedAt ?? Number.NEGATIVE_INFINITY) + options.cooldownMs;
  if (wanted !== current && now >= readyAt) return changed(updated, wanted, current, advice.text, now);
  if (wanted !== current || advice.replicas !== current) {
    const waits = wanted !== current ? 'cooldown' : 'window';
    const until = waits === 'cooldown' ? readyAt : windowEnd(Advice, advice.replicas, current, options);
    const text = `${advice.text}: plans to scale to ${advice.replicas} when the ${waits} ends at ${new Date(until).toISOString()}`;
    return keep(updated, `${waits} ${advice.replicas} ${until}`, text, current);
  }
  return keep(updated, advice.kind, advice.text, current);
}

/**
 * Replaces times in the future, which were written by a clock that was ahead. Returns the same object when there are
 * none.
 */
function withoutFutureTimes(state: AutoscaleState, now: number): AutoscaleState {
  const { Advice, ChangedAt } = state;
  if ((ChangedAt ?? 0) <= now && Advice.every(({ At }) => At <= now)) return state;
  return {
    ...state,
    Advice: Advice.map((one) => ({ ...one, At: Math.min(one.At, now) })),
    ...(ChangedAt === undefined ? {} : { ChangedAt: Math.min(ChangedAt, now) }),
  };
}

function within({ min, max }: AutoscaleOptions, count: number): number {
  return Math.min(max, Math.max(min, count));
}

function advise(options: AutoscaleOptions, current: number, measured: Measured): Advice {
  const { description, running, known, load, problem } = measured;
  if (known === 0) {
    const whose = options.source === undefined ? 'none of its tasks' : `no task of ${options.source}`;
    const why = problem || (running === 0 ? `${whose} runs` : 'its nodes have not reported yet');
    const text = `no measurements: ${why}`;
    return { replicas: current, isUnmeasured: true, kind: `blind ${why}`, text };
  }
  const raw = options.source === undefined ? forOwnUsage(current, measured) : forSourceUsage(current, load);
  const replicas = within(options, raw);
  if (raw > options.max) {
    const text = `${description}: needs ${raw} replicas, but the maximum is ${options.max}`;
    return { replicas, kind: `most ${options.max}`, text };
  }
  const partly = known < running ? ` (${known} of ${running} measured)` : '';
  return { replicas, kind: 'steady', text: `${description}${partly}` };
}

/** The number of tasks that brings the average of the service's own tasks to the target. */
function forOwnUsage(current: number, { running, known, load }: Measured): number {
  const average = load / known;
  if (isNear(average)) return current;
  // For tasks without a sample, assume the usage that causes the smallest change in replicas.
  const all = average > 1 ? load : load + (running - known);
  const ratio = all / running;
  if (isNear(ratio) || ratio > 1 !== average > 1) return current;
  const count = Math.ceil(round(all));
  return average > 1 ? Math.max(current, count) : Math.min(current, Math.max(1, count));
}

/** Returns the number of tasks needed for a load that is measured at another service. */
function forSourceUsage(current: number, load: number): number {
  if (current > 0 && load > 0 && isNear(load / current)) return current;
  return Math.ceil(round(load));
}

function isNear(share: number): boolean {
  return Math.abs(round(share - 1)) <= tolerance;
}

/** Removes rounding errors: 3.0000000001 is 3. */
function round(value: number): number {
  return Math.round(value * 1e6) / 1e6;
}

type Recommendations = AutoscaleState['Advice'];

/** Appends the current recommendation if it differs from the last, and drops recommendations that are older than both windows. */
function withRecommendation(
  recommendations: Recommendations,
  replicas: number,
  options: AutoscaleOptions,
  now: number,
): Recommendations {
  const added =
    recommendations.at(-1)?.Replicas === replicas
      ? recommendations
      : [...recommendations, { At: now, Replicas: replicas }];
  const horizon = now - Math.max(options.upWindowMs, options.downWindowMs);
  // Each recommendation stays valid until the next recommendation.
  const first = added.findLastIndex(({ At }) => At <= horizon);
  return first > 0 ? added.slice(first) : added;
}

/** Returns the recommendations that were valid at any time during the last `windowMs`. */
function recommendedWithin(recommendations: Recommendations, windowMs: number, now: number): number[] {
  return recommendations
    .filter((_, index) => (recommendations[index + 1]?.At ?? Number.POSITIVE_INFINITY) > now - windowMs)
    .map(({ Replicas }) => Replicas);
}

function stabilized(
  recommendations: Recommendations,
  current: number,
  options: AutoscaleOptions,
  now: number,
): number {
  const up = Math.min(...recommendedWithin(recommendations, options.upWindowMs, now));
  const down = Math.max(...recommendedWithin(recommendations, options.downWindowMs, now));
  if (up > current) return within(options, up);
  return down < current ? within(options, down) : current;
}

/** Returns when the window no longer contains any recommendation that blocks the change. */
function windowEnd(
  recommendations: Recommendations,
  replicas: number,
  current: number,
  options: AutoscaleOptions,
): number {
  const isMore = replicas > current;
  const against = recommendations.findLastIndex(({ Replicas }) =>
    isMore ? Replicas <= current : Replicas >= current,
  );
  const overAt = recommendations[against + 1]?.At ?? recommendations.at(-1)!.At;
  return overAt + (isMore ? options.upWindowMs : options.downWindowMs);
}

function changed(state: AutoscaleState, replicas: number, from: number, why: string, now: number): Decision {
  const Reason = `went from ${from} to ${replicas} at ${new Date(now).toISOString()}: ${why}`;
  return { replicas, state: { ...state, ChangedAt: now, Change: Reason, Kind: 'changed', Reason } };
}

/** Keeps the number of replicas. The stored reason for the last change is replaced only if there is a new reason to report. */
function keep(state: AutoscaleState, kind: string, text: string, replicas: number): Decision {
  const isOld = state.Kind === kind || (state.Kind === 'changed' && kind === 'steady');
  return { replicas, state: isOld ? state : { ...state, Kind: kind, Reason: text } };
}
