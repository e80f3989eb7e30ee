import assert from 'node:assert/strict';
import { planRoles, refuseReplaced } from '../../../manager/leader/role-manager.ts';
import type { Change } from '../../../manager/model/change.ts';
import type { RaftStatus } from '../../../manager/raft/raft-node.ts';
import { Store } from '../../../manager/store/store.ts';
import { asId, type NodeId } from '../../../proto/objects/ids.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { makeNode } from '../dispatcher/cluster.ts';

type GroupMember = RaftStatus['members'][number];

/** Returns a Raft group whose leader has no node object. */
function groupOf(members: readonly GroupMember[]): RaftStatus {
  const leader = { raftId: 1, nodeId: 'leader', address: '10.0.0.1:2377' };
  return {
    raftId: 1,
    role: 'leader',
    term: 1,
    commitIndex: 1,
    appliedIndex: 1,
    lastIndex: 1,
    leader,
    members,
  };
}

/** Returns the reachability that is stored for node `n` when `member` is its Raft status and another node leads. */
function reachabilityOf(member: Partial<GroupMember>): string | undefined {
  const store = new Store();
  store.applyEntry(1, { now: 0, changes: [{ op: 'create', kind: 'node', object: makeNode('n') }] });
  const known: GroupMember = {
    raftId: 2,
    nodeId: 'n',
    address: '10.0.0.2:2377',
    isLearner: false,
    isActive: true,
    ...member,
  };
  const [change] = planRoles(store, groupOf([known])).changes;
  assert.equal(change?.op, 'merge');
  return (change as unknown as { fields: Partial<ClusterNode> }).fields.ManagerStatus?.Reachability;
}

describe('the role of a node’s next certificate', () => {
  it('is stored without overwriting a certificate that was issued concurrently', () => {
    const store = new Store();
    const { Private, ...rest } = makeNode('n');
    const node: ClusterNode = { ...rest, Private, Spec: { ...rest.Spec, Role: 'manager' } };
    store.applyEntry(1, { now: 0, changes: [{ op: 'create', kind: 'node', object: node }] });
    const { changes, roles } = planRoles(store, groupOf([]));
    assert.deepEqual(changes, []);
    const Certificate = { State: 'issued', Csr: 'request', Pem: 'certificate' } as const;
    const issued = {
      op: 'merge',
      kind: 'node',
      id: node.ID,
      fields: { Private: { ...Private, Certificate } },
    };
    store.applyEntry(2, { now: 0, changes: [issued as Change] });
    const late = store.applyEntry(3, { now: 0, changes: roles.flat() });
    assert.equal(late.ok, false);
    const again = store.applyEntry(4, { now: 0, changes: planRoles(store, groupOf([])).roles.flat() });
    assert.equal(again.ok, true);
    assert.deepEqual(store.get('node', node.ID)?.Private, { Role: 'manager', Certificate });
    assert.deepEqual(planRoles(store, groupOf([])).roles, []);
  });

  it('is stored in the same log entry as the manager’s status', () => {
    const store = new Store();
    const ManagerStatus = { Reachability: 'reachable', Addr: '10.0.0.2:2377' } as const;
    const before = makeNode('n');
    const node: ClusterNode = { ...before, ManagerStatus, Private: { ...before.Private, Role: 'manager' } };
    store.applyEntry(1, { now: 0, changes: [{ op: 'create', kind: 'node', object: node }] });
    const { changes, roles } = planRoles(store, groupOf([]));
    assert.equal(store.applyEntry(2, { now: 0, changes: [...changes, ...roles.flat()] }).ok, true);
    const after = store.get('node', node.ID);
    assert.equal(after?.Private.Role, 'worker');
    assert.equal(after?.ManagerStatus, undefined);
  });
});

describe('a manager that is being replaced', () => {
  const member = (nodeId: string, isLearner: boolean): GroupMember => {
    return { raftId: isLearner ? 3 : 2, nodeId, address: '10.0.0.2:2377', isLearner, isActive: true };
  };
  let store: Store;
  const node = (id: string): ClusterNode => store.get('node', asId<NodeId>(id))!;
  const next = (...members: GroupMember[]) => planRoles(store, groupOf(members)).roles.flat();
  const apply = (index: number, changes: readonly Change[]) =>
    assert.equal(store.applyEntry(index, { now: 0, changes }).ok, true);

  beforeEach(() => {
    store = new Store();
    const made = ['new', 'old'].map((id): Change => {
      const before = makeNode(id);
      const Replaces = id === 'new' ? { Replaces: asId<NodeId>('old') } : {};
      const object: ClusterNode = {
        ...before,
        Spec: { ...before.Spec, Role: 'manager' },
        Private: { ...before.Private, Role: 'manager', ...Replaces },
      };
      return { op: 'create', kind: 'node', object };
    });
    apply(1, made);
  });

  it('stays a manager until its successor is a voter, and becomes a worker in the log entry that ends the replacement', () => {
    assert.deepEqual(next(member('old', false), member('new', true)), []);
    const end = next(member('old', false), member('new', false));
    assert.equal(end.length, 2);
    apply(2, end);
    assert.equal(node('new').Private.Replaces, undefined);
    assert.equal(node('old').Spec.Role, 'worker');
    assert.equal(node('new').Spec.Role, 'manager');
  });

  it('is not readmitted to the Raft group during the replacement', () => {
    const group = groupOf([member('new', false)]);
    assert.throws(() => refuseReplaced(store, group, 'old'), {
      code: 'permission-denied',
      message: /node old was replaced as a manager by node new/,
    });
    refuseReplaced(store, group, 'new');
    refuseReplaced(store, groupOf([member('new', true)]), 'old');
  });

  it('stays a manager when the replacement is cancelled', () => {
    const called = { op: 'merge', kind: 'node', id: asId<NodeId>('new') } as const;
    apply(2, [{ ...called, fields: { Spec: { ...node('new').Spec, Role: 'worker' } } }]);
    apply(3, next(member('old', false)));
    assert.equal(node('new').Private.Replaces, undefined);
    assert.equal(node('old').Spec.Role, 'manager');
  });

  it('is removed from the successor’s record when its node is removed during the replacement', () => {
    apply(2, [{ op: 'remove', kind: 'node', id: asId<NodeId>('old') }]);
    apply(3, next(member('new', true)));
    assert.equal(node('new').Private.Replaces, undefined);
    assert.equal(node('new').Spec.Role, 'manager');
  });
});

describe('the status of a manager', () => {
  it('is "reachable" when the manager is a voter and responds', () => {
    assert.equal(reachabilityOf({}), 'reachable');
    assert.equal(reachabilityOf({ isActive: false }), 'unreachable');
  });

  // If a learner were shown as reachable, a user might stop another manager and lose the quorum.
  it('is "unknown" while the manager is a learner, because a learner does not count for the quorum', () => {
    assert.equal(reachabilityOf({ isLearner: true }), 'unknown');
    assert.equal(reachabilityOf({ isLearner: true, isActive: false }), 'unknown');
  });
});
