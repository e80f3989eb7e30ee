/**
 * Decides what `compose up` does with a stack's existing services. In: the project's specs, the deployed services, the flags.
 * Out: the specs to deploy. Pure.
 */

import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { optionLabel } from '../../../proto/options/service-options.ts';
import { followedFilesLabel } from '../../../proto/volumes/sent-files.ts';

export interface DeployedService {
  /** The deployed spec. Like compiled specs, it refers to networks by name. */
  readonly spec: ServiceSpec;
  /** Whether the service has exited, and only a forced update starts it again. */
  readonly hasExited: boolean;
  /** Whether it is stopped, or has no replica that is healthy or has completed. */
  readonly isUnready?: boolean;
}

/** The rules for a redeploy. Each function receives a service's name in the cluster. */
export interface RedeployRules {
  /** `always` replaces the service's tasks. `never` keeps the service's spec unchanged. */
  recreate(name: string): 'always' | 'changed' | 'never';
  /** Whether `never` keeps the number of replicas too, unless that is 0. */
  readonly keepsReplicas?: boolean;
  /** Whether the service is removed when the new specs lack it. */
  removes(name: string): boolean;
}

/** Services outside this deploy are included unchanged. The entry in the stack's history is then complete, so a rollback doesn't remove them. */
export function specsToDeploy(
  specs: readonly ServiceSpec[],
  deployed: ReadonlyMap<string, DeployedService>,
  rules: RedeployRules,
): ServiceSpec[] {
  const selected = specs.map((spec) => {
    const before = deployed.get(spec.Name);
    if (!before) return spec;
    const recreate = rules.recreate(spec.Name);
    const keepsReplicas = rules.keepsReplicas && before.spec.Mode.Replicated?.Replicas !== 0;
    const kept = keepsReplicas ? withoutCount(before.spec) : { ...before.spec, Mode: spec.Mode };
    const next = recreate === 'never' ? kept : spec;
    // Compose restarts exited containers. A scheduled job waits for its next run instead.
    const isDue = before.hasExited && !(optionLabel('cron') in next.Labels);
    if (recreate !== 'always' && !isDue && hasSameWritableFiles(before.spec, next)) return next;
    const ForceUpdate = (before.spec.TaskTemplate.ForceUpdate ?? 0) + 1;
    return { ...next, TaskTemplate: { ...next.TaskTemplate, ForceUpdate } };
  });
  const others = [...deployed.values()]
    .map(({ spec }) => spec)
    .filter(({ Name }) => !specs.some((spec) => spec.Name === Name) && !rules.removes(Name))
    .map(withoutCount);
  return [...selected, ...others];
}

/** Omits the replica count, so that the service keeps its current count, even if autoscaling set it. */
function withoutCount(spec: ServiceSpec): ServiceSpec {
  return spec.Mode.Replicated ? { ...spec, Mode: { Replicated: {} } } : spec;
}

/** Labels say which files can change, and a changed label alone replaces no container. */
function hasSameWritableFiles(deployed: ServiceSpec, spec: ServiceSpec): boolean {
  const labels = [optionLabel('files.writable'), followedFilesLabel];
  return labels.every((label) => deployed.Labels[label] === spec.Labels[label]);
}
