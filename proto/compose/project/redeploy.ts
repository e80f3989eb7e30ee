/**
 * Decides what `compose up` does with the services that the stack has already. In: the specs of the project, the
 * services in the cluster, the flags. Out: the specs to deploy. Pure.
 */

import { isPinnedFrom } from '../../images/resolution.ts';
import type { ServiceSpec } from '../../objects/objects.ts';
import { optionLabel } from '../../options/service-options.ts';

export interface DeployedService {
  /** It refers to networks by name, like the specs of the compiler. */
  readonly spec: ServiceSpec;
  /** Whether all replicas have exited, or one of a job, and no task replaces them. */
  readonly hasExited: boolean;
}

/** Each function gets a service's name in the cluster. */
export interface RedeployRules {
  /** `always`: its tasks are replaced. `never`: its spec stays. */
  recreate(name: string): 'always' | 'changed' | 'never';
  /** Whether it is to keep its digest although the tags of the deploy are resolved again. */
  keepsImage(name: string): boolean;
  /** Whether it is removed if the specs lack it. */
  removes(name: string): boolean;
}

/**
 * Services that are not deployed now are included as they are. So the deployment in the stack's history is complete,
 * and a rollback to it does not remove them.
 */
export function specsToDeploy(
  specs: readonly ServiceSpec[],
  deployed: ReadonlyMap<string, DeployedService>,
  rules: RedeployRules,
): ServiceSpec[] {
  const selected = specs.map((spec) => {
    const before = deployed.get(spec.Name);
    if (!before) return spec;
    const recreate = rules.recreate(spec.Name);
    const withImage = rules.keepsImage(spec.Name) ? withDeployedImage(spec, before.spec) : spec;
    const next = recreate === 'never' ? { ...before.spec, Mode: spec.Mode } : withImage;
    // Compose starts containers that have exited again. A job with a schedule waits for its time.
    const isDue = before.hasExited && !(optionLabel('cron') in next.Labels);
    if (recreate !== 'always' && !isDue) return next;
    const ForceUpdate = (before.spec.TaskTemplate.ForceUpdate ?? 0) + 1;
    return { ...next, TaskTemplate: { ...next.TaskTemplate, ForceUpdate } };
  });
  const others = [...deployed.values()]
    .map(({ spec }) => spec)
    .filter(({ Name }) => !specs.some((spec) => spec.Name === Name) && !rules.removes(Name))
    // Without a number, the service keeps its replicas, also those of autoscaling.
    .map((spec) => (spec.Mode.Replicated ? { ...spec, Mode: { Replicated: {} } } : spec));
  return [...selected, ...others];
}

/** Keeps the digest to which the same tag was resolved, with its platforms. */
function withDeployedImage(spec: ServiceSpec, before: ServiceSpec): ServiceSpec {
  const task = spec.TaskTemplate;
  const { Image } = before.TaskTemplate.ContainerSpec;
  if (!isPinnedFrom(Image, task.ContainerSpec.Image)) return spec;
  const { Platforms } = before.TaskTemplate.Placement ?? {};
  const placement = Platforms ? { Placement: { ...task.Placement, Platforms } } : {};
  return {
    ...spec,
    TaskTemplate: { ...task, ...placement, ContainerSpec: { ...task.ContainerSpec, Image } },
  };
}
