/**
 * Decides the role for a node's next certificate, and the leader's next step towards the desired role. Pure. A demoted manager
 * leaves the Raft group before it loses its manager certificate, so all members can always talk to each other.
 */
import type { ClusterNode, NodeRole } from '../../proto/objects/objects.ts';

/** The role that a node's next certificate is issued for. */
export function roleToCertify(node: ClusterNode): NodeRole {
  if (node.Spec.Role === 'manager') return 'manager';
  const hasLeft = node.Private.Role === 'worker' || !node.ManagerStatus;
  return hasLeft ? 'worker' : 'manager';
}

export type RoleStep =
  | { readonly kind: 'none' }
  /** Remove the node from the Raft group, then determine the next step. */
  | { readonly kind: 'remove-from-raft'; readonly nodeId: string }
  /** Set Private.Role. The node learns it from its session and renews its certificate. */
  | { readonly kind: 'set-certified-role'; readonly role: NodeRole };

/** Returns the leader's next step for a node's role. `raftMemberNodeIds` includes learners. */
export function roleStep(node: ClusterNode, raftMemberNodeIds: readonly string[]): RoleStep {
  const isMember = raftMemberNodeIds.includes(node.ID);
  if (node.Spec.Role === 'worker' && isMember) return { kind: 'remove-from-raft', nodeId: node.ID };
  if (node.Spec.Role !== node.Private.Role) return { kind: 'set-certified-role', role: node.Spec.Role };
  return { kind: 'none' };
}
