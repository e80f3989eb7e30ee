/** Lists and describes the volume copies on nodes, except for the current data of recorded volumes. Pure. */
import type { OtherCopy } from '../../../../proto/api/volumes.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import type { ClusterNode, Service, Volume, VolumeCopy } from '../../../../proto/objects/objects.ts';
import { volumeMountsOf } from '../../../../proto/options/volume-mounts.ts';
import {
  oldCopyKeptMs,
  operationOfStaging,
  timeOfOldCopy,
  withoutOldCopySuffix,
} from '../../../../proto/volumes/copy-names.ts';
import type { View } from '../../../model/view.ts';
import { volumeNamed } from '../../../model/volumes/claims.ts';
import { damageOf, isRemovedCopy, mayHoldData } from '../../../model/volumes/copies.ts';
import { isMember } from '../../../model/volumes/pairs.ts';
import { isRejoinedOwner } from '../../../model/volumes/rejoined-owner.ts';
import { boundUsersOf, presentUsersOf } from '../../../model/volumes/users.ts';

/** Volumes that neither the cluster nor a stack created belong to the user, and are omitted. */
export function otherCopies(view: View): OtherCopy[] {
  return view.list('node').flatMap((node) =>
    (node.Volumes ?? []).flatMap((copy) => {
      const isData = mayHoldData(copy) && !copy.IsExternal && operationOfStaging(copy.Name) === undefined;
      const volume = volumeNamed(view, copy.Name);
      const isOwner = volume && (volume.NodeID === node.ID || isMember(volume, node.ID));
      if (!isData || isOwner) return [];
      const other = otherCopy(view, node, copy);
      const isKnown = copy.Stack || copy.Marker || !['unused', 'in-use'].includes(other.Status);
      return isKnown ? [other] : [];
    }),
  );
}

export function otherCopy(view: View, node: ClusterNode, copy: VolumeCopy): OtherCopy {
  const { Name, Stack = '', Path } = copy;
  const Status = statusOf(view, node, copy);
  const retiredAt = Status === 'old' ? timeOfOldCopy(Name) : undefined;
  const volume =
    Path && Status === 'old'
      ? view.list('volume').find((one) => one.Path === withoutOldCopySuffix(Path))
      : volumeNamed(view, withoutOldCopySuffix(Name));
  return {
    Name,
    Stack,
    ...(Path && { Path }),
    NodeID: node.ID,
    Node: nodeName(node),
    IsNodeDown: node.Status.State === 'down',
    Status,
    IsLastResort: Status !== 'removed' && lacksCurrentData(view, volume),
    ...(volume?.Spec.Name === Name && isRejoinedOwner(view, volume, node) && { IsRejoined: true }),
    ...(retiredAt !== undefined && { KeptUntil: new Date(retiredAt + oldCopyKeptMs).toISOString() }),
  };
}

function statusOf(view: View, node: ClusterNode, { Name, Marker, Path }: VolumeCopy): OtherCopy['Status'] {
  if (isRemovedCopy(view, node, Name)) return 'removed';
  const volume = volumeNamed(view, Name);
  const bound = volume ? boundUsersOf(view, Name).map(({ service }) => service.ID) : [];
  const isMounted = presentUsersOf(view, Name).some(({ service }) => !bound.includes(service.ID));
  if (isMounted || (!volume && isMountedByTemplate(view, node, Name))) return 'in-use';
  if (volume) return Marker?.ID === volume.ID ? 'outdated' : 'unknown';
  return timeOfOldCopy(Path ?? Name) === undefined ? 'unused' : 'old';
}

/** Volume names that depend on a task's node or id are not indexed, so they are matched by prefix. */
function isMountedByTemplate(view: View, node: ClusterNode, name: string): boolean {
  const mayMount = ({ ID, Spec }: Service) =>
    volumeMountsOf(Spec, ID).some(({ scope, nameIn }) =>
      scope === 'node' || scope === 'task'
        ? name.startsWith(nameIn(1).split(/NODE|TASK|\d/)[0]!)
        : nameIn(node.ID) === name && scope === 'slot',
    );
  return view.find('task', 'node', node.ID).some(({ ServiceID }) => {
    const service = view.get('service', ServiceID);
    return service !== undefined && mayMount(service);
  });
}

function lacksCurrentData(view: View, volume: Volume | undefined): boolean {
  if (!volume) return false;
  const owner = view.get('node', volume.NodeID);
  return !owner || owner.Status.State === 'down' || damageOf(view, volume) !== undefined;
}
