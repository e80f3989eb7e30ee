import assert from 'node:assert/strict';
import {
  drainTimeoutMs,
  EndpointDrains,
  settleMs,
} from '../../../../manager/dispatcher/endpoints/endpoint-draining.ts';
import { closingMs } from '../../../../manager/dispatcher/endpoints/endpoint-publisher.ts';
import { asId, type NetworkId, type NodeId } from '../../../../proto/objects/ids.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { makeRevision, TestBed } from '../cluster.ts';
import { networkId, overlayTask } from '../endpoint-objects.ts';
import { gatheredMs, Harness } from './harness.ts';

const address = '10.1.0.11';

/** Returns a cluster whose network is the ingress network. Its times must stay below that after which a node is down. */
function routedBed(graceMs: number, updatedGraceMs = graceMs): Harness {
  const bed = new Harness();
  const { ID, Spec } = bed.store.get('network', asId<NetworkId>(networkId))!;
  const revision = makeRevision('revision2', {
    ContainerSpec: { Image: 'web', StopGracePeriod: graceMs * 1e6 },
  });
  const service = bed.store.list('service')[0]!;
  const ContainerSpec = { Image: 'web', StopGracePeriod: updatedGraceMs * 1e6 };
  const TaskTemplate = { ...service.Spec.TaskTemplate, ContainerSpec };
  bed.commit(
    { op: 'merge', kind: 'network', id: ID, fields: { Spec: { ...Spec, Ingress: true } } },
    { op: 'create', kind: 'revision', object: { ...revision, Number: 2 } },
    { op: 'merge', kind: 'task', id: asId('t1'), fields: { RevisionID: revision.ID } },
    { op: 'merge', kind: 'service', id: service.ID, fields: { Spec: { ...service.Spec, TaskTemplate } } },
  );
  return bed;
}

async function watchers(bed: Harness) {
  const [one, two] = [await bed.watcher('n1'), await bed.watcher('n2')];
  return {
    /** Both nodes confirm, and n1 has these requests and streams. */
    report(busy_addresses: string[], connected_addresses = busy_addresses) {
      const { revision = '' } = one.sink.messages.findLast(({ revision }) => revision)!;
      one.handle.report({ revision, busy_addresses, connected_addresses });
      return two.confirm();
    },
    ended: () =>
      [one, two].map(({ sink }) => sink.messages.flatMap((update) => update.stopping_addresses ?? [])),
  };
}

describe('requests in progress to a draining task', () => {
  it('delay the stop of that task only, until they have finished', async () => {
    const bed = routedBed(70_000);
    const { report } = await watchers(bed);
    await bed.stopTask('t1');
    await bed.stopTask('t2');
    await report([address]);
    assert.deepEqual([bed.isWithheld('t1'), bed.isWithheld('t2')], [true, false]);
    await report([]);
    assert.ok(!bed.isWithheld('t1'));
  });

  it('get the longer grace period of an update that changes it', async () => {
    for (const [before, after] of [
      [0, 70_000],
      [70_000, 0],
    ] as const) {
      const bed = routedBed(before, after);
      const { report } = await watchers(bed);
      await bed.stopTask('t1');
      await report([address]);
      await bed.pass(2 * settleMs);
      assert.ok(bed.isWithheld('t1'));
    }
  });

  it('don’t include streams, which the nodes that have them end shortly after the order to stop', async () => {
    const bed = routedBed(70_000);
    const { report, ended } = await watchers(bed);
    await bed.stopTask('t1');
    await report([], [address]);
    await bed.pass(closingMs - 1);
    assert.deepEqual([bed.isWithheld('t1'), ended()], [false, [[], []]]);
    await bed.pass(1);
    assert.deepEqual(ended(), [[address], []]);
  });

  it('delay the stop of a removed service’s task, although the nodes reported them before its drain began', async () => {
    const bed = routedBed(70_000);
    const { report } = await watchers(bed);
    bed.commit({ op: 'remove', kind: 'service', id: asId('service1') });
    await bed.pass(gatheredMs);
    await report([address]);
    await bed.stopTask('t1');
    await bed.pass(2 * settleMs);
    assert.ok(bed.isWithheld('t1'));
    await report([]);
    assert.ok(!bed.isWithheld('t1'));
  });

  it('get the task’s grace period once, also under a new leader, and are then ended', async () => {
    const bed = routedBed(2_000);
    const before = await watchers(bed);
    await bed.stopTask('t1');
    await before.report([address]);
    await bed.pass(1_000 - gatheredMs - settleMs);
    bed.changeLeader();
    const { report, ended } = await watchers(bed);
    await report([address]);
    await bed.pass(1_000 - settleMs - 1);
    assert.ok(bed.isWithheld('t1'));
    await bed.pass(1);
    assert.ok(!bed.isWithheld('t1'));
    await bed.pass(closingMs);
    assert.deepEqual(ended(), [[address], []]);
  });

  const [busy, silent] = [asId<NodeId>('n1'), asId<NodeId>('n2')];
  for (const [title, act, leftMs] of [
    [
      'keeps reporting them',
      (drains) => drains.confirmed(busy, 7, new Set([address])),
      70_000 - 2 * drainTimeoutMs,
    ],
    ['is disconnected', (drains) => drains.disconnected(busy), 70_000 - 2 * drainTimeoutMs],
    ['is down', (drains) => drains.nodeDown(busy), settleMs],
  ] as [string, (drains: EndpointDrains) => void, number][]) {
    it(`outlast the time limit for confirmations, and have their own when their node ${title}`, async () => {
      const { clock } = new TestBed();
      const drains = new EndpointDrains({ clock, log: silentLog, onDrained: () => {} });
      drains.begin(overlayTask('t1', 'n1', address), [busy, silent], {
        addresses: [address],
        graceMs: 70_000,
      });
      drains.notified(busy, 7);
      drains.confirmed(busy, 7, new Set([address]));
      await clock.run(2 * drainTimeoutMs);
      act(drains);
      await clock.run(leftMs - 1);
      assert.ok(drains.isWithheld(asId('t1')));
      await clock.run(1);
      assert.ok(!drains.isWithheld(asId('t1')));
    });
  }
});
