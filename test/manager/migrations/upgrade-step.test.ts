import assert from 'node:assert/strict';
import { unpackMultiple } from 'msgpackr';
import { isMigrated, upgradeStep } from '../../../manager/migrations/upgrade-step.ts';
import { listUsers } from '../../../manager/model/access/users.ts';
import type { Change } from '../../../manager/model/change.ts';
import {
  areManagersUpgraded,
  featureVersionOf,
  latestFeatureVersion as latest,
  previousFeatureVersion as previous,
  requireManagerRelease,
} from '../../../manager/model/feature-version.ts';
import { Store } from '../../../manager/store/store.ts';
import type { User } from '../../../proto/objects/access.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { makeCluster } from '../dispatcher/cluster.ts';
import { testUser } from '../model/test-user.ts';
import { testWebhook } from '../notifications/examples.ts';

function apply(store: Store, ...changes: Change[]) {
  return store.applyEntry(store.index + 1, { now: 0, changes });
}

function storeWith(FeatureVersion: number, Users?: User[]): Store {
  const store = new Store();
  apply(store, {
    op: 'create',
    kind: 'cluster',
    object: { ...makeCluster(), FeatureVersion, ...(Users && { Users }) },
  });
  return store;
}

/** Applies the leader's steps until there is none. */
function upgraded(store: Store, linkVersions: readonly (number | undefined)[]): Store {
  const next = () =>
    upgradeStep(
      store,
      linkVersions.map((linkVersion) => ({ linkVersion })),
    );
  for (let changes = next(); changes.length > 0; changes = next()) assert.ok(apply(store, ...changes).ok);
  return store;
}

describe('the cluster’s feature version', () => {
  for (const [condition, stored, links, expected] of [
    ['the manager is alone', previous, [], latest],
    ['all others are upgraded', previous, [latest, latest], latest],
    ['one runs the previous release', previous, [latest, previous], previous],
    ['one does not respond', previous, [latest, undefined], previous],
    ['the state is old and one does not respond', 1, [latest, undefined], previous],
    ['another manager is newer', latest, [99], latest],
  ] as const) {
    it(`becomes ${expected} when ${condition}`, () => {
      const store = upgraded(storeWith(stored), links);
      assert.equal(featureVersionOf(store), expected);
      assert.equal(areManagersUpgraded(store), expected === latest);
    });
  }

  it('a state counts as migrated only once its users are objects of their own', () => {
    const store = storeWith(1, [testUser('ci')]);
    while (!isMigrated(store)) assert.ok(apply(store, ...upgradeStep(store, [])).ok);
    assert.deepEqual(listUsers(store), [testUser('ci')]);
    assert.ok(!('Users' in store.cluster()!));
    assert.deepEqual(store.recentEvents(), []);
  });

  it('an entry with a kind is refused below that kind’s version, as the managers of that time refused it', () => {
    const store = storeWith(1);
    const change = { op: 'create', kind: 'webhook', object: testWebhook('ops') } as const;
    assert.equal(apply(store, change).ok, false);
    assert.ok(apply(upgraded(store, []), change).ok);
  });

  it('the previous release can become a manager only until the version is raised', () => {
    const store = storeWith(previous);
    requireManagerRelease(store, 'node h4', '0.6.0');
    upgraded(store, []);
    for (const release of [packageVersion(), '10.0.0']) requireManagerRelease(store, 'node h4', release);
    assert.throws(
      () => requireManagerRelease(store, 'node h4', '0.6.0'),
      /node h4 runs Shoal 0\.6\.0, .* need Shoal/,
    );
  });

  it('snapshots get the new format only after the version is raised', () => {
    const formatOf = (store: Store) => (unpackMultiple(store.snapshot()) as [{ version: number }])[0].version;
    const store = storeWith(previous);
    assert.equal(formatOf(store), previous + 1);
    assert.equal(formatOf(upgraded(store, [])), latest + 1);
  });
});
