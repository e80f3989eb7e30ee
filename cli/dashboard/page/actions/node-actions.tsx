/** Drains and activates a node. */

import type { NodeRow } from '../../../../proto/api/overview.ts';
import { type ListedVolume, userName } from '../../../../proto/api/volumes.ts';
import type { ClusterNode } from '../../../../proto/objects/objects.ts';
import { useApi } from '../data/api.ts';
import { isAdmin, nodes, tasksOn } from '../data/cluster.ts';
import { counted } from '../data/text.ts';
import { Action, Dialog } from './dialog.tsx';
import { changeSpec } from './spec-change.ts';

/** Returns the name or id that identifies the node in a command line. Host names need not be unique. */
export function nodeReference({ ID, Name }: NodeRow): string {
  return nodes.value.some((other) => other.Name === Name && other.ID !== ID) ? ID : Name;
}

export function NodeActions({ node }: { node: NodeRow }) {
  if (!isAdmin.value) return null;
  const { ID, Name } = node;
  const reference = nodeReference(node);
  const set = async (availability: 'drain' | 'active') => {
    await changeSpec<ClusterNode>(`/nodes/${ID}`, (spec) => {
      spec.Availability = availability;
      // A label left by an earlier `node drain --now` would make this drain stop all tasks at once.
      if (availability === 'drain') delete spec.Labels['shoal.drain'];
    });
    return `${Name} is ${availability === 'drain' ? 'draining' : 'active'}.`;
  };
  const drain = () => (
    <Dialog
      title={`Drain ${Name}`}
      verb="Drain"
      command={['node', 'drain', reference]}
      run={() => set('drain')}
    >
      <p>
        The node has {counted(tasksOn(node).length, 'task')}. Tasks move to other nodes according to each
        service’s update settings.
      </p>
      <WaitingServices nodeId={ID} />
    </Dialog>
  );
  const activate = () => (
    <Dialog
      title={`Activate ${Name}`}
      verb="Activate"
      command={['node', 'update', '--availability', 'active', reference]}
      run={() => set('active')}
    >
      <p>The node gets new tasks again.</p>
    </Dialog>
  );
  return (
    <>
      {node.Availability !== 'active' && <Action label="Activate" opens={activate} />}
      {node.Availability !== 'drain' && <Action label="Drain" opens={drain} />}
    </>
  );
}

/** Lists the services that can't leave a node, because their volumes are on that node. */
function WaitingServices({ nodeId }: { nodeId: string }) {
  const filters = encodeURIComponent(JSON.stringify({ node: [nodeId] }));
  const { value = [] } = useApi<ListedVolume[]>(`/swarm/volumes?filters=${filters}`);
  const users = new Set(value.flatMap(({ Users }) => Users.filter(({ IsBound }) => IsBound).map(userName)));
  if (users.size === 0) return null;
  return (
    <p class="note busy">
      These services don’t run while the node is drained, because their volumes are there:{' '}
      {[...users].join(', ')}. Add --move-volumes to the command to move them.
    </p>
  );
}
