/**
 * Authorizes callers on the cluster's port. TLS is not enough, because a removed node or a demoted manager still has a valid certificate.
 *
 * In: calls, the store, the Raft group. Out: the caller's identity, or an error. A follower's store may be behind, so a follower rejects a caller only
 * if it knows that the caller has lost its rights. It must not reject a node that has just joined or was just promoted.
 */
import { X509Certificate } from 'node:crypto';
import { asId, type ClusterId, type NodeId } from '../proto/objects/ids.ts';
import { leadsToRoots } from '../proto/pki/certificate.ts';
import {
  type AuthenticatedCall,
  callerValidFromMs,
  noCertificate,
  peerCertificateDigest,
  type RequireCaller,
  requireRole,
} from '../proto/rpc/caller-identity.ts';
import { ShoalError } from '../proto/runtime/errors.ts';
import { nodeNotFound } from './dispatcher/session-errors.ts';
import { wasDismissed } from './model/access/dismissed-managers.ts';
import type { View } from './model/view.ts';
import type { RaftNode } from './raft/raft-node.ts';

export interface CallersOptions {
  readonly clusterId: ClusterId;
  readonly store: View;
  readonly raft: Pick<RaftNode, 'standing'>;
  /** Whether this manager is the leader and has applied all entries of earlier terms. */
  readonly isLeading: () => boolean;
}

/**
 * Like requireRole, but also rejects certificates of other clusters. The leader makes two more checks. It rejects removed nodes with 'not-found', which
 * tells an agent of its removal. It also rejects non-managers in calls between managers. Followers make these two checks only for former managers.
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
    const standing = raft.standing(caller.nodeId);
    const isFormer = standing === 'former' || (standing !== 'member' && wasDismissed(store, caller.nodeId));
    if (!isLeader && (!isFormer || mayReEnrol(store, call, caller.nodeId))) return caller;
    if (!store.get('node', asId<NodeId>(caller.nodeId))) {
      // An agent stops its tasks on 'not-found', so only the leader may respond with that code.
      throw new ShoalError(
        isLeader ? 'not-found' : 'permission-denied',
        nodeNotFound(asId<NodeId>(caller.nodeId)).message,
      );
    }
    if (!roles.includes('worker') && standing !== 'member') {
      throw new ShoalError(
        'permission-denied',
        `${call.getPath()}: node ${caller.nodeId} is not currently a manager of this cluster`,
      );
    }
    return caller;
  };
}

/**
 * Refuses a certificate that the node has replaced, if its root was replaced too. TLS checks a certificate only when a connection begins, and gets the new
 * root a moment after the store.
 */
export function refuseFormerRoot(store: View, call: AuthenticatedCall, nodeId: NodeId): void {
  const replaced = store.get('node', nodeId)?.Private.Certificate?.ReplacedDigests;
  if (!replaced?.includes(peerCertificateDigest(call) ?? '')) return;
  const { TLSInfo, Private } = store.cluster()!;
  const pem = new X509Certificate(call.getAuthContext().sslPeerCertificate!.raw).toString();
  if (leadsToRoots(pem, TLSInfo.TrustRoot + (Private.RootRotation?.CaCertPem ?? ''))) return;
  throw new ShoalError(
    'permission-denied',
    `the certificate of node ${nodeId} is from a root that was replaced, and the node has used a newer one since`,
    { details: { reason: noCertificate } },
  );
}

/**
 * Whether a node outside of the Raft group may have been promoted, or promoted again. This is assumed if its desired role is manager, or if its certificate is newer than the last
 * certificate in this manager's store.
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
