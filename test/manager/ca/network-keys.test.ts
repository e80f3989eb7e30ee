import assert from 'node:assert/strict';
import { networkKeyRotation, rotated, rotationPeriodMs } from '../../../manager/ca/network-keys.ts';
import type { Change } from '../../../manager/model/change.ts';
import { Store } from '../../../manager/store/store.ts';
import { type Id, type NewId, newId } from '../../../proto/objects/ids.ts';
import type { Cluster, NetworkKey } from '../../../proto/objects/objects.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { makeCluster } from '../orchestrator/world/objects.ts';

const start = Date.UTC(2026, 0, 1);

function keys(): NetworkKey[] {
  const all = (['networking:gossip', 'networking:ipsec'] as const).flatMap((Subsystem) =>
    [1, 2, 3].map((LamportTime) => ({ Subsystem, LamportTime, Key: Buffer.alloc(16).toString('base64') })),
  );
  return all;
}

const random = seededRandom(4);
const makeId: NewId = <I extends Id<string>>() => newId<I>(random);

describe('ca: network encryption keys for stock Docker workers', () => {
  it('a rotation replaces the oldest key, keeps three distinct 16-byte keys per subsystem, and raises the Lamport time', () => {
    let now = keys();
    for (let round = 0; round < 4; round += 1) {
      const next = rotated(now, makeId);
      for (const subsystem of ['networking:gossip', 'networking:ipsec'] as const) {
        const before = now.filter((key) => key.Subsystem === subsystem);
        const after = next.filter((key) => key.Subsystem === subsystem);
        assert.equal(after.length, 3);
        assert.deepEqual(after.slice(0, 2), before.slice(1));
        assert.ok(after[2]!.LamportTime > after[1]!.LamportTime);
        assert.equal(Buffer.from(after[2]!.Key, 'base64').length, 16);
      }
      now = next;
    }
    assert.equal(new Set(now.map((key) => key.Key)).size, 6);
  });

  it('are rotated every twelve hours by the current leader', () => {
    const store = new Store();
    const Private = { CaKeyPem: 'k', NetworkKeys: keys() };
    store.applyEntry(1, {
      now: start,
      changes: [{ op: 'create', kind: 'cluster', object: makeCluster({ Private }) }],
    });
    const look = (now: number) => {
      const found = networkKeyRotation.reconcile(store, 'keys', now, makeId);
      store.applyEntry(store.index + 1, { now, changes: found.changes });
      return found;
    };
    const first = look(start + 1);
    assert.deepEqual([first.changes, first.wakeAt], [[], start + rotationPeriodMs]);
    const due = look(start + rotationPeriodMs);
    assert.equal(due.wakeAt, start + 2 * rotationPeriodMs);
    const { NetworkKeys, CaKeyPem } = store.cluster()!.Private as Cluster['Private'];
    assert.equal(CaKeyPem, 'k');
    assert.deepEqual(
      NetworkKeys.map((key) => key.LamportTime),
      [2, 3, 4, 2, 3, 5],
    );
    assert.deepEqual(look(start + rotationPeriodMs + 5).changes, []);
  });

  it('a rotation does not overwrite a concurrent change to the cluster’s other keys', () => {
    const store = new Store();
    const apply = (changes: readonly Change[]) => store.applyEntry(store.index + 1, { now: start, changes });
    const Private = { CaKeyPem: 'old', NetworkKeys: keys() };
    apply([{ op: 'create', kind: 'cluster', object: makeCluster({ Private }) }]);
    const { changes } = networkKeyRotation.reconcile(store, 'keys', start + rotationPeriodMs, makeId);
    apply([
      {
        op: 'update',
        kind: 'cluster',
        object: { ...store.cluster()!, Private: { ...Private, CaKeyPem: 'new' } },
      },
    ]);
    assert.equal(apply(changes).ok, false);
    assert.equal(store.cluster()!.Private.CaKeyPem, 'new');
  });
});
