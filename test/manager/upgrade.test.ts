/** Tests that this release can read, extend and recover from the data of earlier releases. */

import assert from 'node:assert/strict';
import { realClock, realRandom } from '../../cli/runtime.ts';
import { verifyBackup } from '../../manager/backup-verification.ts';
import type { Manager } from '../../manager/manager.ts';
import type { ClusterWithUsers } from '../../manager/migrations/upgrade-step.ts';
import { encodeEntry } from '../../manager/model/change.ts';
import { type Kind, kinds, tables } from '../../manager/model/tables.ts';
import { Store } from '../../manager/store/store.ts';
import type { Backup } from '../../proto/backup/backup-file.ts';
import type { DescribedUpdate } from '../../proto/objects/service.ts';
import { isShoalError } from '../../proto/runtime/errors.ts';
import { silentLog } from '../../proto/runtime/runtime.ts';
import { Bed, decideNothing, nodeId } from './formats/bed.ts';
import { oldContents, oldVersions, openOldBackup, placeOldFormat } from './formats/formats.ts';

const self = { raftId: 1, nodeId, address: '192.168.0.1:2377' };

function check({ store }: Manager): void {
  const counts = (['cluster', 'node', 'network', 'secret', 'service', 'revision'] as const).map((kind) =>
    store.count(kind),
  );
  assert.deepEqual(counts, [1, 2, 1, 12, 4, 6]);
  const names = store.list('config').map(({ Spec }) => Spec.Name);
  for (let number = 1; number <= 15; number += 1)
    assert.ok(names.includes(`config-${number}`), `config-${number}`);
  const images = store
    .list('service')
    .map(({ Spec, PreviousSpec }) => [
      Spec.TaskTemplate.ContainerSpec.Image,
      PreviousSpec?.TaskTemplate.ContainerSpec.Image,
    ]);
  assert.deepEqual(images, [
    ['web:2', 'web:1'],
    ['web:2', 'web:1'],
    ['web:1', undefined],
    ['web:1', undefined],
  ]);
}

async function verifyOldBackup(version: string, change = (backup: Backup) => backup) {
  const backup = await openOldBackup(version);
  const clock = { ...realClock, now: () => Date.parse(backup.head.createdAt) };
  return verifyBackup(change(backup), { clock, random: realRandom, log: silentLog });
}

describe('data of earlier versions', () => {
  it('a 0.2.0 backup is restored and migrated, including its users', async () => {
    const { faults, users, services, counts } = await verifyOldBackup('0.2.0');
    assert.deepEqual([faults, users, services, counts.secret], [[], ['ci', 'viewer'], ['web'], 1]);
  });

  it('the leader migrates 0.2.0 data, and users keep their certificates and rights', async () => {
    const backup = await openOldBackup('0.2.0');
    const older = new Store();
    older.restore(backup.facts.index, backup.state);
    const users = (older.cluster() as ClusterWithUsers).Users!;
    assert.equal(users.length, 2);
    const bed = new Bed();
    const { index, term, members } = backup.facts;
    const restored = { stateIndex: index, state: backup.state, index, term, formerMembers: members };
    await bed.start(
      { kind: 'bootstrap', self: { ...self, raftId: 77 }, after: { index, term, members } },
      { restored },
    );
    await bed.untilUpgraded();
    bed.kill();
    const { store } = await bed.start({ kind: 'restart' });
    assert.ok(!('Users' in store.cluster()!));
    assert.deepEqual(
      store.list('user').map(({ Spec }) => Spec),
      users,
    );
    assert.deepEqual(store.auditRecords(), older.auditRecords());
    bed.kill();
  });

  it('verification reports a fault when a backup can’t be migrated', async () => {
    const { faults } = await verifyOldBackup('0.2.0', (backup) => {
      const store = new Store();
      store.restore(backup.facts.index, backup.state);
      const cluster: ClusterWithUsers = store.cluster()!;
      const object = { ...cluster, Users: [...cluster.Users!, ...cluster.Users!] };
      const index = backup.facts.index + 1;
      store.apply(index, encodeEntry({ now: 0, changes: [{ op: 'update', kind: 'cluster', object }] }));
      return { ...backup, facts: { ...backup.facts, index }, state: store.snapshot() };
    });
    assert.match(faults.join('\n'), /it can't be restored: .*\bci\b/);
  });

  for (const version of oldVersions) {
    describe(version, () => {
      it('can be opened, extended with new entries, and opened again', async () => {
        const bed = new Bed();
        placeOldFormat(bed.disk, version);
        const old = await bed.disk.list();
        check(await bed.start({ kind: 'restart' }));
        await bed.untilUpgraded();
        for (let number = 1; number <= 30; number += 1) await bed.create(`new-${number}`);
        bed.kill();
        const manager = await bed.start({ kind: 'restart' });
        check(manager);
        assert.ok(manager.store.find('config', 'name', 'new-30').length === 1);
        const written = (await bed.disk.list()).filter((name) => name.startsWith('snapshot-'));
        assert.ok(!written.every((name) => old.includes(name)), 'a snapshot of this version was written');
        await bed.clock.runFor(manager.stop({ orderly: true }), 5_000);
      });

      it('can be used for a forced recovery', async () => {
        const bed = new Bed();
        placeOldFormat(bed.disk, version);
        const manager = await bed.start({ kind: 'force-new-cluster', self: { ...self, raftId: 77 } });
        check(manager);
        await bed.create('new');
        await bed.clock.runFor(manager.stop({ orderly: true }), 5_000);
      });

      it('a flipped bit is reported as damage instead of being treated as the end of the log', async () => {
        const bed = new Bed();
        placeOldFormat(bed.disk, version);
        bed.disk.flipBit('log-0000000001', 5_000);
        await assert.rejects(bed.start({ kind: 'restart' }), (error) => isShoalError(error, 'corrupted'));
      });
    });
  }
});

/** A change that was stored only as a sentence gets a summary when it is read. */
function withoutSummaries(objects: object): unknown {
  const isSummary = (key: string, value: DescribedUpdate) => key === 'Update' && value.Changes.length === 0;
  return JSON.parse(JSON.stringify(objects), (key, value) => (isSummary(key, value) ? undefined : value));
}

function everyKindTests(version: string, featureVersion: number): void {
  const { objects, audit } = oldContents(version);
  const listed = (store: Store, kinds: readonly string[]) =>
    Object.fromEntries(kinds.map((kind) => [kind, store.list(kind as Kind)]));

  it('the backup contains every object and can be restored', async () => {
    const { facts, state } = await openOldBackup(version);
    const store = new Store();
    store.restore(facts.index, state);
    assert.deepEqual(withoutSummaries(listed(store, Object.keys(objects))), withoutSummaries(objects));
    assert.deepEqual(store.auditRecords(), audit);
    assert.equal(store.cluster()!.FeatureVersion, featureVersion);
    for (const kind of kinds.filter((one) => tables[one].since <= featureVersion))
      assert.ok(store.count(kind) > 0, kind);
    assert.deepEqual((await verifyOldBackup(version)).faults, []);
  });

  it('every object is read from the snapshot and the log, and is preserved in the new format', async () => {
    // The leader changes the cluster and node objects, so they are not compared. Its other work is turned off, so all other objects stay the same.
    const { cluster, node, ...unchanged } = objects;
    const options = { nodeId: node![0]!.ID, decide: decideNothing };
    const checkAll = ({ store }: Manager): void => {
      assert.deepEqual(withoutSummaries(listed(store, Object.keys(unchanged))), withoutSummaries(unchanged));
      assert.deepEqual(store.auditRecords(), audit);
      const { Spec, Private, JoinTokens } = store.cluster()!;
      assert.deepEqual({ ...cluster![0], Spec, Private, JoinTokens }, cluster![0]);
      assert.deepEqual(
        store.list('node').map(({ ID, Spec }) => [ID, Spec]),
        [[node![0]!.ID, node![0]!.Spec]],
      );
    };
    const bed = new Bed();
    placeOldFormat(bed.disk, version);
    const old = await bed.disk.list();
    checkAll(await bed.start({ kind: 'restart' }, options));
    await bed.untilUpgraded();
    for (let entry = 0; entry < 50; entry += 1) await bed.clock.runFor(bed.manager.propose([]), 10_000);
    bed.kill();
    assert.ok((await bed.disk.list()).some((name) => name.startsWith('snapshot-') && !old.includes(name)));
    checkAll(await bed.start({ kind: 'restart' }, options));
    bed.kill();
  });
}

describe('data of 0.3.0, with objects of every kind', () => everyKindTests('0.3.0', 2));
describe('data of 0.4.0, with objects of every kind', () => everyKindTests('0.4.0', 3));
describe('data of 0.5.0, with objects of every kind', () => everyKindTests('0.5.0', 4));
describe('data of 0.6.0, with objects of every kind', () => everyKindTests('0.6.0', 4));
