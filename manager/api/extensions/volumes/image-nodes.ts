/** Chooses the nodes to query about an image before its service is deployed, and the credentials for a pull. Pure. */

import { registryOf } from '../../../../proto/images/references.ts';
import { runsShoald } from '../../../../proto/objects/node.ts';
import type { ClusterNode } from '../../../../proto/objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../../../proto/options/placement-constraint.ts';
import { isPlatform } from '../../../../proto/options/platforms.ts';
import { hashOf } from '../../../../proto/syntax/host-directory.ts';
import type { ImageQuestion } from '../../../../proto/volumes/image-volumes.ts';
import type { View } from '../../../model/view.ts';

const maxNodes = 16;

/** Returns the nodes to query: first the nodes that run the service, then the nodes that could run it. The first node varies by image. */
export function nodesToAsk(
  view: View,
  { Image, Service, Constraints = [], Platforms = [] }: ImageQuestion,
): ClusterNode[] {
  const [service] = view.find('service', 'name', Service);
  const tasks = service ? view.find('task', 'service', service.ID) : [];
  const running = new Set(
    tasks.filter(({ Status }) => Status.State === 'running').map(({ NodeID }) => NodeID),
  );
  const constraints = parseConstraints([...Constraints]);
  const fits = (node: ClusterNode) =>
    node.Spec.Availability === 'active' &&
    matchesConstraints(constraints, node) &&
    (Platforms.length === 0 || Platforms.some((one) => isPlatform(one, node.Description.Platform)));
  const rankOf = (node: ClusterNode) => Number(!fits(node)) * 2 + Number(!running.has(node.ID));
  const able = view.list('node').filter((node) => node.Status.State !== 'down' && runsShoald(node));
  const first = Number.parseInt(hashOf(Image), 16) % Math.max(1, able.length);
  return [...able.slice(first), ...able.slice(0, first)]
    .map((node) => ({ node, rank: rankOf(node) }))
    .sort((a, b) => a.rank - b.rank)
    .slice(0, maxNodes)
    .map(({ node }) => node);
}

/** A service's stored credentials are sent only to the registry of its present image. */
export function credentialsFor(
  view: View,
  { Image, Service, RegistryAuth }: ImageQuestion,
): string | undefined {
  const stored = view.find('service', 'name', Service)[0]?.Spec.TaskTemplate.ContainerSpec;
  const isSameRegistry = stored !== undefined && registryOf(stored.Image) === registryOf(Image);
  return RegistryAuth || (isSameRegistry ? stored.PullOptions?.RegistryAuth : undefined);
}
