/** The warnings about mounts and backups that a change of services returns. Pure. */

import type { MountWarning } from '../../../proto/api/volumes.ts';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import type { Change } from '../../model/change.ts';
import type { View } from '../../model/view.ts';
import { scheduleOfLabels } from '../../model/volumes/backup-policy.ts';
import { backupLabel, mountWarnings, unsavedData } from '../../model/volumes/mount-warnings.ts';
import { SpeculativeView } from '../../store/speculative-view.ts';
import { leftVolumeWarnings } from './left-volumes.ts';

/** The warnings for the services with the names of `specs`, as they will be after `changes`. */
export function mountWarningsAfter(
  view: View,
  changes: readonly Change[],
  specs: readonly ServiceSpec[],
): string[] {
  const mounting = specs.filter(
    ({ TaskTemplate, Labels }) => TaskTemplate.ContainerSpec?.Mounts?.length || scheduleOfLabels(Labels),
  );
  const left = leftVolumeWarnings(view, changes);
  if (mounting.length === 0) return left;
  const after = new SpeculativeView(view);
  // Changes that can't be applied are refused later, with their own error.
  if (!after.apply({ now: 0, changes }).ok) return [];
  return mounting
    .flatMap(({ Name }) => after.find('service', 'name', Name))
    .flatMap((service) => [
      ...mountWarnings(after, service),
      ...unsavedData(after, service).map((one) => ({
        ...one,
        Message: `it has a backup schedule, but ${one.Message}`,
      })),
      ...endedBackups(view, service),
    ])
    .map(({ Service, Message, Remedy }) => `service ${Service}: ${Message}. ${capitalized(Remedy)}`)
    .concat(left);
}

function capitalized(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** A deploy replaces all labels, also those that were set with flags. `before` is the store without the change. */
function endedBackups(before: View, { ID, Spec }: Service): MountWarning[] {
  const former = before.get('service', ID)?.Spec.Labels ?? {};
  const lost = Object.keys(former).filter((label) => backupLabel.test(label) && !(label in Spec.Labels));
  if (lost.length === 0) return [];
  const effect = lost.includes('shoal.backup') ? 'its scheduled backups end' : 'its backups change';
  const Remedy = 'to keep a label, put it under deploy.labels in the compose file';
  return [{ Service: Spec.Name, Message: `${effect}, because it loses ${lost.join(', ')}`, Remedy }];
}
