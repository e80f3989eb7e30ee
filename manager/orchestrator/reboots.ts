/** Ends the drain of `shoal node reboot` when the node is back from another boot, or when a user has changed its availability. */
import { asId, type NodeId } from '../../proto/objects/ids.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import { bootIdOf, pendingReboot, specAfterReboot } from '../../proto/options/reboot.ts';
import { nothing, type Reconciler } from '../model/reconciler-interface.ts';

export const reboots: Reconciler = {
  name: 'reboots',
  keysFor: (event) => (event.kind === 'node' && isOver(event.object) ? [event.object.ID] : []),
  allKeys: (view) => view.list('node').flatMap((node) => (isOver(node) ? [node.ID] : [])),
  reconcile(view, key) {
    const node = view.get('node', asId<NodeId>(key));
    if (!node || !isOver(node)) return nothing;
    return {
      changes: [{ op: 'update', kind: 'node', object: { ...node, Spec: specAfterReboot(node.Spec) } }],
    };
  },
};

function isOver(node: ClusterNode): boolean {
  const pending = pendingReboot(node.Spec);
  if (!pending) return false;
  return (
    node.Spec.Availability !== 'drain' || (node.Status.State === 'ready' && bootIdOf(node) !== pending.bootId)
  );
}
