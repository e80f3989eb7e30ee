/** An automatic rollback must not open a route that the failed release has protected. */
import assert from 'node:assert/strict';
import { updateServiceChanges } from '../../../manager/model/services/service-changes.ts';
import { problemsOf } from '../../../manager/problems/problems.ts';
import type { DeploymentFailure } from '../../../proto/objects/stack.ts';
import { Shop } from './shop.ts';

const site = 'a.test=80';
const locked = `${site} passwords=staff`;
const admin = 'a.test/admin=80 passwords=staff';

function serving(image: string, routes: string, deploy: object = {}) {
  return { image, deploy: { labels: { 'shoal.route': routes }, ...deploy } };
}

class Site extends Shop {
  /** Deploys a release that is good. */
  begin(services: object): this {
    return this.deploy(1, {}, services).runFor(80_000, 10_000);
  }

  specOf(name: string) {
    return this.store.find('service', 'name', `app_${name}`)[0]?.Spec;
  }

  /** The image and the routes. */
  stateOf(name: string): (string | undefined)[] {
    const spec = this.specOf(name);
    return [spec?.TaskTemplate.ContainerSpec.Image, spec?.Labels['shoal.route']];
  }

  get failure(): DeploymentFailure {
    const outcomes = [this.stack.Deployment!, ...this.stack.History].map(({ Outcome }) => Outcome);
    return outcomes.find((outcome) => outcome?.State === 'failed')!;
  }
}

describe('manager/stack: the protection of routes after an automatic rollback', () => {
  const hook = 'a.test/admin/hook=80';
  const cases: [what: string, before: string, failed: string, expected: string][] = [
    ['keeps a new password', site, 'a.test=81 sticky passwords=staff', locked],
    ['keeps new allowed addresses', site, `${site} allow=10.0.0.0/8`, `${site} allow=10.0.0.0/8`],
    ['keeps other passwords', `${site} passwords=all`, locked, locked],
    [
      'keeps a shorter list of addresses',
      `${site} allow=10.0.0.0/8 allow=192.0.2.0/24`,
      `${site} allow=10.0.0.0/8`,
      `${site} allow=10.0.0.0/8`,
    ],
    [
      'takes back a longer list of addresses',
      `${site} allow=10.0.0.0/8`,
      `${site} allow=10.0.0.0/8 allow=192.0.2.0/24`,
      `${site} allow=10.0.0.0/8`,
    ],
    [
      'keeps a new protected path, on the old port',
      site,
      'a.test=81,a.test/admin=81 passwords=staff',
      `${site},${admin}`,
    ],
    ['keeps a new protected path from which another inherits', hook, `${hook},${admin}`, `${hook},${admin}`],
    [
      'does not bring back the option public',
      `${admin},${hook} public`,
      `${admin},${hook}`,
      `${admin},${hook}`,
    ],
    ['brings back a password', locked, site, locked],
    [
      'removes a protected route whose requests nothing else gets',
      site,
      `${site},b.test=80 passwords=staff`,
      site,
    ],
  ];
  for (const [what, before, failed, expected] of cases)
    it(what, () => {
      const shop = new Site().begin({ web: serving('web:1', before) });
      shop.deploy(1, {}, { web: serving('web:2', failed) }).crashLoop('web');
      assert.deepEqual(shop.stateOf('web'), ['web:1', expected]);
      assert.equal(shop.failure.StaysProtected !== undefined, expected !== before);
    });

  let shop: Site;
  const begin = () => (shop = new Site().begin({ web: serving('web:1', site) }));

  it('reports the route, and leaves its protection to the files and to a rollback by the user', () => {
    begin().deploy(1, { rollsBack: true }, { web: serving('web:2', locked) });
    assert.equal(shop.crashLoop('web').runFor(80_000, 5_000).outcomes, 'good failed good');
    const causes = problemsOf(shop.store, shop.now).map(({ Cause }) => Cause);
    assert.match(causes.join('\n'), /rolled back to deployment 1, with the new protection of route a\.test,/);
    assert.deepEqual(shop.begin({ web: serving('web:1', site) }).stateOf('web'), ['web:1', site]);

    begin().deploy(1, {}, { web: serving('web:2', locked) });
    shop.crashLoop('web').rollBack(1);
    assert.deepEqual(shop.stateOf('web'), ['web:1', site]);
  });

  it('protects a renamed service that comes back', () => {
    begin();
    shop.deploy(1, { rollsBack: true }, { web: undefined, shop: serving('web:3', locked) }).crashLoop('shop');
    assert.deepEqual([shop.stateOf('web'), shop.specOf('shop')], [['web:1', locked], undefined]);
  });

  const asking = `${site} auth=sso:4180/`;
  it('keeps a new auth service, and the services that it needs', () => {
    const sso = { image: 'sso', deploy: { labels: { 'shoal.depends-on': 'sessions:service_started' } } };
    const added = { sso, sessions: { image: 'sessions' }, other: { image: 'other' } };
    begin().deploy(1, {}, { web: serving('web:2', asking), ...added });
    assert.deepEqual(shop.crashLoop('web').stateOf('web'), ['web:1', asking]);
    assert.deepEqual(
      Object.keys(added).filter((name) => shop.specOf(name)),
      ['sso', 'sessions'],
    );
  });

  it('lets the route ask an auth service that goes back', () => {
    shop = new Site().begin({ web: serving('web:1', site), sso: { image: 'sso:1' } });
    shop.deploy(1, {}, { web: serving('web:2', asking), sso: { image: 'sso:2' } }).crashLoop('web');
    assert.equal(shop.stateOf('sso')[0], 'sso:1');
    assert.equal(shop.specOf('sso')!.Labels['shoal.route.auth-for'], 'stack');
  });

  it('leaves the route closed if its new auth service fails', () => {
    begin().deploy(1, {}, { web: serving('web:1', asking), sso: { image: 'sso' } });
    assert.deepEqual(shop.runFor(20_000).crashLoop('sso').stateOf('web'), ['web:1', asking]);
    assert.match(shop.failure.NoRollback!, /route a\.test would lose its protection/);
  });

  it('leaves the route closed if its first auth= has a wrong port', () => {
    shop = new Site().begin({ web: serving('web:1', site), sso: serving('sso', 'sso.test=80') });
    shop.runFor(10 * 60_000, 60_000);
    shop.deploy(1, {}, { web: serving('web:1', asking), sso: serving('sso', 'sso.test=80') });
    const Problems = [{ Message: 'closed', Cause: 'auth-port', Service: 'app_web', Since: '' }];
    const fields = { RouteServer: { IsServing: true, Problems } };
    shop.apply(
      shop.store.list('node').map(({ ID: id }) => ({ op: 'merge', kind: 'node', id, fields }) as const),
    );
    assert.deepEqual(shop.runFor(20_000, 1_000).stateOf('web'), ['web:1', asking]);
    assert.match(shop.failure.NoRollback!, /route a\.test would lose its protection/);
  });

  it('does not happen if another service would get the protected requests', () => {
    begin().deploy(1, {}, { web: serving('web:1', site), panel: serving('panel', admin) });
    assert.deepEqual(shop.crashLoop('panel').stateOf('panel'), ['panel', admin]);
    assert.match(shop.failure.NoRollback!, /route a\.test\/admin would lose its protection/);
  });

  const update_config = { failure_action: 'rollback' };
  it('holds with failure_action: rollback, and the other services go back too', () => {
    shop = new Site().begin({ web: serving('web:1', site, { update_config }), api: { image: 'api:1' } });
    shop.deploy(1, {}, { web: serving('web:2', locked, { update_config }), api: { image: 'api:2' } });
    shop.crashLoop('web').runFor(100_000, 5_000);
    assert.deepEqual([shop.stateOf('web'), shop.stateOf('api')[0]], [['web:1', locked], 'api:1']);
  });

  it('holds after service update, also in the revision that a later rollback returns to', () => {
    shop = new Site().begin({ web: serving('web:1', site, { update_config }) });
    const service = () => shop.service(shop.idOf('web'));
    const Spec = structuredClone(service().Spec);
    Spec.TaskTemplate.ContainerSpec.Image = 'web:2';
    const spec = { ...Spec, Labels: { ...Spec.Labels, 'shoal.route': locked } };
    shop.apply(updateServiceChanges(shop.store, service(), { spec }, shop.now, shop.newId as never).changes);
    shop.settle().run().report(shop.newest('web').ID, 'failed').runFor(20_000);
    assert.deepEqual(shop.stateOf('web'), ['web:1', locked]);
    assert.equal(
      shop.store.get('revision', service().Private.RevisionID)!.Spec.Labels['shoal.route'],
      locked,
    );
    assert.match(service().UpdateStatus!.Message, /^rollback completed.*new protection of route a\.test/);
  });
});
