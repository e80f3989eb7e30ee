/** Finds the data that a service's backups don't save. Pure. */

import type { MountWarning } from '../../../proto/api/volumes.ts';
import { nodeName, runsShoald } from '../../../proto/objects/node.ts';
import { type Mount, type Service, stackLabel } from '../../../proto/objects/objects.ts';
import { backupSettingsOf } from '../../../proto/options/backup-options.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import {
  hostPathOf,
  isExcluded,
  mountsLocalDevice,
  type VolumeMount,
  volumeMountsOf,
} from '../../../proto/options/volume-mounts.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { View } from '../view.ts';
import { type Disagreement, dataMountsOf, mountsAround, scheduleOfLabels } from './backup-policy.ts';
import { claimsOfSlot, directoryOf, volumeNamed } from './claims.ts';
import { isExternal, isOnOwnDisk, isStoredOnNodes } from './copies.ts';
import { describeOwnCopy, unrecordedPaths, writtenPaths } from './directories.ts';
import { isSingle } from './rules.ts';

export const backupLabel = /^shoal\.backup(\.|$)/;
const placementLabel = /^shoal\.volume\.(sticky|overlap)$/;

type Warning = readonly [message: string, remedy: string];

function describe({ Spec }: Service, [Message, Remedy]: Warning): MountWarning {
  return { Service: Spec.Name, Message, Remedy };
}

/** Only the service's labels work as options. Shoal's compiler moves a container's labels there, but Docker's doesn't. */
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
  `an admin sets one with ${shoal} swarm update --backup-target TARGET --backup-secret SECRET`,
];
const noNamedVolume: Warning = [
  'it mounts no named volume',
  'mount a named volume at each path where the service keeps data, including any VOLUME of its image',
];

/** When the mounts are judged: in a backup that runs, or for later backups at the time `now`. Without either, a service is about to be deployed. */
interface Moment {
  readonly now?: number | undefined;
  /** Set in a backup, which has asked the node for the paths that the image declares with VOLUME. */
  readonly imageVolumes?: readonly string[];
}

/** Describes the data that a service's scheduled backups don't save. Each message completes "it has a backup schedule, but …". */
export function unsavedData(view: View, service: Service, now?: number): MountWarning[] {
  const { Spec } = service;
  if (!scheduleOfLabels(Spec.Labels)) return [];
  if (!backupSettingsOf(view.cluster()?.Spec.Labels)) return [describe(service, noTarget)];
  const mounts = dataMountsOf(Spec);
  if (mounts.length === 0) return [describe(service, noNamedVolume)];
  const wanted = mounts.filter(({ ReadOnly }) => !ReadOnly || mounts.length === 1);
  return warningsOf(view, service, wanted, { now });
}

/** Describes the writable mounts with data on a node that a backup can't save. Each of them makes a backup of the service fail. */
export function unsavedMounts(view: View, service: Service, moment: Moment = {}): MountWarning[] {
  const written = dataMountsOf(service.Spec, moment.imageVolumes).filter(
    (mount) => !mount.ReadOnly && !isOnServer(view, service, mount),
  );
  return warningsOf(view, service, written, moment);
}

function warningsOf(view: View, service: Service, mounts: readonly Mount[], moment: Moment): MountWarning[] {
  return mounts.flatMap((mount) => {
    const [fault, remedy] =
      (!isExcluded(service.Spec, mount.Target) && faultOf(view, service, mount, moment)) || [];
    const silence = `add ${mount.Target} to the label shoal.backup.exclude if it needs no backup`;
    return fault ? describe(service, [`${fault}, so it is not backed up`, `${remedy}, or ${silence}`]) : [];
  });
}

export function describeDisagreement({ volume, obeyed, ignored, labels }: Disagreement): MountWarning {
  return describe(ignored, [
    `service ${obeyed.Spec.Name} also controls the backups of volume ${volume}, and has other values for ${labels.join(', ')}`,
    'keep the labels shoal.backup* on one of the two services, give both the same values, or add the mount to the label shoal.backup.exclude of one service',
  ]);
}

/** Returns what the cluster would record for a mount. */
function volumeMountOf(view: View, { ID, Spec }: Service, { Target }: Mount): VolumeMount | undefined {
  const mounts = volumeMountsOf(Spec, ID).filter(({ target }) => target === Target);
  return mounts.find(({ nameIn }) => isStoredOnNodes(view, nameIn(1))) ?? mounts.at(-1);
}

/** Whether a volume driver or a file server has the mount's data, and no node. */
function isOnServer(view: View, service: Service, mount: Mount): boolean {
  const named = volumeMountOf(view, service, mount);
  if (!named || volumeNamed(view, named.nameIn(1))) return false;
  const name = named.nameIn(1);
  // A volume that was created by hand has options that the spec doesn't show.
  if (isOnOwnDisk(view, name)) return false;
  if (named.isLocal || named.isBind) return isExternal(view, name);
  const { Name: driver, Options = {} } = mount.VolumeOptions?.DriverConfig ?? {};
  return !mountsLocalDevice(driver, Options) && !isStoredOnNodes(view, name);
}

const useVolume = `mount a named volume instead, and fill it with "${shoal} volume import NAME PATH"`;

function faultOf(view: View, service: Service, mount: Mount, moment: Moment): Warning | undefined {
  const { ID, Spec } = service;
  const named = volumeMountOf(view, service, mount);
  const path = hostPathOf(mount);
  if (!named && !path) return [`the volume at ${mount.Target} has no name`, useVolume];
  if (!named) return [`${path} is not tied to one node`, useVolume];
  const name = named.nameIn(1);
  if (isOnServer(view, service, mount))
    return [
      named.path
        ? `${named.path} is on a file server`
        : `volume ${name} uses a volume driver or a network server`,
      'back it up on the system that stores its data',
    ];
  const ownCopy = describeOwnCopy(view, service, named);
  if (ownCopy) return [ownCopy, 'give each replica a named volume instead, such as data-{{.Task.Slot}}'];
  if (named.path && !directoryOf(view, named)) {
    const isCovered = mountsAround(service, named.path).some((outer) => directoryOf(view, outer));
    return isCovered ? undefined : faultOfPath(view, service, named, moment);
  }
  if (!named.path && (named.isLocal ? isExternal(view, name) : !isStoredOnNodes(view, name)))
    return [`volume ${name} has options that mount a directory or a disk of its node`, useVolume];
  const isGlobal = Spec.Mode.Global ?? Spec.Mode.GlobalJob;
  const isClaimed = (Slot: number) =>
    claimsOfSlot(view, { ServiceID: ID, Slot }, Spec).includes(named.nameIn(Slot));
  if (isGlobal || !isClaimed(1) || (!isSingle(Spec) && !isClaimed(2)))
    return [
      `volume ${name} is not recorded on one node`,
      'run one replica, or give each replica its own volume, without shoal.volume.sticky=false',
    ];
  const volume = volumeNamed(view, name);
  const stack = volume?.Spec.Labels[stackLabel];
  if (stack && stack !== Spec.Labels[stackLabel])
    return [`volume ${name} belongs to another stack`, 'set the schedule on a service of that stack'];
  const owner = view.get('node', volume?.NodeID);
  if (!volume || !owner || runsShoald(owner)) return undefined;
  return [`volume ${name} is on node ${nodeName(owner)}, which is a stock engine`, 'install shoald there'];
}

/** Returns why a host path will not be recorded as a volume. */
function faultOfPath(
  view: View,
  { ID, Spec }: Service,
  mount: VolumeMount,
  { now, imageVolumes }: Moment,
): Warning | undefined {
  const { path = '' } = mount;
  if (!mount.isWritable)
    return [`${path} is mounted read-only`, 'set the schedule on the service that writes to it'];
  if (!writtenPaths(view, Spec, ID).includes(mount)) return [`${path} is not tied to one node`, useVolume];
  const constraints = parseConstraints(Spec.TaskTemplate.Placement?.Constraints);
  const node = mount.pin
    ? view.get('node', volumeNamed(view, mount.pin)?.NodeID)
    : view.list('node').find((candidate) => matchesConstraints(constraints, candidate));
  if (node && !runsShoald(node))
    return [`${path} is on node ${nodeName(node)}, which is a stock engine`, 'install shoald there'];
  const isRefused = view
    .find('task', 'service', ID)
    .filter(({ Private: { RunningSince } }) => now && RunningSince && RunningSince + recordingMs < now)
    .some((task) => unrecordedPaths(view, task).some((unrecorded) => unrecorded.path === path));
  if (!isRefused && !imageVolumes) return undefined;
  return [
    `its node has not reported a directory or a regular file at ${path}`,
    'start the service, on a node whose shoald is current and runs outside of a container',
  ];
}
