/**
 * Plans the restore of a cluster on a new host. The cluster keeps its state and certificate authority, and gets a new manager as the only Raft member.
 * Join tokens and users' certificates may have been revoked since the backup, so the tokens are replaced and the certificates expire.
 *
 * In: an opened backup. Out: the first entry of the new group and the new manager's certificate; nothing is stored. The old managers are marked as down
 * and become workers if they return. The new manager waits for the workers before it replaces their tasks.
 */

import type { Backup, BackupFacts } from '../../proto/backup/backup-file.ts';
import { type NodeId, newId } from '../../proto/objects/ids.ts';
import type { ClusterNode, NodeAvailability } from '../../proto/objects/objects.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { Random } from '../../proto/runtime/runtime.ts';
import { newNode } from '../ca/bootstrap.ts';
import { issueLocally, type LocalIssue } from '../ca/root.ts';
import { newJoinTokens } from '../ca/tokens.ts';
import { withDismissed } from '../model/access/dismissed-managers.ts';
import { changeOfUser, listUsers } from '../model/access/users.ts';
import type { Change } from '../model/change.ts';
import { recoveryChanges } from '../model/volumes/recovery.ts';
import { Store } from '../store/store.ts';

/**
 * The gap between the backup's last index and the restored cluster's first index. The old cluster may have kept running after the backup, so clients may
 * hold newer object versions. The gap makes updates with such versions fail instead of overwriting other changes.
 */
const indexGap = 1_000_000;

export interface RestoreOptions {
  /** The current time in ms since the epoch. */
  readonly now: number;
  readonly random: Random;
  readonly availability: NodeAvailability;
  /** How long the new manager waits for workers before they count as down. */
  readonly awaitNodesMs: number;
}

/** The new Raft group's initial state, and the index and term at which it continues from the old group. */
export interface RestoredState {
  readonly state: Uint8Array;
  /** The index of the last entry in `state`. */
  readonly stateIndex: number;
  /** The index of the new group's first entry. */
  readonly index: number;
  readonly term: number;
  /** The members of the old group. */
  readonly formerMembers: BackupFacts['members'];
}

export interface RestorePlan {
  readonly nodeId: NodeId;
  readonly identity: LocalIssue['identity'];
  readonly restored: RestoredState;
  /** The first entry of the new group. */
  readonly changes: readonly Change[];
  /** The cluster's unlock key if autolock is on. The key also encrypts the new manager's disk. */
  readonly unlockKey: string | undefined;
}

/** Plans the restoration of `backup`. Throws 'corrupted' when its state can't be read or contains no cluster. */
export async function planRestore(backup: Backup, options: RestoreOptions): Promise<RestorePlan> {
  const { now, random, availability, awaitNodesMs } = options;
  const { facts, state, head } = backup;
  const store = new Store();
  store.restore(facts.index, state);
  const cluster = store.cluster();
  if (!cluster) throw new ShoalError('corrupted', 'the backup contains no cluster: use another backup');
  const nodeId = newId<NodeId>(random);
  const { identity, requestPem } = await issueLocally(cluster, { nodeId, role: 'manager' }, { now, random });
  const node = newNode({
    nodeId,
    role: 'manager',
    availability,
    tlsInfo: cluster.TLSInfo,
    requestPem,
    certificatePem: identity.certificatePem,
  });
  const Private = {
    ...withDismissed(cluster, store.list('node')).Private,
    AwaitNodesUntilMs: now + awaitNodesMs,
    AwaitNodesMs: awaitNodesMs,
  };
  const JoinTokens = newJoinTokens(cluster.TLSInfo.TrustRoot, random);
  // The earlier of two clocks, so that correcting one of them doesn't make the certificates valid again.
  const ExpiresAt = new Date(Math.min(now, Date.parse(head.createdAt))).toISOString();
  const expiries = listUsers(store).map((user) =>
    changeOfUser(store, user.Name, { ...user, Certificate: { ...user.Certificate, ExpiresAt } }),
  );
  return {
    nodeId,
    identity,
    restored: {
      state,
      stateIndex: facts.index,
      index: facts.index + indexGap,
      term: facts.term + 1,
      formerMembers: facts.members,
    },
    changes: [
      { op: 'merge', kind: 'cluster', id: cluster.ID, fields: { Private, JoinTokens } },
      { op: 'create', kind: 'node', object: node },
      ...store.list('node').map((former) => changeOfNode(former, head.createdAt)),
      ...expiries,
      ...recoveryChanges(store, now),
    ],
    unlockKey: cluster.Private.UnlockKey,
  };
}

function changeOfNode(node: ClusterNode, createdAt: string): Change {
  const { Spec, Status } = node;
  const since = `the cluster was restored from a backup of ${createdAt}`;
  const status = (State: 'down' | 'disconnected', Message: string) => ({ State, Message, Addr: Status.Addr });
  if (Spec.Role === 'manager' || node.ManagerStatus) {
    const fields = {
      Spec: { ...Spec, Role: 'worker' as const },
      Status: status('down', `${since}; this node was one of its managers`),
    };
    return { op: 'merge', kind: 'node', id: node.ID, fields };
  }
  const fields =
    Status.State === 'down'
      ? { Status }
      : { Status: status('disconnected', `${since}; this node has not connected since`) };
  return { op: 'merge', kind: 'node', id: node.ID, fields };
}
