/**
 * Finds services whose mounts leave different data on each node, tie all replicas to one node, change the update order, or are
 * left out of backups. Pure.
 */

import type { MountWarning } from '../../../proto/api/volumes.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { Mount, Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { backupSettingsOf } from '../../../proto/options/backup-options.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import {
  exclusiveVolume,
  hostPathOf,
  isExcluded,
  type VolumeMount,
  volumeMountsOf,
  writableBinds,
} from '../../../proto/options/volume-mounts.ts';
import { nounWithNames } from '../../../proto/syntax/wording.ts';
import { featureVersionOf } from '../feature-version.ts';
import { namedNodes } from '../named-nodes.ts';
import type { View } from '../view.ts';
import { backupServiceOf, scheduleOfLabels } from './backup-policy.ts';
import { claimsOfSlot, directoryOf, isSingle, volumeNamed } from './claims.ts';
import { isExternal, ownerName, reportsCopiesOf } from './copies.ts';
import { unrecordedPaths, writtenPaths } from './directories.ts';

export const backupLabel = /^shoal\.backup(\.|$)/;
const placementLabel = /^shoal\.volume\.(sticky|overlap)$/;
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

/** A compose file has three places for labels, and only the service's labels work as options. */
function labelWarning({ Spec }: Service): Warning | undefined {
  const { Labels, Mounts = [] } = Spec.TaskTemplate.ContainerSpec;
  const misplaced = [Labels, ...Mounts.map(({ VolumeOptions }) => VolumeOptions?.Labels)]
    .flatMap((labels) => Object.keys(labels ?? {}))
    .filter((label) => (backupLabel.test(label) || placementLabel.test(label)) && !(label in Spec.Labels));
  if (misplaced.length === 0) return undefined;
  return [
    `${[...new Set(misplaced)].join(', ')} has no effect as a label of a container or a volume`,
    'make it a label of the service: deploy.labels in a compose file, or --label',
  ];
}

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
  if (sticky) return [];
  const claims = claimsOfSlot(view, { ServiceID: ID, Slot: 1 }, Spec);
  const binds = claims.length === 0 ? writableBinds(Spec) : [];
  const bindWarnings = binds.length > 0 ? [bindWarning(binds, constraintOfTasks(view, service))] : [];
  if (isSingle(Spec)) return bindWarnings;
  const common = shared.map(({ nameIn }) => nameIn(1)).find((name) => claims.includes(name));
  if (common !== undefined) return [oneNodeWarning(view, common)];
  return [...(written.length > 0 ? [replicasWarning(written)] : []), ...bindWarnings];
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

function replicasWarning(names: readonly string[]): Warning {
  return [
    `its replicas have different data in ${volumesText(names)} on each node, and a task that moves leaves its data behind`,
    `give each replica its own volume (${names[0]}-{{.Task.Slot}}), use a network volume, or ${optOut} if the data is a cache`,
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

function bindWarning(paths: readonly string[], constraint: string | undefined): Warning {
  return [
    `it writes to ${paths.join(', ')} on its node, and a task that runs on another node doesn't find that data`,
    `use a named volume or the constraint ${constraint ?? anyNode}, or ${optOut} if all nodes share the path`,
    constraint,
  ];
}

/** Returns a constraint for the node that runs all of the service's running tasks; undefined if there is no such node. */
function constraintOfTasks(view: View, { ID }: Service): string | undefined {
  const running = view.find('task', 'service', ID).filter(({ Status }) => Status.State === 'running');
  const [nodeId, ...others] = new Set(running.map(({ NodeID }) => NodeID));
  return others.length === 0 ? constraintFor(view, nodeId) : undefined;
}

function constraintFor(view: View, id: NodeId | undefined): string | undefined {
  const named = namedNodes(view.list('node')).find(({ node }) => node.ID === id);
  return named && `node.${named.reference === id ? 'id' : 'hostname'}==${named.reference}`;
}

/** A node normally reports a running task's host directories in much less than this time. */
const recordingMs = 10_000;
const noTarget: Warning = [
  'the cluster has no backup target',
  'an admin sets one with shoal swarm update --backup-target TARGET --backup-secret SECRET',
];
const noNamedVolume: Warning = [
  'it mounts no named volume',
  'mount a named volume at each path where the service keeps data, including any VOLUME of its image',
];

/**
 * Describes the data that a service's scheduled backups don't save. Each message completes "it has a backup schedule, but …". If
 * `now` is given, the result includes paths at which a running task's node has found no directory.
 */
export function unsavedData(view: View, service: Service, now?: number): MountWarning[] {
  const { ID, Spec } = service;
  if (!scheduleOfLabels(Spec.Labels)) return [];
  if (!backupSettingsOf(view.cluster()?.Spec.Labels)) return [describe(service, noTarget)];
  const places = (Spec.TaskTemplate.ContainerSpec.Mounts ?? []).filter(
    (mount) => mount.Type === 'volume' || hostPathOf(mount),
  );
  const written = places.filter(
    ({ ReadOnly, Target }) => (!ReadOnly || places.length === 1) && !isExcluded(Spec, Target),
  );
  if (places.length === 0) return [describe(service, noNamedVolume)];
  const claims = claimsOfSlot(view, { ServiceID: ID, Slot: 1 }, Spec);
  const unsaved = written.flatMap((mount): Warning[] => {
    const named = volumeMountsOf(Spec, ID).find(({ target }) => target === mount.Target);
    const [fault, remedy] = faultOf(view, service, mount, named, claims, now) ?? [];
    const silence = `add ${mount.Target} to the label shoal.backup.exclude if it needs no backup`;
    return fault ? [[`${fault}, so it is not backed up`, `${remedy}, or ${silence}`]] : [];
  });
  // A dump replaces the backup of all files, so one recorded volume is enough.
  const isDumped = serviceOption(Spec.Labels, 'backup.dump') !== undefined && unsaved.length < written.length;
  return isDumped ? [] : unsaved.map((warning) => describe(service, warning));
}

const useVolume = 'mount a named volume instead, and fill it with "shoal volume import NAME PATH"';
const useDirectory = 'mount the directory that contains it';

function faultOf(
  view: View,
  service: Service,
  mount: Mount,
  named: VolumeMount | undefined,
  claims: readonly string[],
  now?: number,
): Warning | undefined {
  const { Spec } = service;
  const path = hostPathOf(mount);
  if (!named && !path) return [`the volume at ${mount.Target} has no name`, useVolume];
  if (path && mount.VolumeOptions?.Subpath) return [`${path} is a single file`, useDirectory];
  if (!named) return [`${path} is a bind mount that "shoal compose up" did not deploy`, useVolume];
  if (named.path && !directoryOf(view, named)) return faultOfPath(view, service, named, now);
  const name = named.nameIn(1);
  if (!named.path && (!named.isLocal || isExternal(view, name)))
    return [
      `volume ${name} uses a volume driver or a network server`,
      'back it up on the system that stores its data',
    ];
  const isGlobal = Spec.Mode.Global ?? Spec.Mode.GlobalJob;
  if (isGlobal || !claims.includes(name))
    return [
      `volume ${name} is not recorded on one node`,
      'run one replica, or give each replica its own volume, without shoal.volume.sticky=false',
    ];
  const volume = volumeNamed(view, name);
  if (volume && !backupServiceOf(view, volume))
    return [`volume ${name} belongs to another stack`, 'set the schedule on a service of that stack'];
  const owner = view.get('node', volume?.NodeID);
  if (!volume || !owner || reportsCopiesOf(owner, volume)) return undefined;
  return [
    `volume ${name} is on node ${nodeName(owner)}, which runs a stock engine or an older shoald`,
    'install the current shoald there',
  ];
}

/** Returns why a host path will not be recorded as a volume. */
function faultOfPath(
  view: View,
  { ID, Spec }: Service,
  mount: VolumeMount,
  now?: number,
): Warning | undefined {
  const { path = '' } = mount;
  if (!mount.isWritable)
    return [`${path} is mounted read-only`, 'set the schedule on the service that writes to it'];
  if (!writtenPaths(Spec, ID).includes(mount)) return [`${path} is not tied to one node`, useVolume];
  if (featureVersionOf(view) < 3)
    return [`${path} is a host directory, and a manager runs a release before 0.4.0`, 'upgrade all managers'];
  const constraints = parseConstraints(Spec.TaskTemplate.Placement?.Constraints);
  const node = view.list('node').find((one) => matchesConstraints(constraints, one));
  if (node && !reportsCopiesOf(node, { Path: path }))
    return [
      `${path} is on node ${nodeName(node)}, which runs a stock engine or a shoald before 0.4.0`,
      'install the current shoald there',
    ];
  const isRefused = view
    .find('task', 'service', ID)
    .filter(({ Private: { RunningSince } }) => now && RunningSince && RunningSince + recordingMs < now)
    .some((task) => unrecordedPaths(view, task).some((one) => one.path === path));
  if (!isRefused) return undefined;
  return [
    `${path} is a single file, or shoald runs in a container and can't see it`,
    `${useDirectory}, run shoald directly on the host`,
  ];
}
