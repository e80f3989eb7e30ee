/**
 * The autoscaling options of a service: labels `shoal.autoscale.*`, combined and validated against each other.
 * service-options.ts validates each value.
 */
import type { TaskId } from '../../../proto/objects/ids.ts';
import type { Labels, Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import {
  namesOfDependency,
  optionLabel,
  optionPrefix,
  type ServiceOptions,
  serviceOption,
} from '../../../proto/options/service-options.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { View } from '../view.ts';

/** How often agents measure, and each service is evaluated. */
export const measureEveryMs = 5_000;

/** The target usage of one task. `percent` refers to the task's reservation, or to its limit if it has no reservation. */
export type AutoscaleTarget = ServiceOptions['autoscale.target'];

export interface AutoscaleOptions {
  readonly min: number;
  readonly max: number;
  readonly metric: ServiceOptions['autoscale.metric'];
  readonly target: NonNullable<AutoscaleTarget>;
  readonly upWindowMs: number;
  readonly downWindowMs: number;
  readonly cooldownMs: number;
  /** The service whose tasks are measured, named as in the label. If undefined, the autoscaled service's own tasks are measured. */
  readonly source: string | undefined;
  /** The port and path at which a task serves its metrics. */
  readonly port: number | undefined;
  readonly path: string;
}

const defaultTargets = {
  cpu: { kind: 'percent', value: 70 },
  memory: { kind: 'percent', value: 80 },
} as const;

/** Returns a stored service's autoscaling options; undefined if it is not autoscaled or this release rejects its labels. */
export function autoscaleOptions(labels: Labels): AutoscaleOptions | undefined {
  const max = serviceOption(labels, 'autoscale.max');
  if (max === undefined) return undefined;
  const metric = serviceOption(labels, 'autoscale.metric');
  const target =
    serviceOption(labels, 'autoscale.target') ??
    (metric.kind === 'prometheus' ? undefined : defaultTargets[metric.kind]);
  if (target === undefined) return undefined;
  return {
    min: serviceOption(labels, 'autoscale.min'),
    max,
    metric,
    target,
    upWindowMs: serviceOption(labels, 'autoscale.upWindow'),
    downWindowMs: serviceOption(labels, 'autoscale.downWindow'),
    cooldownMs: serviceOption(labels, 'autoscale.cooldown'),
    source: serviceOption(labels, 'autoscale.source'),
    port: serviceOption(labels, 'autoscale.port'),
    path: serviceOption(labels, 'autoscale.path'),
  };
}

/**
 * Returns the service whose tasks are measured: the service itself, or the named source, looked up in the same stack first.
 * Returns undefined if the source does not exist.
 */
export function measuredService(
  view: View,
  service: Service,
  { source }: AutoscaleOptions,
): Service | undefined {
  if (source === undefined) return service;
  const names = namesOfDependency(service.Spec.Labels, { service: source });
  return names.map((name) => view.find('service', 'name', name)[0]).find((found) => found !== undefined);
}

/** Identifies a Prometheus metric of a task; undefined for other metrics. */
export function metricKey({ metric, port, path }: AutoscaleOptions): string | undefined {
  return metric.kind === 'prometheus' ? `:${port}${path} ${metric.name}` : undefined;
}

/** Validates the combination of labels, and that it suits the service. Throws 'invalid-argument'. */
export function checkAutoscale(spec: ServiceSpec): void {
  const fault = faultOf(spec);
  if (fault !== undefined) throw new ShoalError('invalid-argument', `ServiceSpec.Labels: ${fault}`);
}

function faultOf(spec: ServiceSpec): string | undefined {
  const { Labels: labels } = spec;
  const about = Object.keys(labels).find((label) => label.startsWith(`${optionPrefix}autoscale.`));
  if (about === undefined) return undefined;

  if (!spec.Mode.Replicated && !spec.Mode.ReplicatedJob)
    return `${about} is for services of mode replicated and replicated-job: global services have one task on each node`;
  const max = serviceOption(labels, 'autoscale.max');
  if (max === undefined) return `${about} has no effect without ${optionLabel('autoscale.max')}`;
  const metric = serviceOption(labels, 'autoscale.metric');
  const source = serviceOption(labels, 'autoscale.source');
  const min = serviceOption(labels, 'autoscale.min');
  if (min > max)
    return `${optionLabel('autoscale.min')} (${min}) is above ${optionLabel('autoscale.max')} (${max})`;
  if (min === 0 && source === undefined)
    return `${optionLabel('autoscale.min')}=0 needs ${optionLabel('autoscale.source')}, another service whose tasks are measured: with no tasks to measure, the service could never scale up again`;
  return metric.kind === 'prometheus' ? metricFault(labels) : usageFault(spec, metric.kind);
}

function metricFault(labels: Labels): string | undefined {
  const target = serviceOption(labels, 'autoscale.target');
  if (target?.kind !== 'amount')
    return `${optionLabel('autoscale.target')} must be the metric's target value per task, as a number above 0`;
  if (serviceOption(labels, 'autoscale.port') === undefined)
    return `${optionLabel('autoscale.metric')} needs ${optionLabel('autoscale.port')}, the port on which the tasks serve the metric`;
  return undefined;
}

function usageFault(spec: ServiceSpec, kind: 'cpu' | 'memory'): string | undefined {
  const { Labels: labels } = spec;
  for (const option of ['autoscale.port', 'autoscale.path', 'autoscale.source'] as const) {
    if (labels[optionLabel(option)] !== undefined)
      return `${optionLabel(option)} is for ${optionLabel('autoscale.metric')}=prometheus:NAME`;
  }
  const target = serviceOption(labels, 'autoscale.target') ?? defaultTargets[kind];
  if (kind === 'cpu' && target.kind !== 'percent')
    return `${optionLabel('autoscale.target')} for cpu must be a percentage, such as 70%`;
  if (kind === 'memory' && target.kind === 'amount')
    return `${optionLabel('autoscale.target')} for memory must be a percentage or a size, such as 80% or 200m`;
  const { Limits, Reservations } = spec.TaskTemplate.Resources ?? {};
  if (kind === 'memory' && target.kind === 'percent' && !(Reservations?.MemoryBytes || Limits?.MemoryBytes))
    return `${optionLabel('autoscale.target')} is a percentage of the memory that a task reserves, or of its limit, and the service has neither: set one, or give a size such as 200m`;
  return undefined;
}

export interface TaskUsage {
  /** When the leader received the sample, in ms since the epoch. */
  readonly atMs: number;
  /** The number of CPUs in use times 10^9; undefined until two samples were taken. */
  readonly nanoCpus: number | undefined;
  readonly memoryBytes: number;
  /** The values of the metrics that services scale by, keyed by metricKey. */
  readonly metrics: Readonly<Record<string, number>>;
  /** Why a metric is missing, by its key. */
  readonly problems: Readonly<Record<string, string>>;
}

/** Returns a task's newest sample, regardless of its age, or undefined if there is none. */
export type UsageOf = (taskId: TaskId) => TaskUsage | undefined;

export function isAutoscaled(service: Service): boolean {
  return autoscaleOptions(service.Spec.Labels) !== undefined;
}
