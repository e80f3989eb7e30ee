/** Finds the data that a service's backups don't save. Pure. */

import type { MountWarning } from '../../../proto/api/volumes.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { Mount, Service } from '../../../proto/objects/objects.ts';
import { backupSettingsOf } from '../../../proto/options/backup-options.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import {
  hostPathOf,
  isExcluded,
  type VolumeMount,
  volumeMountsOf,
} from '../../../proto/options/volume-mounts.ts';
import { featureVersionOf } from '../feature-version.ts';
import type { View } from '../view.ts';
import { backupServiceOf, scheduleOfLabels } from './backup-policy.ts';
import { claimsOfSlot, directoryOf, volumeNamed } from './claims.ts';
import { isExternal, isStoredOnNodes, reportsCopiesOf } from './copies.ts';
import { unrecordedPaths, writtenPaths } from './directories.ts';

export const backupLabel = /^shoal\.backup(\.|$)/;
const placementLabel = /^shoal\.volume\.(sticky|overlap)$/;

type Warning = readonly [message: string, remedy: string];

function describe({ Spec }: Service, [Message, Remedy]: Warning): MountWarning {
  return { Service: Spec.Name, Message, Remedy };
}

/** A compose file has three places for labels, and only the service's labels work as options. */
export function labelWarning({ Spec }: Service): Warning | undefined {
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
  if (!named.path && (named.isLocal ? isExternal(view, name) : !isStoredOnNodes(view, name)))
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
