/** Finds services whose mounts leave different data on each node, tie all replicas to one node, or change the update order. Pure. */

import type { MountWarning } from '../../../proto/api/volumes.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { exclusiveVolume, volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { nounWithNames } from '../../../proto/syntax/wording.ts';
import { namedNodes } from '../named-nodes.ts';
import type { View } from '../view.ts';
import { claimsOfSlot, volumeNamed } from './claims.ts';
import { isExternal, ownerName } from './copies.ts';
import { pathTieOf, tieOf } from './rules.ts';
import { labelWarning } from './unsaved-data.ts';

const anyNode = 'node.hostname==NODE';
const optOut = 'add the label shoal.volume.sticky=false';

/** A warning's `Constraint` is a placement constraint that resolves the warning and keeps the service where its data is. */
export function mountWarnings(view: View, service: Service): (MountWarning & { Constraint?: string })[] {
  if (!service.Spec.TaskTemplate.ContainerSpec?.Mounts?.length) return [];
  const warnings = [...placementWarnings(view, service), orderWarning(service), labelWarning(service)];
  return warnings.flatMap((warning) => (warning ? describe(service, warning) : []));
}

function describe({ Spec }: Service, [Message, Remedy, Constraint]: Warning) {
  return { Service: Spec.Name, Message, Remedy, ...(Constraint && { Constraint }) };
}

type Warning = readonly [message: string, remedy: string, constraint?: string | undefined];

function orderWarning({ ID, Spec }: Service): Warning | undefined {
  const isStartFirst = [Spec.UpdateConfig, Spec.RollbackConfig].some((one) => one?.Order === 'start-first');
  const volume = isStartFirst ? exclusiveVolume(Spec, ID) : undefined;
  if (volume === undefined) return undefined;
  return [
    `its tasks are replaced with the order stop-first instead of start-first, so that two containers never write to volume ${volume} at the same time`,
    'use stop-first, or add the label shoal.volume.overlap=true if that is safe, as it is for uploaded files',
  ];
}

function placementWarnings(view: View, service: Service): Warning[] {
  const { ID, Spec } = service;
  const sticky = serviceOption(Spec.Labels, 'volume.sticky');
  const isStopped = Spec.Mode.Replicated?.Replicas === 0;
  if (sticky === false || isStopped || !hasChoiceOfNodes(view, Spec)) return [];
  const shared = volumeMountsOf(Spec, ID).filter(({ isLocal, scope }) => isLocal && scope === 'service');
  const written = shared
    .filter(({ isWritable }) => isWritable)
    .map(({ nameIn }) => nameIn(1))
    .filter((name) => !isExternal(view, name));
  if (Spec.Mode.Global || Spec.Mode.GlobalJob) return written.length > 0 ? [globalWarning(written)] : [];
  // With `sticky`, the user has chosen to keep every slot on its node with its own data.
  if (sticky || tieOf(service) === 'together') return [];
  const claims = claimsOfSlot(view, { ServiceID: ID, Slot: 1 }, Spec);
  const common = shared.map(({ nameIn }) => nameIn(1)).find((name) => claims.includes(name));
  if (common !== undefined) return [oneNodeWarning(view, common)];
  const hasFreePaths = claims.length === 0 && pathTieOf(service) === 'none';
  const paths = hasFreePaths ? volumeMountsOf(Spec, ID).filter(({ isWritable }) => isWritable) : [];
  const untied = paths.flatMap(({ path, nameIn }) => (path && !isExternal(view, nameIn(1)) ? path : []));
  return written.length + untied.length > 0 ? [untiedWarning(written, untied)] : [];
}

/** Nodes that are down are counted too, because they may come back. */
function hasChoiceOfNodes(view: View, { TaskTemplate }: ServiceSpec): boolean {
  const constraints = parseConstraints(TaskTemplate.Placement?.Constraints);
  let count = 0;
  return view
    .list('node')
    .some(
      (node) => node.Spec.Availability !== 'drain' && matchesConstraints(constraints, node) && ++count > 1,
    );
}

function volumesText(names: readonly string[]): string {
  return nounWithNames('volume', [...new Set(names)]);
}

function globalWarning(names: readonly string[]): Warning {
  return [
    `it is global, so each node has different data in ${volumesText(names)}`,
    `use a network volume to share the data, or ${optOut} if each node should have its own`,
  ];
}

/** Only replicas that follow Swarm's rules, or that their spec spreads, can leave their data behind. */
function untiedWarning(names: readonly string[], paths: readonly string[]): Warning {
  const places = [...(names.length > 0 ? [volumesText(names)] : []), ...paths].join(', ');
  const own = `${names[0] ?? 'data'}-{{.Task.Slot}}`;
  return [
    `its replicas have different data in ${places} on each node, and a task that moves leaves its data behind`,
    `give each replica its own volume (${own}), use a network volume, or ${optOut} if the data is a cache${paths.length > 0 ? ' or all nodes share the path' : ''}`,
  ];
}

function oneNodeWarning(view: View, name: string): Warning {
  const volume = volumeNamed(view, name);
  const constraint = constraintFor(view, volume?.NodeID);
  return [
    `all of its replicas run on ${volume ? `node ${ownerName(view, volume)}` : 'one node'}, because they share volume ${name}`,
    `use a network volume or a volume for each replica to spread them, or confirm this with the constraint ${constraint ?? anyNode}`,
    constraint,
  ];
}

function constraintFor(view: View, id: NodeId | undefined): string | undefined {
  const named = namedNodes(view.list('node')).find(({ node }) => node.ID === id);
  return named && `node.${named.reference === id ? 'id' : 'hostname'}==${named.reference}`;
}
