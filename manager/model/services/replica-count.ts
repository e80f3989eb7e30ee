/**
 * Determines a service's number of tasks: the number in its spec, the cluster's limit, and the number after an autoscaled service
 * is updated. An update that repeats the previously requested number keeps the autoscaled number, for example when a file is
 * deployed again or an image is changed. An update with a different number overrides the autoscaled number. Pure.
 */
import type { Service, ServiceMode, ServiceSpec } from '../../../proto/objects/objects.ts';
import { highestMaxReplicas } from '../../../proto/options/cluster-settings.ts';
import { optionLabel, serviceOption } from '../../../proto/options/service-options.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { autoscaleOptions } from './autoscaling.ts';

/** Returns the new `spec` of `service` with the current number of tasks, unless the spec requests a new number. */
export function withAutoscaledReplicas(service: Service, spec: ServiceSpec): ServiceSpec {
  const isUnchanged = scaleOf(spec.Mode) === service.Private.Autoscale?.Asked;
  return isUnchanged ? withCurrentReplicas(service, spec) : spec;
}

/** Like withAutoscaledReplicas, but for an earlier spec of the service. The replica count in that spec never overrides the autoscaler. */
export function withCurrentReplicas(service: Service, spec: ServiceSpec): ServiceSpec {
  const current = scaleOf(service.Spec.Mode);
  const isScaled = service.Private.Autoscale && autoscaleOptions(spec.Labels ?? {}) !== undefined;
  return isScaled && current !== undefined ? { ...spec, Mode: withScale(spec.Mode, current) } : spec;
}

/** Returns the autoscaling state to keep when the service is updated to `spec`, a result of withAutoscaledReplicas. */
export function keptAutoscale(service: Service, spec: ServiceSpec): Service['Private']['Autoscale'] {
  const state = service.Private.Autoscale;
  const asked = scaleOf(spec.Mode);
  if (!state || asked === undefined || autoscaleOptions(spec.Labels ?? {}) === undefined) return undefined;
  return asked === scaleOf(service.Spec.Mode) ? state : { ...state, Asked: asked };
}

/** The number of replicas, or of a job's concurrent tasks; undefined for global modes. */
export function scaleOf({ Replicated, ReplicatedJob }: ServiceMode): number | undefined {
  if (Replicated) return Replicated.Replicas ?? 1;
  return ReplicatedJob && (ReplicatedJob.MaxConcurrent ?? 1);
}

export function withScale(mode: ServiceMode, count: number): ServiceMode {
  if (mode.Replicated) return { Replicated: { ...mode.Replicated, Replicas: count } };
  return { ReplicatedJob: { ...mode.ReplicatedJob, MaxConcurrent: count } };
}

/**
 * Returns an error message if `spec` asks for too many tasks. The current number and lower numbers are always allowed, because
 * the limit may have been set after the service was created.
 */
export function scaleFault(
  spec: ServiceSpec,
  before: ServiceSpec | undefined,
  limit: number,
): string | undefined {
  const had = before && numbersOf(before);
  for (const [name, count] of Object.entries(numbersOf(spec))) {
    if (count <= Math.max(limit, had?.[name] ?? 0)) continue;
    const what = name === 'replicas' ? `${count} replicas` : `a ${name} of ${count}`;
    return `service ${spec.Name} asks for ${what}, and the cluster allows ${limit} replicas of a service: use fewer replicas, or raise the limit with "${shoal} swarm update --max-replicas <count>" (${highestMaxReplicas} at most)`;
  }
  return undefined;
}

function numbersOf({ Mode, Labels }: ServiceSpec): Record<string, number> {
  const { Replicated, ReplicatedJob } = Mode;
  return {
    ...(Replicated && { replicas: Replicated.Replicas ?? 1 }),
    ...(ReplicatedJob && {
      MaxConcurrent: ReplicatedJob.MaxConcurrent ?? 1,
      TotalCompletions: ReplicatedJob.TotalCompletions ?? 1,
    }),
    [optionLabel('autoscale.max')]: serviceOption(Labels, 'autoscale.max') ?? 0,
  };
}
