/** Describes the copies of a replicated volume for users. Pure. */
import type { Remedy } from '../../../proto/api/problems.ts';
import type { ListedMirror } from '../../../proto/api/volumes.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Volume } from '../../../proto/objects/objects.ts';
import { membersOf } from '../../../proto/objects/pair.ts';
import { readOnly } from '../../../proto/problems/remedies.ts';
import { nodeNameById, type View } from '../view.ts';
import { hasGoneBack, mirrorOn } from './pairs.ts';

/** Returns the copies of a replicated volume, with the primary first. */
export function listedMirrors(view: View, volume: Volume): ListedMirror[] {
  const { Pair: pair } = volume;
  return (pair ? membersOf(pair) : [volume.NodeID]).map((NodeID) => {
    const { Error: error, Warning } = mirrorOn(view, NodeID, volume) ?? {};
    const Role = NodeID === volume.NodeID ? 'primary' : 'secondary';
    const isBehind = Role === 'secondary' && pair?.State === 'behind';
    const Percent = isBehind ? mirrorOn(view, volume.NodeID, volume)?.Percent : undefined;
    return {
      NodeID,
      Node: nodeNameById(view, NodeID),
      Role,
      State: stateOf(view, volume, NodeID),
      ...(Percent !== undefined && { Percent }),
      ...(error && { Error: error }),
      ...(Warning && { Warning }),
    };
  });
}

function stateOf(view: View, volume: Volume, nodeId: NodeId): ListedMirror['State'] {
  const { State = 'outdated', Inquiry, AddedIn } = volume.Pair ?? {};
  const status = mirrorOn(view, nodeId, volume);
  const isPrimary = nodeId === volume.NodeID;
  if ((view.get('node', nodeId)?.Status.State ?? 'down') === 'down') return 'node-down';
  if (!isPrimary && State === 'outdated' && (!status || (AddedIn && status.Bytes === 0 && !status.Error)))
    return 'connecting';
  if (volume.Pair && (!status || status.Disk === 'failed')) return 'failed';
  if (Inquiry !== undefined) return 'unconfirmed';
  if (isPrimary || State === 'current')
    return !status || status.Disk === 'complete' ? 'current' : 'unconfirmed';
  if (State === 'outdated') return 'outdated';
  return status?.Link === 'lagging' || status?.Link === 'equal' ? 'catching-up' : 'connecting';
}

/** Returns the steps that fail or hang on the volume's nodes, each with the remedy. The last report of a node that is down doesn't count. */
export function failingSteps(view: View, volume: Volume): { cause: string; remedy: Remedy }[] {
  return listedMirrors(view, volume)
    .filter(({ State, Error: error }) => error && State !== 'node-down')
    .map(({ Node, Error: error }) => ({
      cause: `on node ${Node}, ${error}`,
      remedy: readOnly(
        'shoald repeats the step that fails, and continues once its cause is fixed; to see the details',
        'journalctl -u shoald -n 50; dmesg | grep drbd',
        Node,
      ),
    }));
}

/** Returns why tasks can't use a replicated volume whose primary's node is up, or undefined if they can or soon will. */
export function pairObstacle(view: View, volume: Volume): string | undefined {
  const { Pair: pair } = volume;
  const status = mirrorOn(view, volume.NodeID, volume);
  if (!pair || !status || status.Role === 'serving') return undefined;
  const [first, second] = membersOf(pair).map((id) => nodeNameById(view, id));
  const peer = mirrorOn(view, pair.Secondary, volume);
  const isPeerAway =
    (view.get('node', pair.Secondary)?.Status.State ?? 'down') === 'down' || !peer || peer.Disk === 'failed';
  if (pair.Inquiry !== undefined && isPeerAway)
    return `the managers may have lost changes of its record, so it waits until node ${second ?? first} has said which copy is current`;
  if (hasGoneBack(status, peer))
    return `its copy on node ${first} has lost writes, as happens when a host is restored from a snapshot, and no other copy is known to be current`;
  if (pair.State !== 'outdated' && status.Disk !== 'complete' && isPeerAway)
    return `its copy on node ${first} may have missed writes during a reboot or a disk failure, so it waits for the copy on node ${second}`;
  return status.Error && !pair.IsHandover ? `node ${first} can't mount it: ${status.Error}` : undefined;
}
