/** Tests the feature version, and the migration in version 2 that moves users out of the cluster object. */

import assert from 'node:assert/strict';
import fc from 'fast-check';
import { unpackMultiple } from 'msgpackr';
import { realClock, realRandom } from '../../../cli/runtime.ts';
import { bootstrapCluster } from '../../../manager/ca/bootstrap.ts';
import { auditedChanges } from '../../../manager/model/access/audited-changes.ts';
import { changeOfUser, findUser, listUsers, userMigration } from '../../../manager/model/access/users.ts';
import { visibleObject } from '../../../manager/model/access/visibility.ts';
import type { Change } from '../../../manager/model/change.ts';
import {
  latestFeatureVersion,
  raiseFeatureVersion,
  requireFeatures,
  requireFeatureVersion,
  requireManagerRelease,
} from '../../../manager/model/feature-version.ts';
import { kinds, tables } from '../../../manager/model/tables.ts';
import { Store } from '../../../manager/store/store.ts';
import type { User } from '../../../proto/objects/access.ts';
import { daemonVersionLabel } from '../../../proto/objects/node-labels.ts';
import type { Cluster } from '../../../proto/objects/objects.ts';
import { linkVersions } from '../../../proto/rpc/link-version.ts';
import { testAccount, testCertificate } from '../certificates/examples.ts';
import { makeNode } from '../dispatcher/cluster.ts';
import { testWebhook } from '../notifications/examples.ts';
import { testUser } from './test-user.ts';

const member = (nodeId: string, linkVersion?: number) => ({ nodeId, address: `${nodeId}:2377`, linkVersion });

function apply(store: Store, ...changes: Change[]) {
  return store.applyEntry(store.index + 1, { now: 0, changes });
}

describe('the cluster’s feature version', () => {
  let created: Cluster;

  before(async () => {
    created = (await bootstrapCluster({ random: realRandom, clock: realClock })).cluster;
  });

  /** Returns a store in the state in which release 0.2.0 would leave it. */
  function olderStore(Users?: User[]): Store {
    const { FeatureVersion: _version, ...object } = created;
    const store = new Store();
    apply(store, { op: 'create', kind: 'cluster', object: { ...object, ...(Users && { Users }) } });
    return store;
  }

  function upgraded(store: Store): Store {
    assert.ok(apply(store, ...raiseFeatureVersion(store, [])).ok);
    assert.ok(apply(store, ...userMigration(store)).ok);
    return store;
  }

  it('is the highest version of the link protocol in a new cluster', () => {
    assert.equal(latestFeatureVersion, Math.max(...linkVersions));
    assert.equal(created.FeatureVersion, latestFeatureVersion);
    for (const kind of kinds) assert.ok(tables[kind].since <= latestFeatureVersion, kind);
  });

  for (const [condition, others, isRaised] of [
    ['the manager is alone', [], true],
    ['all others support it', [member('m2', 2), member('m3', 2)], true],
    ['one runs the older release', [member('m2', 2), member('m3', 1)], false],
    ['one does not respond', [member('m2', 2), member('m3')], false],
  ] as const) {
    it(`${isRaised ? 'is' : 'is not'} raised when ${condition}`, () => {
      assert.equal(raiseFeatureVersion(olderStore(), others).length, isRaised ? 1 : 0);
    });
  }

  it('is not raised beyond what this release supports', () => {
    const store = new Store();
    apply(store, { op: 'create', kind: 'cluster', object: created });
    assert.deepEqual(raiseFeatureVersion(store, [member('m2', 99)]), []);
  });

  it('stays at 2 while a manager runs 0.3.0, and requests for newer features are refused with that manager’s name', () => {
    const store = upgraded(olderStore());
    assert.deepEqual(raiseFeatureVersion(store, [member('m2', 3), member('m3', 2)]), []);
    const load = () => requireFeatureVersion(store, 3, 'loading a dump');
    assert.throws(load, /on all managers: start or demote the managers that are down, then try again/);
    for (const [Hostname, release, isManager] of [
      ['m2', '0.4.0', true],
      ['m3', '0.3.0', true],
      ['w1', '0.3.0', false],
    ] as const) {
      const node = makeNode(Hostname);
      const Engine = { ...node.Description.Engine, Labels: { [daemonVersionLabel]: release } };
      const ManagerStatus = { Addr: `${Hostname}:2377`, Leader: false, Reachability: 'reachable' } as const;
      const Description = { ...node.Description, Hostname, Engine };
      apply(store, {
        op: 'create',
        kind: 'node',
        object: { ...node, Description, ...(isManager && { ManagerStatus }) },
      });
    }
    assert.throws(load, {
      code: 'failed-precondition',
      message: 'loading a dump needs Shoal 0.4.0 or newer on all managers: upgrade m3 (docs/upgrade.md)',
    });
    assert.ok(apply(store, ...raiseFeatureVersion(store, [member('m2', 3), member('m3', 3)])).ok);
    load();
    assert.throws(() => requireManagerRelease(store, 'node w1', '0.3.0'), /need Shoal 0\.4\.0/);
  });

  it('the error names the managers to upgrade when the cluster object has no room for another user', () => {
    const store = olderStore(Array.from({ length: 1_000 }, (_, number) => testUser(`user${number}`)));
    const others = () => [member('m2', 1), member('m3', 2), member('m4')];
    requireFeatures(store, [changeOfUser(store, 'user7', undefined)], others);
    const change = changeOfUser(store, 'one-more', testUser('one-more'));
    assert.throws(() => requireFeatures(store, [change], others), {
      code: 'failed-precondition',
      message:
        "this user can't be stored until all managers run Shoal 0.3.0 or newer: upgrade m2 (m2:2377); start or demote m4 (m4:2377), which does not respond (docs/upgrade.md)",
    });
    assert.equal(apply(store, change).ok, false, 'the store refuses it, as that of an older manager does');
    requireFeatures(upgraded(store), [change], others);
    assert.ok(apply(store, change).ok);
    assert.equal(listUsers(store).length, 1_001);
  });

  it('webhooks can be stored only after the version is raised, and until then the error names the managers to upgrade', () => {
    const store = olderStore();
    const change = { op: 'create', kind: 'webhook', object: testWebhook('ops') } as const;
    assert.throws(
      () => requireFeatures(store, [change], () => [member('m2', 1)]),
      /this webhook can't be stored until all managers run Shoal 0\.3\.0 or newer: upgrade m2/,
    );
    assert.equal(apply(store, change).ok, false);
    assert.ok(!(unpackMultiple(store.snapshot()) as unknown[]).includes('webhook'));
    assert.ok(apply(upgraded(store), change).ok);
    const copy = new Store();
    copy.restore(store.index, store.snapshot());
    assert.deepEqual(copy.find('webhook', 'name', 'ops'), store.list('webhook'));
  });

  for (const change of [
    { op: 'create', kind: 'certificate', object: testCertificate },
    { op: 'create', kind: 'acmeAccount', object: testAccount },
  ] as const) {
    it(`objects of the kind ${change.kind} can be stored only after the version is raised`, () => {
      const store = olderStore();
      assert.throws(
        () => requireFeatures(store, [change], () => [member('m2', 1)]),
        /0\.3\.0 or newer: upgrade m2/,
      );
      assert.equal(apply(store, change).ok, false);
      assert.ok(!(unpackMultiple(store.snapshot()) as unknown[]).includes(change.kind));
      assert.ok(apply(upgraded(store), change).ok);
    });
  }

  it('older managers can join only until the version is raised', () => {
    const store = olderStore();
    for (const release of [undefined, '0.2.0']) requireManagerRelease(store, 'node h4', release);
    upgraded(store);
    for (const release of ['0.3.0', '0.10.0', '1.0.0']) requireManagerRelease(store, 'node h4', release);
    for (const release of [undefined, '0.2.0', '0.2.11'])
      assert.throws(
        () => requireManagerRelease(store, 'node h4', release),
        /node h4 runs .* need Shoal 0\.3\.0/,
      );
  });

  it('snapshots get the new format and a user table only after the version is raised', () => {
    const store = olderStore([testUser('ci')]);
    const written = () => {
      const [head, ...rest] = unpackMultiple(store.snapshot()) as [{ version: number }, ...unknown[]];
      return [head.version, rest.includes('user')];
    };
    assert.deepEqual(written(), [2, false]);
    upgraded(store);
    assert.deepEqual(written(), [3, true]);
    const copy = new Store();
    copy.restore(store.index, store.snapshot());
    assert.deepEqual(listUsers(copy), [testUser('ci')]);
  });

  it('a change to users that was computed before the migration is refused, so that no removed user comes back', () => {
    const store = olderStore([testUser('ci'), testUser('leaver')]);
    const late = changeOfUser(store, 'other', testUser('other'));
    upgraded(store);
    apply(store, changeOfUser(store, 'leaver', undefined));
    assert.deepEqual(apply(store, late), {
      ok: false,
      code: 'out-of-sequence',
      message: 'update out of sequence',
    });
    assert.deepEqual(listUsers(store), [testUser('ci')]);
  });

  it('users and their audit records are the same, no matter when the version is raised and the users are migrated', () => {
    const names = ['a', 'b', 'c'];
    const edit = fc.record({
      name: fc.constantFrom(...names),
      stack: fc.constantFrom('shop', 'bank', undefined),
    });
    const steps = fc.array(fc.oneof({ arbitrary: edit, weight: 4 }, fc.constant('upgrade' as const)));
    const sorted = (store: Store) => listUsers(store).toSorted((a, b) => a.Name.localeCompare(b.Name));
    const property = fc.property(steps, (all) => {
      const [store, older] = [olderStore(), olderStore()];
      for (const step of all) {
        if (step === 'upgrade') {
          const migration = userMigration(store);
          assert.ok(apply(store, ...(migration.length > 0 ? migration : raiseFeatureVersion(store, []))).ok);
        } else {
          const [records, expected] = [store, older].map((one) => {
            const user = step.stack ? { ...testUser(step.name), Stacks: [step.stack] } : undefined;
            if (!user && !findUser(one, 'name', step.name)) return [];
            const change = changeOfUser(one, step.name, user);
            const audited = auditedChanges(one, [change]);
            assert.ok(apply(one, change).ok);
            return audited;
          });
          assert.deepEqual(records, expected);
        }
        assert.deepEqual(sorted(store), sorted(older));
        for (const name of names)
          assert.deepEqual(findUser(store, 'fingerprint', name), findUser(older, 'fingerprint', name));
        assert.equal(!findUser(store, 'stack', 'shop'), !findUser(older, 'stack', 'shop'));
      }
    });
    fc.assert(property, { seed: 29, numRuns: 300 });
  });

  it('only admins can see users, both before and after the migration', () => {
    const store = olderStore([testUser('ci')]);
    for (const Role of ['view', 'deploy'] as const)
      assert.equal(
        visibleObject(store, { ...testUser('ci'), Role }, 'cluster', store.cluster()!)?.Users,
        undefined,
      );
    const [user] = upgraded(store).list('user');
    for (const Role of ['view', 'deploy'] as const)
      assert.equal(visibleObject(store, { ...testUser('ci'), Role }, 'user', user!), undefined);
    assert.deepEqual(store.recentEvents(), []);
  });
});
