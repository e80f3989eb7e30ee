/**
 * Determines dirty tasks. A task is dirty when its revision differs from the service's spec in a property of its
 * container.
 *
 * As in SwarmKit these differences don't count: labels, the number of replicas, update settings, registry
 * credentials, which only the next pull needs (moby#31063), placement as long as the task's node satisfies the
 * constraints, and another notation with the same meaning.
 */
import { portAddressesLabel } from '../../../proto/networks/port-addresses.ts';
import type { RevisionId } from '../../../proto/objects/ids.ts';
import type { ContainerSpec, Service, ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import { canonicalServiceSpec, sameValue } from '../../../proto/objects/spec-normalization.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { privilegesOf } from '../../../proto/options/privilege-grants.ts';
import type { View } from '../view.ts';

type Difference = 'none' | 'placement' | 'container';

/** Returns a test for tasks of `service` that compares each revision only once. */
export function dirtyTest(view: View, service: Service): (task: Task) => boolean {
  const known = new Map<RevisionId, Difference>();
  const constraints = parseConstraints(service.Spec.TaskTemplate.Placement?.Constraints);
  const differenceOf = (id: RevisionId): Difference => {
    const seen = known.get(id);
    if (seen) return seen;
    const revision = view.get('revision', id);
    const difference = revision ? compareSpecs(revision.Spec, service.Spec) : 'container';
    known.set(id, difference);
    return difference;
  };
  return (task) => {
    if (task.RevisionID === service.Private.RevisionID) return false;
    const difference = differenceOf(task.RevisionID);
    if (difference !== 'placement') return difference === 'container';
    const node = view.get('node', task.NodeID);
    return !node || !matchesConstraints(constraints, node);
  };
}

/** What changes for a task between two specs of its service. */
export function compareSpecs(left: ServiceSpec, right: ServiceSpec): Difference {
  const [one, other] = [partsOf(left), partsOf(right)];
  if (!sameValue(one.endpoint, other.endpoint) || !sameValue(one.container, other.container)) {
    return 'container';
  }
  return sameValue(one.placement, other.placement) ? 'none' : 'placement';
}

function partsOf(spec: ServiceSpec): { endpoint: unknown; container: unknown; placement: unknown } {
  const { EndpointSpec, TaskTemplate } = canonicalServiceSpec(spec) as Partial<ServiceSpec>;
  const { Placement, ContainerSpec, ...rest } = (TaskTemplate ?? {}) as Partial<ServiceSpec['TaskTemplate']>;
  const { PullOptions: _credentials, ...container } = (ContainerSpec ?? {}) as Partial<ContainerSpec>;
  const privileges = privilegesOf(spec.Labels ?? {});
  const endpoint = { EndpointSpec, addresses: spec.Labels?.[portAddressesLabel] };
  return { endpoint, container: { ...rest, container, privileges }, placement: Placement };
}
