/** Tests which `shoal.*` settings a deploy keeps. */
import assert from 'node:assert/strict';
import { stackObjectChecks } from '../../../manager/api/validation/stack-object-checks.ts';
import type { Change } from '../../../manager/model/change.ts';
import { updateServiceChanges } from '../../../manager/model/services/service-changes.ts';
import { planStack } from '../../../manager/stack/plan.ts';
import { Store } from '../../../manager/store/store.ts';
import type { CompiledStack } from '../../../proto/api/stacks.ts';
import { type Id, type NewId, newId } from '../../../proto/objects/ids.ts';
import type { Labels } from '../../../proto/objects/objects.ts';
import { compile, web } from '../../cli/compose/compiler/files.ts';
import { seededRandom } from '../../simulation/effects/random.ts';

class Cluster {
  readonly #store = new Store();
  readonly #random = seededRandom(5);
  readonly #newId: NewId = <I extends Id<string>>() => newId<I>(this.#random);
  #now = Date.UTC(2026, 0, 1);

  get service() {
    return this.#store.list('service')[0]!;
  }

  get settings(): Labels {
    const labels = Object.entries(this.service.Spec.Labels);
    return Object.fromEntries(labels.filter(([label]) => label.startsWith('shoal.')));
  }

  #apply(changes: readonly Change[]): void {
    this.#now += 1000;
    if (changes.length > 0)
      assert.deepEqual(this.#store.applyEntry(this.#store.index + 1, { now: this.#now, changes }), {
        ok: true,
      });
  }

  /** Returns the number of changes. */
  deploy(labels: Labels, over: Partial<CompiledStack> = {}): number {
    const compiled = { ...compile(web(`deploy: {labels: ${JSON.stringify(labels)}}`)), ...over };
    const check = stackObjectChecks(this.#store);
    const options = { prune: false, now: this.#now, newId: this.#newId, check };
    const { changes } = planStack(this.#store, 'app', compiled, compiled.source, options);
    this.#apply(changes);
    return changes.length;
  }

  /** Deploys the service under another name, and removes the old one. */
  rename(labels: Labels): void {
    const compiled = compile(web(`deploy: {labels: ${JSON.stringify(labels)}}`).replace('web:', 'site:'));
    const options = { prune: true, now: this.#now, newId: this.#newId };
    this.#apply(planStack(this.#store, 'app', compiled, compiled.source, options).changes);
  }

  /** Sends the service back as it is, as a deploy of other services does. */
  deployOthers(list: 'keepVersions' | 'asDeployed'): void {
    const services = [{ ...compile(web()).services[0]!, Labels: this.service.Spec.Labels }];
    this.deploy({}, { services, source: `before ${this.#now}`, [list]: ['app_web'] });
  }

  setWithFlags(labels: Labels): void {
    const spec = { ...this.service.Spec, Labels: { ...this.service.Spec.Labels, ...labels } };
    this.#apply(updateServiceChanges(this.#store, this.service, { spec }, this.#now, this.#newId).changes);
  }

  rollBack(): void {
    const update = { rollback: 'previous' } as const;
    this.#apply(updateServiceChanges(this.#store, this.service, update, this.#now, this.#newId).changes);
  }

  /** Leaves the service as the previous release has stored it. */
  forgetFileSettings(): void {
    const { FileSettings: _, ...Private } = this.service.Private;
    this.#apply([{ op: 'update', kind: 'service', object: { ...this.service, Private } }]);
  }
}

const routes = (...texts: string[]) => ({ 'shoal.route': texts.join(',') });
const site = 'a.example=80';
const admin = 'a.example/admin=80 passwords=staff';

describe('stack: settings made with flags', () => {
  let cluster: Cluster;
  beforeEach(() => {
    cluster = new Cluster();
  });

  for (const [what, before, byFlags, after, expected] of [
    ['a protected path', [site], [site, admin], [site], [site, admin]],
    ['the password of a route', [site], [`${site} passwords=staff`], [site], [`${site} passwords=staff`]],
    ['no password that the files had set', [site, admin], [site, admin], [site], [site]],
    ['no route of another host name', [site], [site, admin], ['b.example=80'], ['b.example=80']],
  ] as const) {
    it(`gives a renamed service ${what}`, () => {
      cluster.deploy(routes(...before));
      cluster.setWithFlags(routes(...byFlags));
      for (const _ of ['renamed', 'deployed again']) {
        cluster.rename(routes(...after));
        assert.deepEqual([cluster.service.Spec.Name, cluster.settings], ['app_site', routes(...expected)]);
      }
    });
  }

  it('outlast deploys, unlike other labels', () => {
    cluster.deploy(routes(site));
    const flags = { ...routes(site, admin), 'shoal.backup': '@daily' };
    cluster.setWithFlags(flags);
    assert.equal(cluster.deploy(routes(site)), 0);
    cluster.setWithFlags({ team: 'web' });
    for (const drain of ['at-once', 'stop-first']) {
      cluster.deploy({ ...routes(site), 'shoal.drain': drain });
      assert.deepEqual(cluster.settings, { ...flags, 'shoal.drain': drain });
    }
    assert.equal(cluster.service.Spec.Labels.team, undefined);
  });

  it('give way to the file, also where it has dropped a setting or a rollback has brought one back', () => {
    cluster.deploy({ 'shoal.drain': 'at-once', ...routes(site, 'b.example=80 sticky', 'c.example=80') });
    cluster.setWithFlags({ 'shoal.drain': 'stop-first', 'shoal.rebalance': 'on' });
    const next = { 'shoal.rebalance': 'off', ...routes(site, 'b.example=80') };
    cluster.deploy(next);
    assert.deepEqual(cluster.settings, next);
    cluster.rollBack();
    cluster.deploy(next);
    assert.deepEqual(cluster.settings, next);
  });

  it('belong to the file once it has the same value', () => {
    cluster.deploy({});
    cluster.setWithFlags({ 'shoal.drain': 'at-once' });
    cluster.deploy({ 'shoal.drain': 'at-once' });
    cluster.deploy({});
    assert.deepEqual(cluster.settings, {});
  });

  it('include the options of a route that the file sets', () => {
    const added = 'compress hsts rate=5/1s allow=10.0.0.0/8 passwords=staff auth=sso:80/';
    cluster.deploy(routes(`${site} sticky`));
    cluster.setWithFlags(routes(`${site} sticky ${added}`));
    cluster.deploy(routes('a.example=81'));
    assert.deepEqual(cluster.settings, routes(`a.example=81 ${added}`));
  });

  it('protect a path that the file drops, as long as another route would serve it', () => {
    cluster.deploy(routes(site, 'a.example/admin=80'));
    cluster.setWithFlags(routes(site, admin));
    cluster.deploy(routes(site));
    assert.deepEqual(cluster.settings, routes(site, admin));
    cluster.deploy({});
    assert.deepEqual(cluster.settings, {});
  });

  it('protect a path that the file drops, as long as a longer path inherits from it', () => {
    const api = 'a.example/admin/api=80';
    cluster.deploy(routes('a.example/admin=80', api));
    cluster.setWithFlags(routes(admin, api));
    cluster.deploy(routes(api));
    assert.deepEqual(cluster.settings, routes(api, admin));
  });

  it('include the option public, also of a redirect', () => {
    const open = ['a.example/admin/hook=80', 'a.example/admin/help=https://b.example'];
    const flags = routes(admin, ...open.map((route) => `${route} public`));
    cluster.deploy(routes(admin, ...open));
    cluster.setWithFlags(flags);
    cluster.deploy(routes(admin, ...open));
    assert.deepEqual(cluster.settings, flags);
  });

  for (const list of ['keepVersions', 'asDeployed'] as const)
    it(`outlast a deploy of other services (${list})`, () => {
      cluster.deploy(routes(site));
      cluster.setWithFlags(routes(site, admin));
      cluster.deployOthers(list);
      cluster.deploy(routes(site));
      assert.deepEqual(cluster.settings, routes(site, admin));
    });

  it('are told from those of the file in a stack of the previous release', () => {
    cluster.deploy({ ...routes(site), 'shoal.drain': 'at-once' });
    cluster.setWithFlags(routes(site, admin));
    cluster.deployOthers('keepVersions');
    cluster.forgetFileSettings();
    for (const rebalance of ['on', 'off']) {
      cluster.deploy({ ...routes(site), 'shoal.rebalance': rebalance });
      assert.deepEqual(cluster.settings, { ...routes(site, admin), 'shoal.rebalance': rebalance });
    }
  });

  it('hide no invalid route, and are named when they contradict the file', () => {
    cluster.deploy({ 'shoal.backup': '@daily' });
    cluster.setWithFlags({ ...routes(admin), 'shoal.backup.timezone': 'Europe/Oslo' });
    assert.throws(
      () => cluster.deploy({ 'shoal.backup': '@daily', ...routes('a.example') }),
      /lacks the port/,
    );
    assert.throws(
      () => cluster.deploy({}),
      /without a schedule.*\n.*keeps shoal\.backup\.timezone.*--label-rm/,
    );
  });
});
