/**
 * Keeps nodes' ManagerStatus and roles in sync with the Raft group. In: the nodes and the group's status on the leader. Out:
 * changes, and members to remove from the group. Pure; leader.ts applies the result.
 */
import { asId, type NodeId } from '../../proto/objects/ids.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { roleStep } from '../ca/roles.ts';
import type { Change } from '../model/change.ts';
import type { View } from '../model/view.ts';
import type { RaftStatus } from '../raft/raft-node.ts';

export interface RolePlan {
  readonly changes: readonly Change[];
  /**
   * Changes to the role for a node's next certificate, and to the role of a replaced manager. Each inner list is a separate log entry. An entry is
   * refused if its node has changed meanwhile, so that it can't overwrite a concurrently issued certificate.
   */
  readonly roles: readonly (readonly Change[])[];
  /** Demoted nodes to remove from the group, in order. */
  readonly removals: readonly string[];
}

type ManagerStatus = NonNullable<ClusterNode['ManagerStatus']>;

/** Compares the node objects with the members of the Raft group. */
export function planRoles(view: View, status: RaftStatus): RolePlan {
  const memberIds = status.members.map((member) => member.nodeId);
  const changes: Change[] = [];
  const roles: (readonly Change[])[] = [];
  // A node's object is removed before its Raft member, so members without a node must be removed from the group.
  const removals = memberIds.filter((id) => view.get('node', asId<NodeId>(id)) === undefined);
  for (const node of view.list('node')) {
    if (isSettledWorker(node) && !memberIds.includes(node.ID)) continue;
    const wanted = managerStatusOf(node, status);
    const isSame = sameStatus(node.ManagerStatus, wanted);
    const ended = replacementChanges(view, status, node);
    if (ended) {
      roles.push(ended);
      continue;
    }
    const step = roleStep(node, memberIds);
    if (step.kind === 'remove-from-raft') removals.push(step.nodeId);
    if (step.kind === 'set-certified-role') {
      const { ManagerStatus: _before, ...rest } = node;
      const Private = { ...node.Private, Role: step.role };
      const object = { ...rest, ...(wanted ? { ManagerStatus: wanted } : {}), Private };
      roles.push([{ op: 'update', kind: 'node', object }]);
    } else if (!isSame) {
      changes.push({
        op: 'merge',
        kind: 'node',
        id: node.ID,
        fields: { ManagerStatus: wanted } as Partial<ClusterNode>,
      });
    }
  }
  return { changes, roles, removals };
}

/**
 * Whether a node is a worker with no role change pending. This fast path matters because every node is checked twice a second, and nearly all nodes of a
 * large cluster are such workers.
 */
export function isSettledWorker({ Spec, Private, ManagerStatus }: ClusterNode): boolean {
  return (
    Spec.Role === 'worker' && Private.Role === 'worker' && !ManagerStatus && Private.Replaces === undefined
  );
}

/**
 * Returns the changes that finish a replacement (`shoal node promote A --demote B`). Once A is a voter, B becomes a worker. If
 * either node changed its role or was removed meanwhile, the replacement is cancelled and B stays a manager. Returns undefined
 * while A is still catching up.
 */
function replacementChanges(
  view: View,
  status: RaftStatus,
  node: ClusterNode,
): readonly Change[] | undefined {
  const { Replaces, ...Private } = node.Private;
  if (Replaces === undefined) return undefined;
  const replaced = view.get('node', Replaces);
  const isCancelled = node.Spec.Role === 'worker' || replaced?.Spec.Role !== 'manager';
  if (!isCancelled && !hasVote(status, node.ID)) return undefined;
  const end: Change = { op: 'update', kind: 'node', object: { ...node, Private } };
  if (isCancelled || !replaced) return [end];
  const object = { ...replaced, Spec: { ...replaced.Spec, Role: 'worker' as const } };
  return [end, { op: 'update', kind: 'node', object }];
}

function hasVote({ members }: RaftStatus, nodeId: string): boolean {
  return members.some((member) => member.nodeId === nodeId && !member.isLearner);
}

/** Throws 'permission-denied' for a manager that was replaced and is not a worker yet. */
export function refuseReplaced(view: View, status: RaftStatus, nodeId: string): void {
  const successor = view
    .list('node')
    .find((node) => node.Private.Replaces === nodeId && hasVote(status, node.ID));
  if (!successor) return;
  throw new ShoalError(
    'permission-denied',
    `node ${nodeId} was replaced as a manager by node ${successor.ID}, and is about to become a worker`,
  );
}

/**
 * Returns a node's ManagerStatus; undefined if the node is not a member. The leader counts as reachable. A learner is `unknown`:
 * it responds but has no vote yet, so users must not rely on it when they stop another manager.
 */
function managerStatusOf(node: ClusterNode, status: RaftStatus): ManagerStatus | undefined {
  const member = status.members.find((candidate) => candidate.nodeId === node.ID);
  if (!member) return undefined;
  const isLeader = status.leader?.raftId === member.raftId;
  return {
    ...(isLeader ? { Leader: true } : {}),
    Reachability: reachability(member, isLeader),
    Addr: member.address,
    ...(member.incompatibility ? { Problem: member.incompatibility } : {}),
  };
}

function reachability(
  member: RaftStatus['members'][number],
  isLeader: boolean,
): ManagerStatus['Reachability'] {
  if (member.isLearner) return 'unknown';
  return member.isActive || isLeader ? 'reachable' : 'unreachable';
}

function sameStatus(a: ManagerStatus | undefined, b: ManagerStatus | undefined): boolean {
  const fields = ['Leader', 'Reachability', 'Addr', 'Problem'] as const;
  return fields.every((field) => a?.[field] === b?.[field]);
}
