/** Tests what the leader does with the reports of mirrors. The volume `data` has its primary on n1 and its secondary on n2. */
import assert from 'node:assert/strict';
import type { MirrorDevices } from '../../../../agent/volumes/mirrors/devices.ts';
import { Mirrors, type MirrorsOptions } from '../../../../agent/volumes/mirrors/mirrors.ts';
import { volumeOwnership } from '../../../../manager/volumes/ownership.ts';
import { pairReconciler } from '../../../../manager/volumes/replication/pair-reconciler.ts';
import { spareFor } from '../../../../manager/volumes/replication/placement.ts';
import type { Pair } from '../../../../proto/objects/pair.ts';
import { capabilitiesLabel } from '../../../../proto/options/agent-capabilities.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { shoaldLabels } from '../../../shoald-labels.ts';
import { settle, VirtualClock } from '../../../simulation/effects/clock.ts';
import { mount, VolumeWorld } from '../volume-world.ts';
import { n1, n2, n3, testPair, testStatus } from './pair-examples.ts';

function worldWith(pairs: Record<string, Pair>): VolumeWorld {
  const world = new VolumeWorld();
  const Labels = { ...shoaldLabels, [capabilitiesLabel]: 'drbd' };
  for (const id of [n1, n2, n3]) world.setNode(id, { Description: { Engine: { Labels } } });
  for (const [name, Pair] of Object.entries(pairs)) {
    const id = world.assign(name, Pair.Primary).volume(name)!.ID;
    world.apply([{ op: 'merge', kind: 'volume', id, fields: { Pair, Copies: 2, Seen: 'marker' } }]);
  }
  return world.add(
    'db',
    Object.keys(pairs).map((name) => mount(name)),
  );
}

function step(world: VolumeWorld, now = world.now): void {
  for (const reconciler of [pairReconciler(), volumeOwnership])
    world.apply(reconciler.reconcile(world.store, 'data', now, world.newId).changes);
}

describe('the record of a replicated volume', () => {
  const outdated = testPair({ State: 'outdated' });

  /** Returns the mirrors of n2. Their device answers only the first look. */
  function secondaryOf(world: VolumeWorld) {
    const marker = world.marked('data').Marker;
    const entry = { id: 'm', name: 'data', labels: {}, marker, bytes: 100, pair: outdated };
    const looks = [Promise.resolve({ disk: 'up-to-date', link: 'off' })];
    const look = () => looks.pop() ?? new Promise(() => {});
    const devices = {
      load: () => [entry],
      save: async () => {},
      look,
      watch: () => () => {},
    } as unknown as MirrorDevices;
    const clock = new VirtualClock();
    const mirrors = new Mirrors({
      devices,
      clock,
      log: silentLog,
      nodeId: () => n2,
    } as unknown as MirrorsOptions);
    const report = () =>
      world.has(n2, { Name: 'data', Marker: mirrors.list()[0]!.marker!, Mirror: mirrors.statusOf('data')! });
    return { mirrors, clock, report };
  }

  it('stays with a removed primary while the outdated secondary has not examined its mirror', () => {
    const world = worldWith({ data: outdated }).removeNode(n1);
    secondaryOf(world).report();
    step(world);
    assert.equal(world.volume('data')!.NodeID, n1);
  });

  it('does not return to its former pair after it was assigned to the secondary', async () => {
    const world = worldWith({ data: outdated });
    const { mirrors, clock, report } = secondaryOf(world);
    mirrors.start();
    await clock.run(1);
    assert.equal(mirrors.statusOf('data')!.Pair!.Epoch, outdated.Epoch);
    await mirrors.writeMarker('data', world.assign('data', n2).marked('data').Marker);
    await settle();
    report();
    step(world);
    assert.deepEqual([world.volume('data')!.NodeID, world.volume('data')!.Pair], [n2, undefined]);
  });

  it('follows a report of a later epoch or of another pair only in the week after a recovery', () => {
    const week = 7 * 24 * 3_600_000;
    for (const [agoMs, isFollowed] of [
      [undefined, false],
      [week, false],
      [week - 1, true],
    ] as const) {
      for (const reported of [testPair({ Epoch: 9 }), testPair({ ID: 'p2', Primary: n2 })]) {
        const world = worldWith({ data: outdated });
        const id = world.store.cluster()!.ID;
        if (agoMs)
          world.apply([{ op: 'merge', kind: 'cluster', id, fields: { RecoveredAt: world.now - agoMs } }]);
        world.has(n2, { ...world.marked('data'), Mirror: testStatus(reported, n2) });
        step(world);
        assert.equal(world.volume('data')!.Pair!.Inquiry, isFollowed ? world.now : undefined);
      }
    }
  });

  it('gives up a pair that no node has stored for a pair that a node reports', () => {
    const world = worldWith({ data: outdated }).recover();
    const real = testPair({ ID: 'p2', Primary: n3 });
    world.has(n3, { ...world.marked('data'), Mirror: testStatus(real, n3) });
    step(world);
    assert.deepEqual([world.volume('data')!.NodeID, world.volume('data')!.Pair!.ID], [n3, 'p2']);
  });

  it('replaces a secondary that is up but makes no mirror', () => {
    const pair = testPair({ State: 'outdated', Headroom: 2 ** 30 });
    const world = worldWith({ data: pair });
    for (const minutes of [1, 12]) {
      world.has(n1, { ...world.marked('data'), Mirror: testStatus(world.volume('data')!.Pair!, n1) });
      step(world, world.now + minutes * 60_000);
    }
    assert.equal(world.volume('data')!.Pair!.Secondary, n3);
  });

  it('is reconciled for reports about its own mirrors, and for any other change of a node', () => {
    const world = worldWith({ data: testPair(), log: testPair({ ID: 'p2' }) });
    const report = (Percent: number) => ({
      ...world.marked('data'),
      Mirror: testStatus(testPair(), n1, { Percent }),
    });
    const previous = world.has(n1, report(1)).store.get('node', n1)!;
    const keysAfter = (fields: Partial<typeof previous>) =>
      pairReconciler().keysFor(
        { kind: 'node', op: 'update', previous, object: { ...previous, ...fields } },
        world.store,
      );
    assert.deepEqual(keysAfter({ Volumes: [report(1)] }), []);
    assert.deepEqual(keysAfter({ Volumes: [report(2)] }), ['data']);
    assert.deepEqual(keysAfter({ Volumes: [] }), ['data']);
    assert.deepEqual(keysAfter({ Status: { ...previous.Status, State: 'down' } }).toSorted(), [
      'data',
      'log',
    ]);
  });

  it('gives a volume a copy on the primary of a volume that is mounted with it', () => {
    const world = worldWith({ data: testPair(), log: testPair({ ID: 'p2', Primary: n2, Secondary: n3 }) });
    assert.equal(spareFor(world.store, world.volume('log')!, false), n1);
  });

  it('moves only one of two secondaries of volumes that are mounted together', () => {
    for (const State of ['current', 'outdated'] as const) {
      const world = worldWith({ data: testPair(), log: testPair({ ID: 'p2', Secondary: n3, State }) });
      const spares = ['data', 'log'].map((name) => spareFor(world.store, world.volume(name)!, false));
      assert.deepEqual(spares, [undefined, n2]);
    }
  });
});
