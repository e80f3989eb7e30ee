/** The outcomes of deployments and the rollbacks that follow, with the real orchestrator and tasks that the test controls. */

import assert from 'node:assert/strict';
import { deployedStack } from '../../../manager/model/images/project-images.ts';
import { updateServiceChanges } from '../../../manager/model/services/service-changes.ts';
import { problemsOf } from '../../../manager/problems/problems.ts';
import { removeStack } from '../../../manager/stack/removal.ts';
import { outcomeText } from '../../../proto/objects/stack.ts';
import { plain } from '../../plain.ts';
import { Shop } from './shop.ts';

const minuteMs = 60_000;

const guarded = { rollsBack: true };
const unguarded = { rollsBack: false };
const old = ['web:1', 'web:1'];

function keepsFailing(shop: Shop): void {
  for (let tries = 0; tries < 30 && shop.outcomes === 'good pending'; tries++)
    shop.schedule().report(shop.newest('migrate').ID, 'failed').pass(25_000);
}

describe('manager/stack: the outcome of a deployment', () => {
  let shop: Shop;
  beforeEach(() => {
    shop = new Shop().deploy(1).runFor(70_000, 5_000);
  });

  it('is good once the new tasks have run for a minute', () => {
    assert.equal(shop.deploy(2).runFor(55_000, 5_000).outcomes, 'good pending');
    assert.equal(shop.runFor(15_000, 5_000).outcomes, 'good good');
  });

  it('is not good if the next deploy cuts its minute short, unless the stack has no good one', () => {
    assert.equal(shop.deploy(2).runFor(30_000, 5_000).deploy(3).outcomes, 'good replaced pending');
    assert.equal(new Shop().deploy(1).runFor(30_000, 5_000).deploy(2).outcomes, 'good pending');
  });

  const faults: [string, (shop: Shop) => unknown, string, string[]][] = [
    ['exits at once', (one) => one.crashLoop('web'), 'app_web', ['web:1']],
    ['exits after 20 s', (one) => one.runFor(20_000).crashLoop('web'), 'app_web', ['web:2']],
    ['a job that keeps failing', keepsFailing, 'app_migrate', old],
    [
      'a closed port',
      (one) => one.runFor(6_000).closePort(one.newest('web')).runFor(59_000).pass(3_000),
      'app_web',
      ['web:2', 'web:2'],
    ],
  ];
  for (const [name, fail, service, serving] of faults) {
    it(`is a failure after ${name}, and the stack goes back once, without a job`, () => {
      fail(shop.deploy(2, guarded, { added: { image: 'added' } }));
      shop.newLeader();
      assert.deepEqual(shop.settle().serving, serving);
      assert.equal(shop.outcomes, 'good failed pending');
      const { Outcome } = shop.stack.History[0]!;
      assert.equal(Outcome?.State === 'failed' && Outcome.Service, service);
      assert.deepEqual(shop.runFor(80_000, 1_000).serving, old);
      assert.equal(shop.outcomes, 'good failed good');
      assert.equal(shop.store.list('service').length, 2);
      const run = shop.tasks(shop.idOf('migrate')).at(-1)!;
      assert.deepEqual([shop.image(run), run.Status.Message], ['migrate:1', 'skipped by a rollback']);
      const problems = problemsOf(shop.store, shop.now).filter(({ Object: { Type } }) => Type === 'service');
      assert.deepEqual(
        problems.map(({ Kind }) => Kind),
        ['update-rolled-back'],
      );
    });
  }

  for (const [witnesses, outcomes] of [
    [1, 'good good'],
    [2, 'good failed'],
  ] as const)
    it(`is "${outcomes}" if ${witnesses} of the other nodes report a closed port`, () => {
      const task = shop.deploy(2, unguarded).runFor(6_000).newest('web');
      const others = shop.store.list('node').flatMap(({ ID }) => (ID === task.NodeID ? [] : [ID as string]));
      shop.closePort(task, (node) => others.slice(0, witnesses).includes(node));
      assert.equal(shop.runFor(80_000, 5_000).outcomes, outcomes);
    });

  it('doesn’t fail a rollback of a route’s port because of the reports about the wrong port', () => {
    const routedTo = (port: number) => ({
      web: { image: 'web:1', deploy: { labels: { 'shoal.route': `a.test=${port}` } } },
    });
    shop.deploy(1, {}, routedTo(80)).runFor(80_000, 5_000);
    const task = shop.deploy(1, guarded, routedTo(8080)).run().newest('web');
    shop
      .closePort(task)
      .runFor(18_000, 1_000)
      .closePort(task, () => false);
    assert.equal(shop.runFor(80_000, 5_000).outcomes, 'good good failed good');
  });

  for (const [silentNodes, outcomes] of [
    [0, 'good good failed good'],
    [1, 'good good good'],
  ] as const)
    it(`is "${outcomes}" if all nodes but ${silentNodes} report a wrong port after auth=`, () => {
      const asking = (port: number) => ({
        web: { image: 'web:1', deploy: { labels: { 'shoal.route': `a.test=80 auth=sso:${port}` } } },
        sso: { image: 'sso' },
      });
      const problem = { Message: 'closed', Cause: 'auth-port', Service: 'app_web', Since: '' };
      const report = (skipped: number) =>
        shop.apply(
          shop.store.list('node').map(({ ID: id }, at) => {
            const RouteServer = { IsServing: true, Problems: at < skipped ? [] : [problem] };
            return { op: 'merge', kind: 'node', id, fields: { RouteServer } } as const;
          }),
        );
      shop.deploy(1, {}, asking(4180)).runFor(11 * minuteMs, 10_000);
      shop.deploy(1, guarded, asking(4181));
      report(silentNodes);
      shop.runFor(18_000, 1_000);
      report(Number.POSITIVE_INFINITY);
      assert.equal(shop.runFor(80_000, 5_000).outcomes, outcomes);
    });

  it('keeps the reason of a failure after which the services have recovered', () => {
    shop.deploy(2).runFor(30_000).report(shop.newest('web').ID, 'failed');
    shop.runFor(3 * minuteMs, 5_000).deploy(3);
    assert.match(outcomeText(shop.stack.History[0]!.Outcome), /^good, after a failure: app_web: /);
  });

  it('only records a failure with --no-rollback-on-failure, and a rollback then takes the last good deployment', () => {
    shop.deploy(2, unguarded).crashLoop('web').deploy(3, unguarded).crashLoop('web');
    assert.equal(shop.outcomes, 'good failed failed');
    shop.rollBack(undefined);
    assert.deepEqual(shop.runFor(10_000).serving, old);
    assert.equal(shop.tasks(shop.idOf('migrate')).at(-1)!.Status.Message, 'skipped by a rollback');
  });

  it('advises undoing the whole deploy if that has changed several services', () => {
    shop.deploy(2, unguarded).crashLoop('web');
    const commands = problemsOf(shop.store, shop.now).flatMap(({ Advice }) =>
      Advice.map((one) => one.Command),
    );
    assert.deepEqual(
      new Set(plain(commands.filter((one) => one?.includes('rollback')))),
      new Set(['shoal stack rollback --to 1 app']),
    );
    shop.rollBack(1);
    shop.crashLoop('web');
    assert.doesNotMatch(JSON.stringify(problemsOf(shop.store, shop.now)), /shoal \w+ rollback/);
  });

  it('ends a rollback that a job holds up, which then goes on without the job', () => {
    shop.deploy(2).runFor(70_000, 5_000).rollBack(1, true);
    // The job's task gets no node.
    assert.equal(shop.pass(11 * minuteMs).outcomes, 'good good failed');
    assert.deepEqual(
      shop.stack.Deployment?.Outcome?.State === 'failed' && shop.stack.Deployment.Outcome.IsJob,
      true,
    );
    shop.rollBack(1);
    assert.deepEqual(shop.runFor(10_000).serving, old);
  });

  it('watches a service that was stopped at its deploy, and is started just after it', () => {
    const setStopped = (IsStopped: true | undefined) => {
      const { IsStopped: _, ...web } = shop.service(shop.idOf('web'));
      shop.apply([{ op: 'update', kind: 'service', object: { ...web, ...(IsStopped && { IsStopped }) } }]);
      return shop.runFor(3_000);
    };
    setStopped(true).deploy(1, guarded, { web: { image: 'web:2' } });
    assert.equal(shop.runFor(3_000).outcomes, 'good pending');
    setStopped(undefined).crashLoop('web');
    assert.equal(shop.outcomes, 'good failed pending');
  });

  it('waits for a running migration, however long that takes', () => {
    shop.deploy(2, guarded).schedule().report(shop.newest('migrate').ID, 'running');
    assert.equal(shop.pass(30 * minuteMs).outcomes, 'good pending');
  });

  it('leaves a failed first deploy as it is', () => {
    shop = new Shop().deploy(1, guarded).crashLoop('web');
    assert.deepEqual([shop.outcomes, shop.store.list('service').length], ['failed', 2]);
  });

  function hotfix(Image: string): Shop {
    const web = shop.service(shop.idOf('web'));
    const spec = { ...web.Spec, TaskTemplate: { ...web.Spec.TaskTemplate, ContainerSpec: { Image } } };
    shop.apply(updateServiceChanges(shop.store, web, { spec }, shop.now, shop.newId as never).changes);
    return shop;
  }

  it('never undoes a later change of a service', () => {
    shop.deploy(2, guarded).run();
    hotfix('web:fixed').run().report(shop.newest('web').ID, 'failed').runFor(20_000);
    assert.equal(shop.outcomes, 'good replaced');
    assert.equal(shop.service(shop.idOf('web')).Spec.TaskTemplate.ContainerSpec.Image, 'web:fixed');
  });

  it('returns to an earlier change of a service, which no deployment had', () => {
    hotfix('web:fixed').runFor(20_000).deploy(2, guarded).run();
    shop.crashLoop('web').runFor(20_000);
    assert.deepEqual(shop.serving, ['web:fixed', 'web:fixed']);
  });

  it('keeps the last good deployment beyond the history’s limit', () => {
    for (let version = 2; version < 16; version++)
      shop.deploy(version, unguarded).schedule().report(shop.newest('migrate').ID, 'failed').runFor(1_000);
    shop.rollBack(undefined);
    assert.equal(shop.stack.Deployment?.ReturnsTo, 1);
    assert.deepEqual(shop.runFor(10_000).serving, old);
  });

  it('keeps the snapshots of a deploy until a later one is good, and a rollback doesn’t count', () => {
    const backups = (Snapshot: string) => [{ Volume: 'db', Snapshot, At: '' }];
    const kept = () => shop.stack.Backups?.map(({ Snapshot }) => Snapshot);
    shop.deploy(2, { ...guarded, backups: backups('a') }).run();
    shop.crashLoop('web').runFor(80_000, 2_000);
    assert.deepEqual([shop.outcomes, kept()], ['good failed good', ['a']]);
    shop.deploy(3, { backups: backups('b') }).run();
    assert.deepEqual(kept(), ['a', 'b']);
    shop.runFor(80_000, 5_000);
    assert.deepEqual(kept(), ['b']);
  });

  it('keeps the snapshots of a deploy after the stack’s removal, until a later deploy is good', () => {
    const kept = () =>
      shop.store.list('stack').flatMap(({ Backups = [] }) => Backups.map(({ Snapshot }) => Snapshot));
    shop.deploy(2, { backups: [{ Volume: 'db', Snapshot: 'a', At: '' }] });
    shop.apply(removeStack(shop.store, 'app').changes);
    shop.runFor(20_000);
    assert.deepEqual([deployedStack(shop.store, 'app'), kept()], [undefined, ['a']]);
    shop.deploy(3).run();
    assert.deepEqual(kept(), ['a']);
    shop.runFor(80_000, 5_000);
    assert.deepEqual([shop.outcomes, kept()], ['good', []]);
  });
});
