/** Computes the warnings about mounts and backups in the response to a service change. Pure. */

import type { MountWarning } from '../../../proto/api/volumes.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { capital } from '../../../proto/syntax/wording.ts';
import type { Change } from '../../model/change.ts';
import type { View } from '../../model/view.ts';
import { type Disagreement, disagreementsOf, scheduleOfLabels } from '../../model/volumes/backup-policy.ts';
import { claimsOfSlot, volumeNamed } from '../../model/volumes/claims.ts';
import { copyOn, nodesWithData } from '../../model/volumes/copies.ts';
import { lastUses } from '../../model/volumes/last-use.ts';
import { mountWarnings } from '../../model/volumes/mount-warnings.ts';
import { backupLabel, describeDisagreement, unsavedData } from '../../model/volumes/unsaved-data.ts';
import { SpeculativeView } from '../../store/speculative-view.ts';
import { leftVolumeWarnings } from './left-volumes.ts';

/** Only this many slots are checked, because a service may have any number of replicas and the check must not block the manager. */
const checkedSlots = 100;

/** Returns the warnings for the services that `specs` name, in their state after `changes`. Throws if their backup labels come to disagree. */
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
  const services = mounting.flatMap(({ Name }) => after.find('service', 'name', Name));
  for (const service of services) requireAgreement(view, after, service);
  return services
    .flatMap((service) => [
      ...mountWarnings(after, service),
      ...unsavedData(after, service).map((one) => ({
        ...one,
        Message: `it has a backup schedule, but ${one.Message}`,
      })),
      ...endedBackups(view, service),
      ...doubtfulAdoptions(after, service),
    ])
    .map(({ Service, Message, Remedy }) => `service ${Service}: ${Message}. ${capital(Remedy)}`)
    .concat(left);
}

/** A disagreement that is already stored doesn't block other changes. It is listed as a problem. */
function requireAgreement(before: View, after: View, service: Service): void {
  const keysOf = ({ volume, obeyed, ignored, labels }: Disagreement) =>
    labels.map((label) =>
      JSON.stringify([volume, label, ...[obeyed, ignored].map(({ ID, Spec }) => [ID, Spec.Labels[label]])]),
    );
  const former = before.get('service', service.ID);
  const stored = former ? disagreementsOf(before, former).flatMap(keysOf) : [];
  const added = disagreementsOf(after, service).find((found) =>
    keysOf(found).some((key) => !stored.includes(key)),
  );
  if (!added) return;
  const { Service, Message, Remedy } = describeDisagreement(added);
  throw new ShoalError('invalid-argument', `service ${Service}: ${Message}. ${capital(Remedy)}`);
}

/**
 * Warns when a service is about to adopt a copy that may be left over from a removed volume. This can't be an error, because
 * valid data in a restored or new cluster also has unknown markers.
 */
function doubtfulAdoptions(view: View, { ID, Spec }: Service): MountWarning[] {
  const slots = Array.from(
    { length: Math.min(Spec.Mode.Replicated?.Replicas ?? 1, checkedSlots) },
    (_, at) => at + 1,
  );
  const names = new Set(slots.flatMap((Slot) => claimsOfSlot(view, { ServiceID: ID, Slot }, Spec)));
  return [...names].flatMap((name) => {
    const [node, ...others] = volumeNamed(view, name) ? [] : nodesWithData(view, name);
    if (!node || others.length > 0 || lastUses(view, name).length > 0) return [];
    if (!copyOn(node, name)?.Marker && view.find('removedVolume', 'name', name).length === 0) return [];
    return {
      Service: Spec.Name,
      Message: `it starts on the existing volume ${name} on node ${nodeName(node)}, which may be left over from a removed volume or an earlier cluster`,
      Remedy: `if it has started on the wrong data, remove the service, run "${shoal} volume rm ${name}", and deploy it again`,
    };
  });
}

/** Warns about lost backup labels. `docker stack deploy` replaces all labels, even labels set with flags. `before` is the store before the change. */
function endedBackups(before: View, { ID, Spec }: Service): MountWarning[] {
  const former = before.get('service', ID)?.Spec.Labels ?? {};
  const lost = Object.keys(former).filter((label) => backupLabel.test(label) && !(label in Spec.Labels));
  if (lost.length === 0) return [];
  const effect = lost.includes('shoal.backup') ? 'its scheduled backups stop' : 'its backups change';
  const Remedy = 'to keep a label, put it in the compose file';
  return [
    {
      Service: Spec.Name,
      Message: `${effect}, because this update removes these labels: ${lost.join(', ')}`,
      Remedy,
    },
  ];
}
