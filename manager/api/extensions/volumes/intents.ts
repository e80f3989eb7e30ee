/** Describes what removing, moving or restoring a volume would do. `view` contains only what the caller may see. */
import { userName } from '../../../../proto/api/volumes.ts';
import { type Snapshot, shortId } from '../../../../proto/backup/snapshot-tags.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import type { ClusterNode, Volume } from '../../../../proto/objects/objects.ts';
import { dumpFile } from '../../../../proto/volumes/backup-requests.ts';
import type { View } from '../../../model/view.ts';
import { listedUsers, oldCopiesOf } from '../../../model/volume-descriptions.ts';
import { volumeNamed } from '../../../model/volumes/claims.ts';
import { copyOn, damageOf, mayHoldData, nodesWithData, ownerName } from '../../../model/volumes/copies.ts';
import { hasData, keptAs } from '../../../model/volumes/operations.ts';
import { isMember, isSwap } from '../../../model/volumes/pairs.ts';
import { usersOf } from '../../../model/volumes/users.ts';
import { about, type Intent } from '../../http/plans.ts';

function identityOf(volume: Volume | undefined) {
  return [volume?.ID, volume?.Generation, volume?.NodeID];
}

function userNames(view: View, names: readonly string[]): string[] {
  return names.flatMap((name) => listedUsers(view, name).map(userName));
}

/** `obstacle` is the reason why the owner can't delete the data. */
export function volumeRemoval(view: View, volume: Volume, obstacle: string | undefined): Intent {
  const [name, owner] = [volume.Spec.Name, ownerName(view, volume)];
  const identity = identityOf(volume);
  if (!hasData(volume))
    return {
      identity,
      effects: [`${name} no longer pins its replica to node ${owner}. No data is deleted.`],
    };
  if (volume.Path)
    return {
      identity,
      effects: [`The cluster forgets volume ${name}. The directory ${volume.Path} stays on node ${owner}.`],
    };
  const effects = [
    obstacle
      ? `The cluster forgets volume ${name}. Its data stays on node ${owner}, which ${obstacle}.`
      : `The data of volume ${name} on node ${owner}${volume.Pair ? ' and in its second copy' : ''} is deleted. This can’t be undone.`,
    ...about(
      nodesWithData(view, name)
        .filter(({ ID }) => ID !== volume.NodeID && (obstacle || !isMember(volume, ID)))
        .map(nodeName),
      (list) => `The copies on these nodes stay until you remove them: ${list}.`,
    ),
    ...about(
      oldCopiesOf(view, name).map(({ Name, Node }) => `${Name} on ${Node}`),
      (list) => `These old copies stay until they are a week old: ${list}.`,
    ),
  ];
  return { identity, effects };
}

export function volumeMove(view: View, volumes: readonly Volume[], target: ClusterNode | undefined): Intent {
  const identity = [volumes.map(identityOf), target?.ID];
  if (!target) return { identity, effects: [] };
  const [from, to] = [ownerName(view, volumes[0]!), nodeName(target)];
  const names = volumes.map(({ Spec }) => Spec.Name);
  if (isSwap(volumes, target.ID))
    return {
      identity,
      effects: [
        ...about(
          names,
          (list) => `Node ${to} gets the primary copy of ${list}, and node ${from} keeps the second copy.`,
        ),
        ...about(userNames(view, names), (list) => `These services stop, and then start on ${to}: ${list}.`),
      ],
    };
  const withData = volumes.filter((one) => hasData(one) && !one.Path).map(({ Spec }) => Spec.Name);
  const effects = [
    ...about(names, (list) => `Moves ${list} from node ${from} to node ${to}.`),
    ...about(
      userNames(view, names),
      (list) => `These services stop while the copy is verified, and then start on ${to}: ${list}.`,
    ),
    ...about(
      withData.filter((name) => mayHoldData(copyOn(target, name))),
      (list) => `Node ${to} already has data named ${list}, which it keeps as an old copy for a week.`,
    ),
    ...(withData.length > 0 ? [`Node ${from} keeps the data as an old copy for a week.`] : []),
    ...about(
      volumes.flatMap(({ Path }) => Path ?? []),
      (list) =>
        `These directories are written on node ${to}, and also stay on node ${from} until you delete them: ${list}.`,
    ),
  ];
  return { identity, effects };
}

function fateOfChanges(view: View, recorded: Volume | undefined): string {
  if (recorded && !view.get('node', recorded.NodeID))
    return `are not restored, and the cluster keeps no copy of them, because node ${recorded.Hostname} was removed`;
  if (recorded && damageOf(view, recorded))
    return `are lost, because node ${ownerName(view, recorded)} no longer has them`;
  return `remain only ${recorded?.Path ? keptAs(recorded) : 'in an old copy, for a week'}`;
}

export function volumeRestore(
  view: View,
  restored: readonly { from: string; to: string; snapshot: Snapshot }[],
  target: ClusterNode,
): Intent {
  const names = restored.map(({ to }) => to);
  const node = nodeName(target);
  const effects = [
    ...restored.map(({ from, to, snapshot }) => {
      const recorded = volumeNamed(view, to);
      const dump =
        from === to || usersOf(view, to).length > 0 ? 'the loaded dump of ' : `the file "${dumpFile}" from `;
      const data = `${snapshot.mode === 'dump' ? dump : ''}snapshot ${shortId(snapshot.id)}`;
      if (!recorded && nodesWithData(view, to).length === 0)
        return `Creates volume ${to} on node ${node} with ${data}.`;
      const move =
        recorded && recorded.NodeID !== target.ID
          ? ` The volume leaves node ${ownerName(view, recorded)}.`
          : '';
      return `Replaces the data of volume ${to} with ${data}, on node ${node}.${move} Changes made since the snapshot ${fateOfChanges(view, recorded)}.`;
    }),
    ...about(
      userNames(view, names),
      (list) => `These services stop after the download, and start with the restored data: ${list}.`,
    ),
    ...about(
      restored[0]!.snapshot.together.filter((name) => !restored.some(({ from }) => from === name)),
      (list) => `These volumes were saved at the same time, but are not restored: ${list}.`,
    ),
  ];
  return { identity: [names.map((name) => identityOf(volumeNamed(view, name))), target.ID], effects };
}
