/**
 * Determines dirty tasks. A task is dirty when its revision differs from the service's spec in a property of its container.
 *
 * As in SwarmKit, these differences don't count:
 * - labels, the number of replicas and update settings
 * - registry credentials, which only the next pull needs (moby#31063)
 * - placement, as long as the task's node satisfies the constraints
 * - another notation with the same meaning
 *
 * Unlike in SwarmKit, adding a digest to the image's name doesn't count either, if the task's agent has reported that the
 * container runs that image.
 */

import { fullImageName } from '../../../proto/images/references.ts';
import { ipv4OnlyTest, portAddressesLabel } from '../../../proto/networks/port-addresses.ts';
import { isIngressPort, needsIngress } from '../../../proto/networks/published-ports.ts';
import type { RevisionId } from '../../../proto/objects/ids.ts';
import type { ContainerSpec, Service, ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import { canonicalServiceSpec, sameValue } from '../../../proto/objects/spec-normalization.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { privilegesOf } from '../../../proto/options/privilege-grants.ts';
import { agentOptionsOf } from '../../../proto/options/service-options.ts';
import type { View } from '../view.ts';
import { placedSpec } from '../volumes/directories.ts';

type Difference = 'none' | 'placement' | 'container';

/** Returns a predicate for dirty tasks of `service` that compares each revision only once. */
export function dirtyTest(view: View, service: Service): (task: Task) => boolean {
  const differenceOf = differenceTest(view, service.Spec);
  const constraints = parseConstraints(
    placedSpec(view, service.ID, service.Spec).TaskTemplate.Placement?.Constraints,
  );
  return (task) => {
    if (task.RevisionID === service.Private.RevisionID) return false;
    const difference = differenceOf(task);
    if (difference !== 'placement') return difference === 'container';
    const node = view.get('node', task.NodeID);
    return !node || !matchesConstraints(constraints, node);
  };
}

/** As `dirtyTest`, but a job's run stays valid when its spec changes without a new run, as with a rotated secret. */
export function outdatedTest(view: View, service: Service): (task: Task) => boolean {
  return service.JobStatus ? () => false : dirtyTest(view, service);
}

interface Comparison {
  readonly difference: Difference;
  /** If set, `difference` applies only to tasks whose image has this digest. */
  readonly digest?: string;
}

/** Returns a function that reports how `spec` differs from a task's revision. The function compares each revision only once. */
export function differenceTest(
  view: View,
  spec: ServiceSpec,
): (task: Pick<Task, 'RevisionID'> & { Status: Pick<Task['Status'], 'ImageDigests'> }) => Difference {
  const known = new Map<RevisionId, Comparison>();
  const compare = (own: ServiceSpec | undefined): Comparison => {
    if (!own) return { difference: 'container' };
    const digest = addedDigest(own, spec);
    if (digest === undefined) return { difference: compareSpecs(own, spec) };
    return { difference: compareSpecs(withImageOf(own, spec), spec), digest };
  };
  return ({ RevisionID, Status }) => {
    if (!known.has(RevisionID)) known.set(RevisionID, compare(view.get('revision', RevisionID)?.Spec));
    const { difference, digest } = known.get(RevisionID)!;
    return digest === undefined || Status.ImageDigests?.includes(digest) ? difference : 'container';
  };
}

/** If `after` only adds a digest to the image of `before`, returns that digest. */
export function addedDigest(before: ServiceSpec, after: ServiceSpec): string | undefined {
  const [name = '', digest] = after.TaskTemplate.ContainerSpec.Image.split('@');
  return digest && fullImageName(name) === fullImageName(before.TaskTemplate.ContainerSpec.Image)
    ? digest
    : undefined;
}

function withImageOf(spec: ServiceSpec, other: ServiceSpec): ServiceSpec {
  const { TaskTemplate } = spec;
  const ContainerSpec = { ...TaskTemplate.ContainerSpec, Image: other.TaskTemplate.ContainerSpec.Image };
  return { ...spec, TaskTemplate: { ...TaskTemplate, ContainerSpec } };
}

/** Returns how a task is affected by the differences between two specs of its service. */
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
  // Only these ports belong to the container. The nodes' rules serve the others.
  const hostPorts = EndpointSpec?.Ports?.filter((port) => !isIngressPort(port)) ?? [];
  const endpoint = {
    EndpointSpec,
    addresses: spec.Labels?.[portAddressesLabel],
    ipv4Only: hostPorts.filter(ipv4OnlyTest(spec)),
    isOnIngress: needsIngress(spec),
  };
  const options = agentOptionsOf(spec.Labels ?? {});
  return { endpoint, container: { ...rest, container, privileges, options }, placement: Placement };
}
