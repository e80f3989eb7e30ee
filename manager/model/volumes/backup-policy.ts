/** Decides which service's labels control a volume's backups, and which other volumes are backed up at the same time. Pure. */
import {
  type Labels,
  type Service,
  stackLabel,
  type Volume,
  type VolumeOperation,
} from '../../../proto/objects/objects.ts';
import type { RequestedCheck } from '../../../proto/objects/volume.ts';
import { hasCapability } from '../../../proto/options/agent-capabilities.ts';
import type { BackupSchedule } from '../../../proto/options/backup-options.ts';
import { optionLabel, serviceOption } from '../../../proto/options/service-options.ts';
import { isExcluded, isSlotPin, volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Change } from '../change.ts';
import { requireFeatureVersion } from '../feature-version.ts';
import type { View } from '../view.ts';
import { withOperation } from './operations.ts';
import { boundUsersOf, volumesPlacedWith } from './users.ts';

export function hasBackupLabels(labels: Labels): boolean {
  return Object.keys(labels).some((label) => label.startsWith(optionLabel('backup')));
}

/**
 * Chooses among the services that mount the volume and have backup labels. Prefers a service with a schedule, then a service that
 * writes to the volume, then the first by name. A service of another stack is never chosen, because its retention policy would
 * delete this stack's snapshots.
 */
export function backupServiceOf(view: View, volume: Volume): Service | undefined {
  if (isSlotPin(volume.Spec.Name)) return undefined;
  const stack = volume.Spec.Labels[stackLabel];
  const hasSchedule = ({ Spec }: Service) => Number(scheduleOfLabels(Spec.Labels) !== undefined);
  return boundUsersOf(view, volume.Spec.Name)
    .filter(({ service: { ID, Spec }, slot = 1 }) =>
      volumeMountsOf(Spec, ID).some(
        ({ nameIn, target }) => nameIn(slot) === volume.Spec.Name && !isExcluded(Spec, target),
      ),
    )
    .filter(
      ({ service: { Spec } }) =>
        hasBackupLabels(Spec.Labels) && (!stack || Spec.Labels[stackLabel] === stack),
    )
    .sort(
      (left, right) =>
        hasSchedule(right.service) - hasSchedule(left.service) ||
        Number(right.isWritable) - Number(left.isWritable) ||
        left.service.Spec.Name.localeCompare(right.service.Spec.Name),
    )[0]?.service;
}

export function scheduleOfLabels(labels: Labels): BackupSchedule | undefined {
  const text = serviceOption(labels, 'backup');
  return text === undefined ? undefined : { text, timezone: serviceOption(labels, 'backup.timezone') };
}

/** Returns `volume`, followed by the volumes that are saved at the same moment. A database may keep its log in a second volume. */
export function volumesSavedWith(view: View, volume: Volume): Volume[] {
  const service = backupServiceOf(view, volume);
  const others = volumesPlacedWith(view, volume).filter(
    (other) =>
      other.ID !== volume.ID &&
      other.NodeID === volume.NodeID &&
      !other.IsReserved &&
      !isSlotPin(other.Spec.Name) &&
      other.Spec.Labels[stackLabel] === volume.Spec.Labels[stackLabel] &&
      backupServiceOf(view, other)?.ID === service?.ID,
  );
  return [volume, ...others];
}

export interface BackupOperation extends VolumeOperation {
  Kind: 'backup';
  /** Marks a scheduled backup. Failures of manual backups don't count as failed attempts of the scheduled run. */
  IsScheduled?: true;
  Check?: RequestedCheck;
}

/** Reads the parameter `check` of a request for a backup. */
export function requestedCheck(view: View, text: string): RequestedCheck | undefined {
  if (text === '') return undefined;
  if (text !== 'all' && text !== 'repair')
    throw new ShoalError('invalid-argument', `check must be all or repair, not ${JSON.stringify(text)}`);
  requireFeatureVersion(view, 3, 'checking a repository');
  return text;
}

/** Why the volume's node can't check or repair a repository; undefined when it can. */
export function refusalOfCheck(view: View, { NodeID, Hostname }: Volume): string | undefined {
  const labels = view.get('node', NodeID)?.Description.Engine.Labels ?? {};
  if (hasCapability(labels, 'repository-checks')) return undefined;
  return `node ${Hostname} can't check repositories: upgrade it to Shoal 0.4.0 or newer`;
}

/** Returns the changes that start a backup of the volumes. None of the volumes may have an operation in progress. */
export function startBackup(
  volumes: readonly Volume[],
  ID: string,
  now: number,
  isScheduled: boolean,
  Check?: RequestedCheck,
): Change[] {
  const Operation: BackupOperation = {
    ID,
    Kind: 'backup',
    StartedAt: new Date(now).toISOString(),
    Description: 'being backed up',
    ...(isScheduled && { IsScheduled: true }),
    ...(Check && { Check }),
  };
  return withOperation(volumes, Operation);
}
