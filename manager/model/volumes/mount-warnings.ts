/** Finds services whose mounts split data, tie all replicas to one node, or change the order of updates. Pure. */
import type { MountWarning } from '../../../proto/api/volumes.ts';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { exclusiveVolume, volumeMountsOf, writableBinds } from '../../../proto/options/volume-mounts.ts';
import type { View } from '../view.ts';
import { claimsOfSlot, isSingle, volumeNamed } from './claims.ts';
import { isExternal, ownerName } from './copies.ts';

export const backupLabel = /^shoal\.backup(\.|$)/;
const placementLabel = /^shoal\.volume\.(sticky|overlap)$/;
const optOut = 'add the label shoal.volume.sticky=false';

export function mountWarnings(view: View, service: Service): MountWarning[] {
  if (!service.Spec.TaskTemplate.ContainerSpec?.Mounts?.length) return [];
  const warnings = [
    ...placementWarnings(view, service),
    ...orderWarnings(service),
    ...labelWarnings(service),
  ];
  return warnings.map(([Message, Remedy]) => ({ Service: service.Spec.Name, Message, Remedy }));
}

type Warning = readonly [message: string, remedy: string];

/** A compose file has three places for labels, and only those of the service are options. */
function labelWarnings({ Spec }: Service): Warning[] {
  const { Labels, Mounts = [] } = Spec.TaskTemplate.ContainerSpec;
  const misplaced = [Labels, ...Mounts.map(({ VolumeOptions }) => VolumeOptions?.Labels)]
    .flatMap((labels) => Object.keys(labels ?? {}))
    .filter((label) => (backupLabel.test(label) || placementLabel.test(label)) && !(label in Spec.Labels));
  if (misplaced.length === 0) return [];
  return [
    [
      `${[...new Set(misplaced)].join(', ')} has no effect as a label of a container or a volume`,
      'make it a label of the service: deploy.labels in a compose file, or --label',
    ],
  ];
}

function orderWarnings({ ID, Spec }: Service): Warning[] {
  const isStartFirst = [Spec.UpdateConfig, Spec.RollbackConfig].some((one) => one?.Order === 'start-first');
  const volume = isStartFirst ? exclusiveVolume(Spec, ID) : undefined;
  if (volume === undefined) return [];
  return [
    [
      `its tasks are replaced with the order stop-first instead of start-first, so that two containers never write to volume ${volume} at the same time`,
      'use stop-first, or add the label shoal.volume.overlap=true if that is safe, as it is for uploaded files',
    ],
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
  // Every slot stays on its node, with its own data, as the label asks.
  if (sticky) return [];
  const claims = claimsOfSlot(view, { ServiceID: ID, Slot: 1 }, Spec);
  const binds = claims.length === 0 ? writableBinds(Spec) : [];
  const bindWarnings = binds.length > 0 ? [bindWarning(binds)] : [];
  if (isSingle(Spec)) return bindWarnings;
  const common = shared.map(({ nameIn }) => nameIn(1)).find((name) => claims.includes(name));
  if (common !== undefined) return [oneNodeWarning(view, common)];
  return [...(written.length > 0 ? [replicasWarning(written)] : []), ...bindWarnings];
}

/** Nodes that are down count, because they may come back. */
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
  const unique = [...new Set(names)];
  return `${unique.length === 1 ? 'volume' : 'volumes'} ${unique.join(', ')}`;
}

function globalWarning(names: readonly string[]): Warning {
  return [
    `it is global, so each node has different data in ${volumesText(names)}`,
    `use a network volume to share the data, or ${optOut} if each node should have its own`,
  ];
}

function replicasWarning(names: readonly string[]): Warning {
  return [
    `its replicas have different data in ${volumesText(names)} on each node, and a task that moves leaves its data behind`,
    `give each replica its own volume (${names[0]}-{{.Task.Slot}}), use a network volume, or ${optOut} if the data is a cache`,
  ];
}

function oneNodeWarning(view: View, name: string): Warning {
  const volume = volumeNamed(view, name);
  const node = volume && view.get('node', volume.NodeID)?.Description.Hostname;
  return [
    `all of its replicas run on ${volume ? `node ${ownerName(view, volume)}` : 'one node'}, because they share volume ${name}`,
    `use a network volume or a volume for each replica to spread them, or confirm this with the constraint node.hostname==${node ?? 'NODE'}`,
  ];
}

function bindWarning(paths: readonly string[]): Warning {
  return [
    `it writes to ${paths.join(', ')} on its node, and a task that runs on another node doesn't find that data`,
    `use a named volume or the constraint node.hostname==NODE, or ${optOut} if all nodes share the path`,
  ];
}
