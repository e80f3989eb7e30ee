/** Decides which service's labels control a volume's backups, which other volumes are backed up at the same time, and which a dump stands for. Pure. */
import {
  type Labels,
  type Mount,
  type Service,
  type ServiceSpec,
  stackLabel,
  type Volume,
  type VolumeOperation,
} from '../../../proto/objects/objects.ts';
import type { RequestedCheck } from '../../../proto/objects/volume.ts';
import type { BackupSchedule } from '../../../proto/options/backup-options.ts';
import { optionLabel, serviceOption } from '../../../proto/options/service-options.ts';
import {
  hostPathOf,
  includesTarget,
  isExcluded,
  isSlotPin,
  type VolumeMount,
  volumeMountsOf,
} from '../../../proto/options/volume-mounts.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { isWithin } from '../../../proto/syntax/host-directory.ts';
import { mountsOf, unmountedPaths } from '../../../proto/volumes/kept-volumes.ts';
import { changingFilesOf } from '../../../proto/volumes/sent-files.ts';
import type { Change } from '../change.ts';
import type { View } from '../view.ts';
import { volumeNamed } from './claims.ts';
import { isSingleFile } from './copies.ts';
import { withOperation } from './operations.ts';
import { boundUsersOf, usersOf, type VolumeUser, volumesPlacedWith } from './users.ts';

export function hasBackupLabels(labels: Labels): boolean {
  return Object.keys(labels).some((label) => label.startsWith(optionLabel('backup')));
}

/** The options on which the services of one volume must agree, because the volume has one backup. */
const sharedOptions = [
  'backup',
  'backup.timezone',
  'backup.keep',
  'backup.mode',
  'backup.maxPause',
  'backup.dump',
  'backup.load',
] as const;

function hasSettings({ Spec }: Service): boolean {
  return sharedOptions.some((option) => optionLabel(option) in Spec.Labels);
}

/** Returns the labels whose values differ. A missing label counts as its default. */
function differingLabels(left: Service | undefined, right: Service | undefined): string[] {
  const valueIn = (service: Service | undefined, option: (typeof sharedOptions)[number]) =>
    JSON.stringify(serviceOption(service?.Spec.Labels ?? {}, option));
  return sharedOptions.filter((option) => valueIn(left, option) !== valueIn(right, option)).map(optionLabel);
}

/** A volume's name, and the stack that it belongs to. */
type NamedVolume = Pick<Volume, 'Spec'>;

/**
 * Returns the services that mount the volume and don't exclude it. A service of another stack is left out, because its retention policy would
 * delete this stack's snapshots.
 */
function savingUsersOf(view: View, { Spec: { Name, Labels } }: NamedVolume): VolumeUser[] {
  if (isSlotPin(Name)) return [];
  const stack = Labels[stackLabel];
  return boundUsersOf(view, Name).filter(({ service: { ID, Spec }, slot = 1 }) => {
    const mounts = [
      ...volumeMountsOf(Spec, ID).filter(({ nameIn }) => nameIn(slot) === Name),
      ...changingFilesOf(Spec).filter(({ volume }) => volume === Name),
    ];
    const isOfStack = !stack || Spec.Labels[stackLabel] === stack;
    return isOfStack && mounts.some(({ target }) => !isExcluded(Spec, target));
  });
}

/** Returns the services with backup settings: first those with a schedule, then those that write to the volume, and then by name. */
function usersWithSettings(view: View, volume: NamedVolume): VolumeUser[] {
  const hasSchedule = ({ Spec }: Service) => Number(scheduleOfLabels(Spec.Labels) !== undefined);
  return savingUsersOf(view, volume)
    .filter(({ service }) => hasSettings(service))
    .sort(
      (left, right) =>
        hasSchedule(right.service) - hasSchedule(left.service) ||
        Number(right.isWritable) - Number(left.isWritable) ||
        left.service.Spec.Name.localeCompare(right.service.Spec.Name),
    );
}

/** Returns the service whose labels control the volume's backups. */
export function backupServiceOf(view: View, volume: NamedVolume): Service | undefined {
  return usersWithSettings(view, volume)[0]?.service;
}

/** Two services that want different backups of one volume. Only the labels of `obeyed` apply. */
export interface Disagreement {
  readonly volume: string;
  readonly obeyed: Service;
  readonly ignored: Service;
  readonly labels: readonly string[];
}

/** Finds the disagreements about a service's volumes. A service that only reads a volume leaves its backups to a service that writes to it. */
export function disagreementsOf(view: View, { ID, Spec }: Service): Disagreement[] {
  if (!hasBackupLabels(Spec.Labels)) return [];
  return [...new Set(volumeMountsOf(Spec, ID).map(({ nameIn }) => nameIn(1)))].flatMap((Name) => {
    // A volume without a record will belong to the service's stack.
    const [first, ...others] = usersWithSettings(
      view,
      volumeNamed(view, Name) ?? { Spec: { Name, Labels: Spec.Labels } },
    );
    return others.flatMap(({ service: ignored, isWritable }) => {
      const obeyed = first!.service;
      const labels = first!.isWritable && !isWritable ? [] : differingLabels(obeyed, ignored);
      return labels.length > 0 && [obeyed.ID, ignored.ID].includes(ID)
        ? { volume: Name, obeyed, ignored, labels }
        : [];
    });
  });
}

export function scheduleOfLabels(labels: Labels): BackupSchedule | undefined {
  const text = serviceOption(labels, 'backup');
  return text === undefined ? undefined : { text, timezone: serviceOption(labels, 'backup.timezone') };
}

/** Whether one backup serves both services. A dump belongs to the task in which it runs. */
function isSameBackup(left: Service | undefined, right: Service | undefined): boolean {
  const hasDump = serviceOption(left?.Spec.Labels ?? {}, 'backup.dump') !== undefined;
  return left?.ID === right?.ID || (!hasDump && differingLabels(left, right).length === 0);
}

/** Returns `volume`, followed by the volumes that are saved at the same moment. A database may keep its log in a second volume. */
export function volumesSavedWith(view: View, volume: Volume): Volume[] {
  const service = backupServiceOf(view, volume);
  const stack = volume.Spec.Labels[stackLabel] ?? service?.Spec.Labels[stackLabel];
  const others = volumesPlacedWith(view, volume).filter(
    (other) =>
      other.ID !== volume.ID &&
      other.NodeID === volume.NodeID &&
      !other.IsReserved &&
      (other.Spec.Labels[stackLabel] ?? stack) === stack &&
      savingUsersOf(view, other).length > 0 &&
      isSameBackup(service, backupServiceOf(view, other)),
  );
  return [volume, ...others];
}

/**
 * Returns those of `names` that are saved together with `volume` before a deploy. While their services are removed, nothing says which of them belong
 * to one database. A restore later brings back only those that a service mounts together.
 */
export function idleVolumesWith(view: View, volume: Volume, names: readonly string[]): Volume[] {
  const isIdle = ({ Spec, Operation }: Volume) => !Operation && usersOf(view, Spec.Name).length === 0;
  if (!isIdle(volume)) return [];
  return [...new Set(names)]
    .flatMap((name) => volumeNamed(view, name) ?? [])
    .filter((other) => other.ID !== volume.ID && other.NodeID === volume.NodeID && isIdle(other));
}

/** Returns the services whose data a backup of these volumes must cover. */
export function servicesSavedWith(view: View, volumes: readonly Volume[]): Service[] {
  const chosen = volumes[0] && backupServiceOf(view, volumes[0]);
  const users = volumes
    .flatMap((volume) => savingUsersOf(view, volume))
    .filter(
      ({ service, isWritable }) =>
        (chosen ? hasSettings(service) : isWritable) && isSameBackup(chosen, service),
    );
  return [...new Set(users.map(({ service }) => service))];
}

/** Returns the mounts that may hold a service's data. `imageVolumes` are the paths that its image declares with VOLUME. */
export function dataMountsOf(spec: ServiceSpec, imageVolumes: readonly string[] = []): Mount[] {
  const isInMemory = ({ VolumeOptions }: Mount) => VolumeOptions?.DriverConfig?.Options?.type === 'tmpfs';
  return [
    ...mountsOf(spec).filter((mount) => (mount.Type === 'volume' && !isInMemory(mount)) || hostPathOf(mount)),
    ...unmountedPaths(spec, imageVolumes).map((Target): Mount => ({ Type: 'volume', Target })),
  ];
}

/** Returns the service's directories that are saved and contain `path`. A file in such a directory needs no record, which would keep the directory from moving. */
export function mountsAround({ ID, Spec }: Service, path: string): VolumeMount[] {
  return volumeMountsOf(Spec, ID).filter(
    (mount) =>
      mount.path &&
      mount.path !== path &&
      isWithin(mount.path, path) &&
      mount.isWritable &&
      !isExcluded(Spec, mount.target),
  );
}

/**
 * Whether a service's dump stands for the whole volume, so that its files are not saved. Without the label, even an excluded mount leaves that open,
 * because it may be the database.
 */
export function isDumped(
  view: View,
  { ID, Spec }: Service,
  name: string,
  imageVolumes?: readonly string[],
): boolean {
  const user = usersOf(view, name).find(({ service }) => service.ID === ID);
  if (!user || isSingleFile(view, name)) return false;
  const written = dataMountsOf(Spec, imageVolumes).filter(({ ReadOnly }) => !ReadOnly);
  const named = serviceOption(Spec.Labels, 'backup.dumpOf');
  const targets = volumeMountsOf(Spec, ID)
    .filter(({ nameIn }) => nameIn(user.slot ?? 1) === name)
    .map(({ target }) => target);
  const isCovered = ({ Target, VolumeOptions }: Mount) =>
    !VolumeOptions?.Subpath && (named.length > 0 ? includesTarget(named, Target) : written.length === 1);
  const own = written.filter(({ Target }) => targets.includes(Target));
  return own.length > 0 && own.every(isCovered);
}

export interface BackupOperation extends VolumeOperation {
  Kind: 'backup';
  /** Marks a scheduled backup. Failures of manual backups don't count as failed attempts of the scheduled run. */
  IsScheduled?: true;
  /** Marks a backup before a deploy. The deploy judges the mounts without a record itself, because its file may exclude them. */
  IsForDeploy?: true;
  Check?: RequestedCheck;
}

/** Reads the parameter `check` of a request for a backup. */
export function requestedCheck(text: string): RequestedCheck | undefined {
  if (text === '') return undefined;
  if (text !== 'all' && text !== 'repair')
    throw new ShoalError('invalid-argument', `check must be all or repair, not ${JSON.stringify(text)}`);
  return text;
}

/** Returns the changes that start a backup of the volumes. None of the volumes may have an operation in progress. */
export function startBackup(
  volumes: readonly Volume[],
  ID: string,
  now: number,
  purpose: Pick<BackupOperation, 'IsScheduled' | 'IsForDeploy' | 'Check'> = {},
): Change[] {
  const Operation: BackupOperation = {
    ID,
    Kind: 'backup',
    StartedAt: new Date(now).toISOString(),
    Description: 'being backed up',
    ...purpose,
  };
  return withOperation(volumes, Operation);
}
