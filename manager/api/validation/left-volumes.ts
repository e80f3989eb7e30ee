/** Tells users where their data stays when an update or rollback changes or removes a service's mount at a path. Pure. */
import type { Mount, Service } from '../../../proto/objects/objects.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Change } from '../../model/change.ts';
import type { View } from '../../model/view.ts';
import { volumeNamed } from '../../model/volumes/claims.ts';
import { damageOf, nodesWithData, ownerName } from '../../model/volumes/copies.ts';

export function leftVolumeWarnings(view: View, changes: readonly Change[]): string[] {
  return changes.flatMap((change) =>
    change.kind === 'service' && change.op === 'update' ? leftVolumes(view, change.object) : [],
  );
}

function leftVolumes(before: View, service: Service): string[] {
  const former = before.get('service', service.ID);
  if (!former || serviceOption(service.Spec.Labels, 'volume.sticky') === false) return [];
  const [was, now] = [namedMounts(former), namedMounts(service)];
  return was.flatMap(({ name, isLocal, mount: { Target, ReadOnly } }) => {
    const volume = volumeNamed(before, name);
    if (!volume || volume.IsReserved || damageOf(before, volume)) return [];
    if (ReadOnly || now.some((one) => one.name === name)) return [];
    const next = now.find(({ mount }) => mount.Target === Target);
    const isNew =
      next?.isLocal && !volumeNamed(before, next.name) && nodesWithData(before, next.name).length === 0;
    const present = next ? `; it is now ${isNew ? 'the empty ' : ''}volume ${next.name}` : '';
    const copy = `, or replace the data of ${next?.name} with \`${shoal} volume copy --force ${name} ${next?.name}\``;
    return `service ${service.Spec.Name}: ${Target} was mounted from ${volume.Path ?? `volume ${name}`}, which keeps its data on node ${ownerName(before, volume)}${present}. To continue with that data, mount ${volume.Path ?? name} again${isLocal && next?.isLocal ? copy : ''}`;
  });
}

/** Returns the service's named mounts, with the names that they have in the first slot. */
function namedMounts({ ID, Spec }: Service): { name: string; isLocal: boolean; mount: Mount }[] {
  const { Mounts = [] } = Spec.TaskTemplate.ContainerSpec ?? {};
  return volumeMountsOf(Spec, ID).map(({ nameIn, isLocal, target }) => ({
    name: nameIn(1),
    isLocal,
    mount: Mounts.find(({ Target }) => Target === target)!,
  }));
}
