/** Compares what a compose file says with what is stored, and keeps the stored values that a deploy does not change. */

import { fullImageName } from '../../proto/images/references.ts';
import { isPinnedFrom } from '../../proto/images/resolution.ts';
import type { NetworkSpec, Service, ServiceSpec } from '../../proto/objects/objects.ts';
import { sameValue } from '../../proto/objects/spec-normalization.ts';

/**
 * Keeps the stored values that a deploy must not reset:
 * - the image's resolved digest and platforms
 * - the count of forced updates, unless the request raises it
 * - the number of replicas, unless the file specifies it
 */
export function withStoredValues(spec: ServiceSpec, existing: Service | undefined): ServiceSpec {
  const Mode = withReplicas(spec.Mode, existing);
  if (!existing) return { ...spec, Mode };
  const task = spec.TaskTemplate;
  const kept = existing.Spec.TaskTemplate;
  const requested = task.ContainerSpec.Image;
  const stored = kept.ContainerSpec.Image;
  const isSameImage = fullImageName(stored) === fullImageName(requested) || isPinnedFrom(stored, requested);
  const Image = isSameImage ? stored : requested;
  const Platforms = isSameImage && stored.includes('@') ? kept.Placement?.Platforms : undefined;
  return {
    ...spec,
    Mode,
    TaskTemplate: {
      ...task,
      ContainerSpec: { ...task.ContainerSpec, Image },
      ...(Platforms ? { Placement: { ...task.Placement, Platforms } } : {}),
      ...(kept.ForceUpdate === undefined
        ? {}
        : { ForceUpdate: Math.max(kept.ForceUpdate, task.ForceUpdate ?? 0) }),
    },
  };
}

function withReplicas(mode: ServiceSpec['Mode'], existing: Service | undefined): ServiceSpec['Mode'] {
  if (!mode.Replicated || mode.Replicated.Replicas !== undefined) return mode;
  const { Spec, Private } = existing ?? {};
  // This is the requested number. withAutoscaledReplicas later restores the number that autoscaling chose.
  return { Replicated: { Replicas: Private?.Autoscale?.Asked ?? Spec?.Mode.Replicated?.Replicas ?? 1 } };
}

export function sameNetwork(a: NetworkSpec, b: NetworkSpec): boolean {
  const relevant = (spec: NetworkSpec) => ({
    Driver: spec.DriverConfiguration.Name,
    Options: spec.DriverConfiguration.Options ?? {},
    Internal: spec.Internal ?? false,
    Attachable: spec.Attachable ?? false,
    Labels: spec.Labels,
  });
  // An imported network has the subnet and the gateway that the other cluster chose, although its file names neither.
  const hasConfig = (asked: object) =>
    a.IPAMOptions?.Configs?.some((one) => sameValue(one, { ...one, ...asked }));
  return sameValue(relevant(a), relevant(b)) && (b.IPAMOptions?.Configs ?? []).every(hasConfig);
}
