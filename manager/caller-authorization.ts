/**
 * Authorizes callers on the cluster's port beyond TLS: certificates stay valid after a node's removal and a manager's
 * demotion, but the rights end.
 *
 * In: calls, the store, the Raft group. Out: the caller's identity, or an error. A follower may be behind, so it
 * rejects only what it knows to have ended: it must not reject a node that has just joined or was just promoted.
 */
import { X509Certificate } from 'node:crypto';
import { asId, type ClusterId, type NodeId } from '../proto/objects/ids.ts';
import {
  type AuthenticatedCall,
  callerValidFromMs,
  type RequireCaller,
  requireRole,
} from '../proto/rpc/caller-identity.ts';
import { ShoalError } from '../proto/runtime/errors.ts';
import type { View } from './model/view.ts';
import type { RaftNode } from './raft/raft-node.ts';

export interface CallersOptions {
  readonly clusterId: ClusterId;
  readonly store: View;
  readonly raft: Pick<RaftNode, 'standing'>;
  /** Whether this manager is the leader and has applied everything before. */
  readonly isLeading: () => boolean;
}

/**
 * As requireRole. Also rejects certificates of other clusters and, on the leader, removed nodes ('not-found', by
 * which an agent learns of its removal) and, for calls between managers, nodes that are none. Followers reject
 * the same calls of former managers.
 */
export function callerAuthorization({ clusterId, store, raft, isLeading }: CallersOptions): RequireCaller {
  return (call, ...roles) => {
    const caller = requireRole(call, ...roles);
    if (caller.clusterId !== clusterId) {
      throw new ShoalError(
        'permission-denied',
        `node ${caller.nodeId} belongs to another cluster (${caller.clusterId})`,
      );
    }
    const isLeader = isLeading();
    if (!isLeader && (raft.standing(caller.nodeId) !== 'former' || mayReEnrol(store, call, caller.nodeId)))
      return caller;
    if (!store.get('node', asId<NodeId>(caller.nodeId))) {
      // An agent ends its tasks on 'not-found', so only the leader may answer with it.
      throw new ShoalError(
        isLeader ? 'not-found' : 'permission-denied',
        `node ${caller.nodeId} not found: it was removed from the cluster`,
      );
    }
    if (!roles.includes('worker') && raft.standing(caller.nodeId) !== 'member') {
      throw new ShoalError(
        'permission-denied',
        `${call.getPath()}: node ${caller.nodeId} is not one of the cluster's managers (any more)`,
      );
    }
    return caller;
  };
}

/**
 * Whether a former manager, as far as this manager knows, may be one again: it is to become one, or its certificate
 * is newer than the last one that is recorded here.
 */
export function mayReEnrol(store: View, call: AuthenticatedCall, nodeId: string): boolean {
  const node = store.get('node', asId<NodeId>(nodeId));
  if (!node) return false;
  if (node.Spec.Role === 'manager') return true;
  const known = node.Private.Certificate?.Pem;
  const validFromMs = callerValidFromMs(call);
  if (!known || validFromMs === undefined) return false;
  return validFromMs > Date.parse(new X509Certificate(known).validFrom);
}
