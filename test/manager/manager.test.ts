import assert from 'node:assert/strict';
import type { Change } from '../../manager/model/change.ts';
import { createServiceChanges } from '../../manager/model/services/service-changes.ts';
import { keyFileState, openKeyFile } from '../../manager/raft/log/key-file.ts';
import { Store } from '../../manager/store/store.ts';
import { asId, type Id, type NewId, type NodeId, newId, type SecretId } from '../../proto/objects/ids.ts';
import { newUnlockKey } from '../../proto/pki/credentials.ts';
import { isShoalError } from '../../proto/runtime/errors.ts';
import { packageVersion } from '../../proto/runtime/version.ts';
import { seededRandom } from '../simulation/effects/random.ts';
import { type GroupSeat, ManagerGroup } from './manager-group.ts';
import { makeSpec } from './orchestrator/world/objects.ts';

const restart = { kind: 'restart' } as const;

function secret(id: string): Change {
  const meta = { Version: { Index: 0 }, CreatedAt: '', UpdatedAt: '' };
  return {
    op: 'create',
    kind: 'secret',
    object: { ...meta, ID: id as SecretId, Spec: { Name: id, Labels: {} } },
  };
}

describe('a group of managers', function () {
  this.timeout(60_000);
  let group: ManagerGroup;

  const setUp = async (count: number, tuning = {}): Promise<void> => {
    group = new ManagerGroup(tuning);
    await group.form(count);
  };
  const setRole = async (nodeId: string, Role: 'manager' | 'worker'): Promise<void> => {
    const node = group.leader().store.get('node', asId<NodeId>(nodeId))!;
    const fields = { Spec: { ...node.Spec, Role } };
    await group.wait(group.leader().propose([{ op: 'merge', kind: 'node', id: node.ID, fields }]));
  };
  const seatOf = (nodeId: string): GroupSeat => group.seats.find((seat) => seat.nodeId === nodeId)!;
  const members = () =>
    group
      .leader()
      .raft.status()
      .members.map(({ nodeId }) => nodeId)
      .sort();

  afterEach(() => group.stop());

  it('only one manager runs the leader’s components, and the next leader starts them when that manager is lost', async () => {
    await setUp(3);
    const leading = () => group.seats.filter(({ manager }) => manager?.leading()).map(({ nodeId }) => nodeId);
    assert.deepEqual(leading(), ['node1']);
    group.kill(seatOf('node1'));
    await group.until(() => group.hasLeader(), 'another leads');
    assert.equal(leading().length, 1);
    await group.wait(group.leader().propose([secret('after')]));
    await group.start(seatOf('node1'), restart);
    const back = seatOf('node1').manager!;
    await group.wait(back.readBarrier());
    assert.ok(back.store.get('secret', 'after' as SecretId));
    assert.equal(back.leading(), undefined);
  });

  it('assigns different addresses and ports to services that are created on all managers at once', async () => {
    await setUp(3);
    const [ingress] = group.leader().store.list('network');
    assert.deepEqual(ingress?.IPAMOptions.Configs, [{ Subnet: '10.57.0.0/20', Gateway: '10.57.0.1' }]);
    const random = seededRandom(9);
    const makeId: NewId = <I extends Id<string>>() => newId<I>(random);
    const proposals = group.seats.flatMap(({ manager }) =>
      [1, 2, 3].map(() => {
        const spec = makeSpec({ Name: makeId(), EndpointSpec: { Ports: [{ TargetPort: 80 }] } });
        return manager!.propose(createServiceChanges(spec, 0, makeId).changes);
      }),
    );
    await group.wait(Promise.all(proposals));
    const endpoints = group
      .leader()
      .store.list('service')
      .map((service) => service.Endpoint);
    const vips = endpoints.flatMap(({ VirtualIPs }) => VirtualIPs?.map(({ Addr }) => Addr) ?? []);
    const ports = endpoints.flatMap(({ Ports }) => Ports?.map((port) => port.PublishedPort) ?? []);
    assert.deepEqual([vips.length, new Set(vips).size], [9, 9]);
    assert.deepEqual([ports.length, new Set(ports).size], [9, 9]);
  });

  it('a disconnected leader stops the leader’s components and can no longer write', async () => {
    await setUp(3);
    const old = group.leader();
    group.cut.add(seatOf('node1').address);
    await group.until(() => old.leading() === undefined && group.hasLeader(), 'it steps down');
    await assert.rejects(group.wait(old.propose([secret('lost')])), (error) =>
      isShoalError(error, 'no-quorum'),
    );
    group.cut.clear();
    await group.wait(old.readBarrier());
    assert.equal(old.store.get('secret', 'lost' as SecretId), undefined);
  });

  it('creates a service’s tasks only once, even when the leader’s disk fills up during the proposal', async () => {
    await setUp(3);
    const leader = group.leader();
    const [seat] = group.seats;
    const random = seededRandom(9);
    const makeId: NewId = <I extends Id<string>>() => newId<I>(random);
    const { changes } = createServiceChanges(makeSpec({ Name: 'web' }), 0, makeId);
    // The proposed tasks reach no other manager, and then the leader's disk fills up.
    const stop = leader.store.onCommit((commit) => {
      if (commit.kind === 'changed' && commit.events.some(({ kind }) => kind === 'service'))
        group.cut.add(seat!.address);
    });
    await group.wait(leader.propose(changes));
    await group.clock.run(50);
    stop();
    seat!.disk.limit(seat!.disk.usedBytes);
    leader.propose([secret('no room')]).catch(() => {});
    await group.until(() => leader.leading() === undefined, 'it does not lead for a while');
    await group.clock.run(1);
    seat!.disk.limit(Number.POSITIVE_INFINITY);
    await group.until(() => leader.isLeader(), 'it leads again, in the same term');
    group.cut.clear();
    await group.until(() => group.hasLeader() && group.leader().store.count('task') > 0, 'there are tasks');
    await group.clock.run(1_000);
    const slots = group
      .leader()
      .store.list('task')
      .map(({ Slot }) => Slot);
    assert.equal(new Set(slots).size, slots.length, `slots ${slots}`);
  });

  it('every manager returns either a backup with all acknowledged changes or no backup at all', async () => {
    await setUp(3);
    const behind = seatOf('node3');
    group.cut.add(behind.address);
    await group.wait(group.leader().propose([secret('acknowledged')]));
    await assert.rejects(group.wait(behind.manager!.stateForBackup()), isShoalError);
    group.cut.clear();
    const { facts, state } = await group.wait(behind.manager!.stateForBackup());
    const store = new Store();
    store.restore(facts.index, Buffer.concat([...state]));
    assert.ok(store.get('secret', 'acknowledged' as SecretId));
    assert.equal(facts.members.length, 3);
  });

  it('keeps each node’s ManagerStatus consistent with the Raft group', async () => {
    await setUp(3);
    const status = (id: string) => group.leader().store.get('node', asId<NodeId>(id))?.ManagerStatus;
    await group.until(() => status('node3')?.Reachability === 'reachable', 'all are there');
    assert.equal(status('node1')?.Leader, true);
    assert.equal(status('node2')?.Leader, undefined);
    group.kill(seatOf('node3'));
    await group.until(() => status('node3')?.Reachability === 'unreachable', 'it is missed');
    await group.start(seatOf('node3'), restart);
    await group.until(() => status('node3')?.Reachability === 'reachable', 'it is back');
  });

  it('removes a demoted manager from the Raft group, and a demoted leader first transfers its leadership', async () => {
    await setUp(3);
    await setRole('node2', 'worker');
    await group.until(() => members().length === 2, 'it is out');
    await group.until(() => seatOf('node2').manager?.raft.status().role === 'removed', 'it knows');
    await group.join('node4');
    await setRole('node1', 'worker');
    await group.until(() => group.hasLeader() && group.leader().nodeId !== 'node1', 'another leads');
    await group.until(() => members().length === 2, 'the old leader is out');
    const node = group.leader().store.get('node', asId<NodeId>('node1'))!;
    await group.until(
      () => group.leader().store.get('node', node.ID)?.Private.Role === 'worker',
      'its certificate may change',
    );
    assert.deepEqual(members(), ['node3', 'node4']);
  });

  it('removes a Raft member when its node is removed from the cluster', async () => {
    await setUp(3);
    group.kill(seatOf('node3'));
    const id = asId<NodeId>('node3');
    await group.wait(group.leader().propose([{ op: 'remove', kind: 'node', id }]));
    await group.until(() => members().length === 2, 'it is out');
  });

  it('admits only nodes with the manager role, and gives a new Raft id to a manager that returns with an empty disk', async () => {
    await setUp(2);
    const refused = (nodeId: string) =>
      assert.rejects(group.wait(group.leader().admit(nodeId, '10.0.0.9:2377', packageVersion())), (error) =>
        isShoalError(error, 'permission-denied'),
      );
    await refused('stranger');
    const seat = await group.join('node3');
    const before = seat.manager!.raft.status().raftId;
    await group.wait(seat.manager!.stop({ orderly: false }));
    seat.manager = undefined;
    const { raftId } = await group.wait(group.leader().admit('node3', seat.address, packageVersion()));
    assert.notEqual(raftId, before);
    assert.deepEqual(members(), ['node1', 'node2', 'node3']);
    await setRole('node3', 'worker');
    await group.until(() => members().length === 2, 'it is out');
    await refused('node3');
  });

  it('can recover from a lost quorum on a single manager, after which the other managers become workers', async () => {
    await setUp(3);
    await group.wait(group.leader().propose([secret('kept')]));
    for (const seat of group.seats) group.kill(seat);
    const seat = seatOf('node1');
    const self = { raftId: 1, nodeId: 'node1', address: seat.address };
    const alone = await group.start(seat, { kind: 'force-new-cluster', self });
    await group.until(() => alone.leading() !== undefined, 'it leads alone');
    await group.wait(alone.forgetOtherManagers());
    const roles = alone.store.list('node').map((node) => [node.ID, node.Spec.Role]);
    assert.deepEqual(roles, [
      ['node1', 'manager'],
      ['node2', 'worker'],
      ['node3', 'worker'],
    ]);
    assert.ok(alone.store.get('secret', 'kept' as SecretId));
    await group.join('node4');
    assert.deepEqual(members(), ['node1', 'node4']);
  });

  it('refuses to recover with a manager that has not received the state yet', async () => {
    await setUp(1);
    const seat = group.seat('node2');
    const { address } = seatOf('node1');
    const self = { raftId: 2, nodeId: 'node2', address: seat.address };
    const members = [{ raftId: 1, nodeId: 'node1', address }, self];
    const joiner = await group.start(seat, { kind: 'join', self, members });
    assert.throws(
      () => joiner.refuseWithoutState(),
      (error) =>
        isShoalError(error, 'failed-precondition') && /still receiving.*another manager/.test(error.message),
    );
    group.leader().refuseWithoutState();
  });

  it('a manager that is far behind receives a snapshot, and can then become the leader', async () => {
    await setUp(3, { snapshotEntries: 20, keepEntries: 5 });
    const lagging = seatOf('node3');
    group.cut.add(lagging.address);
    const ids: NewId = <I extends Id<string>>() => newId<I>(group.random);
    for (let number = 0; number < 60; number += 1) {
      await group.wait(group.leader().propose([secret(`s${number}`)]));
    }
    const spec = makeSpec({ Mode: { Replicated: { Replicas: 4 } } });
    const { changes } = createServiceChanges(spec, group.clock.now(), ids);
    await group.wait(group.leader().propose(changes));
    await group.until(() => group.leader().store.count('task') === 4, 'tasks are made');
    let restored = 0;
    lagging.manager!.store.onCommit((commit) => {
      if (commit.kind === 'restored') restored += 1;
    });
    group.cut.clear();
    await group.until(() => lagging.manager!.store.count('task') === 4, 'it caught up');
    assert.ok(restored > 0, 'by a snapshot');
    // The restored manager becomes the leader, and decides based on the state that it received.
    const { raftId: from, term } = group.leader().raft.status();
    const to = lagging.manager!.raft.status().raftId;
    lagging.manager!.raft.receive({ type: 'MsgTimeoutNow', from, to, term });
    await group.until(() => lagging.manager!.leading() !== undefined, 'it leads');
    const service = lagging.manager!.store.list('service')[0]!;
    const Spec = { ...service.Spec, Mode: { Replicated: { Replicas: 6 } } };
    await group.wait(
      lagging.manager!.propose([{ op: 'update', kind: 'service', object: { ...service, Spec } }]),
    );
    await group.until(() => lagging.manager!.store.count('task') === 6, 'it goes on');
    const slots = lagging.manager!.store.list('task').map((task) => task.Slot);
    assert.equal(new Set(slots).size, 6);
  });

  describe('with autolock', () => {
    const lock = async (UnlockKey: string | undefined): Promise<void> => {
      const cluster = group.leader().store.cluster()!;
      const { UnlockKey: _, ...rest } = cluster.Private;
      const Private = { ...rest, ...(UnlockKey === undefined ? {} : { UnlockKey }) };
      await group.wait(
        group.leader().propose([{ op: 'merge', kind: 'cluster', id: cluster.ID, fields: { Private } }]),
      );
      await group.clock.run(100);
    };

    it('managers encrypt their data keys, and continue the log with a new key that was never stored unencrypted', async () => {
      await setUp(2);
      const key = newUnlockKey(group.random);
      const before = group.seats.map(({ dataKeys }) => dataKeys!.keys.get(dataKeys!.current));
      await lock(key);
      for (const [at, seat] of group.seats.entries()) {
        assert.equal(await group.wait(keyFileState(seat.disk)), 'locked');
        const { current, keys } = await group.wait(openKeyFile(seat.disk, key));
        assert.ok(!Buffer.from(keys.get(current)!).equals(before[at]!), 'the key is a new one');
        assert.equal(seat.dataKeys!.current, current, 'the running log uses it');
      }
      await group.wait(group.leader().propose([secret('sealed')]));
      const seat = seatOf('node2');
      group.kill(seat);
      const back = await group.start(seat, restart, { unlockKey: key });
      await group.wait(back.readBarrier());
      assert.ok(back.store.get('secret', 'sealed' as SecretId));
      await lock(undefined);
      assert.equal(await group.wait(keyFileState(seat.disk)), 'open');
    });

    it('a manager that was stopped during a key rotation starts with the old key, and then uses the new key', async () => {
      await setUp(3);
      const [old, next] = [newUnlockKey(group.random), newUnlockKey(group.random)];
      await lock(old);
      const seat = seatOf('node3');
      group.kill(seat);
      await lock(next);
      await assert.rejects(group.wait(openKeyFile(seat.disk, next)), (error) =>
        isShoalError(error, 'locked'),
      );
      const back = await group.start(seat, restart, { unlockKey: old });
      await group.wait(back.readBarrier());
      await group.clock.run(100);
      await group.wait(openKeyFile(seat.disk, next));
    });

    it('a restarted manager keeps its keys encrypted even while its state is outdated', async () => {
      await setUp(2);
      const key = newUnlockKey(group.random);
      await lock(key);
      for (const seat of group.seats) group.kill(seat);
      const seat = seatOf('node1');
      await group.start(seat, restart, { unlockKey: key });
      await group.clock.run(5_000);
      assert.equal(await group.wait(keyFileState(seat.disk)), 'locked');
    });
  });
});
