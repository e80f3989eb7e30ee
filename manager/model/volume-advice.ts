/** Decides which remedies can end the problem of a volume now, and in which order they are offered. Pure. */
import type { Remedy } from '../../proto/api/problems.ts';
import type { ListedOldCopy, VolumeState } from '../../proto/api/volumes.ts';
import { nodeName } from '../../proto/objects/node.ts';
import type { Volume } from '../../proto/objects/objects.ts';
import { isSlotPin } from '../../proto/options/volume-mounts.ts';
import { readOnly } from '../../proto/problems/remedies.ts';
import type { View } from './view.ts';
import { nodesWithData, ownerName } from './volumes/copies.ts';
import { presentUsersOf } from './volumes/present-users.ts';

/** A volume whose state is `ready` or `reserved` has the problem that its node is drained. */
export function volumeAdvice(
  view: View,
  volume: Volume,
  state: VolumeState,
  oldCopies: readonly ListedOldCopy[],
): Remedy[] {
  const [name, owner] = [volume.Spec.Name, ownerName(view, volume)];
  if (state === 'ready' || state === 'reserved') {
    return [
      { Text: 'to end the drain', Command: `shoal node update --availability active ${owner}` },
      { Text: `or: shoal volume move ${name} NODE` },
    ];
  }
  return [
    ...(state === 'node-removed' && !isSlotPin(name) ? [{ Text: 'join that machine to the cluster' }] : []),
    ...(state === 'node-down' ? [{ Text: `start ${owner}` }] : []),
    ...(state === 'replaced'
      ? [{ Text: 'to use that copy', Command: `shoal volume assign ${name} ${owner}` }]
      : []),
    ...waysWithout(view, volume, state, oldCopies),
  ];
}

function waysWithout(
  view: View,
  { Spec: { Name }, NodeID }: Volume,
  state: VolumeState,
  oldCopies: readonly ListedOldCopy[],
): Remedy[] {
  const force = state === 'node-down' || state === 'node-removed' ? '--force ' : '';
  if (presentUsersOf(view, Name).length === 0)
    return [{ Text: 'if it is no longer needed', Command: `shoal volume rm ${force}${Name}` }];
  if (isSlotPin(Name)) return [{ Text: `to use another node: shoal volume assign ${Name} NODE` }];
  const others = nodesWithData(view, Name).filter(({ ID }) => ID !== NodeID);
  const copy = oldCopies.find(({ IsNodeDown }) => !IsNodeDown);
  return [
    ...others.map((node) => ({
      Text: `to use another copy (see shoal volume inspect --pretty ${Name})`,
      Command: `shoal volume assign ${Name} ${nodeName(node)}`,
    })),
    ...(copy
      ? [{ Text: `go back to the old copy ${copy.Name} on ${copy.Node} (docs/volumes.md, "Old copies")` }]
      : []),
    { Text: `to restore a backup: shoal volume restore ${Name} --node NODE --force` },
    { Text: `to start without the data: shoal volume assign ${Name} NODE --empty` },
  ];
}

/** For a name without a record, of which several nodes have data. */
export function choiceAdvice(_view: View, name: string): Remedy[] {
  return [
    readOnly('to compare them', `shoal volume inspect --pretty ${name}`),
    { Text: `to choose one: shoal volume assign ${name} NODE` },
  ];
}
