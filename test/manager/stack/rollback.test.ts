/** What a rollback of a stack undoes, and what it must leave alone. */
import assert from 'node:assert/strict';
import { changeOfUser } from '../../../manager/model/access/users.ts';
import { newMeta } from '../../../manager/model/change.ts';
import { newVersion } from '../../../manager/model/services/config-secret-versions.ts';
import { updateServiceChanges } from '../../../manager/model/services/service-changes.ts';
import { type PlanOptions, planStack } from '../../../manager/stack/plan.ts';
import type { User } from '../../../proto/objects/access.ts';
import type { SecretId } from '../../../proto/objects/ids.ts';
import type { ContainerSpec, Labels } from '../../../proto/objects/objects.ts';
import { compile } from '../../cli/compose/compiler/files.ts';
import { Shop } from './shop.ts';

const base64 = (text: string) => Buffer.from(text).toString('base64');

class Site extends Shop {
  /** The stack owns the secret `key`, which has `key` as its content. `token` belongs to no stack. */
  release(services: Record<string, object>, options: Partial<PlanOptions> = {}, key = 'first'): this {
    const secrets = { key: { file: '/key' }, token: { external: true } };
    const compiled = compile(JSON.stringify({ services, secrets }), { '/key': key });
    const all = { prune: false, now: this.now, newId: this.newId as never, ...options };
    this.apply(planStack(this.store, 'app', compiled, compiled.source, all).changes);
    return this.settle().run();
  }

  prove(): this {
    return this.runFor(80_000, 5_000);
  }

  crash(name: string): this {
    return this.report(this.newest(name).ID, 'failed').runFor(5_000);
  }

  update(name: string, container: Partial<ContainerSpec>, labels: Labels = {}): this {
    const service = this.service(this.idOf(name));
    const { TaskTemplate, Labels } = service.Spec;
    const spec = {
      ...service.Spec,
      Labels: { ...Labels, ...labels },
      TaskTemplate: { ...TaskTemplate, ContainerSpec: { ...TaskTemplate.ContainerSpec, ...container } },
    };
    this.apply(updateServiceChanges(this.store, service, { spec }, this.now, this.newId as never).changes);
    return this.settle();
  }

  rotate(name: string, content: string): this {
    const [secret] = this.store.find('secret', 'name', name);
    this.apply([
      ...newVersion(this.store, 'secret', secret!, base64(content), this.now, this.newId as never).changes,
    ]);
    return this.settle();
  }

  setUser(rights: Partial<User> | undefined): this {
    const Certificate = { Fingerprint: 'f', ExpiresAt: '', IssuerPublicKey: '' };
    const user = { Name: 'ci', Role: 'deploy', Stacks: ['app'], Grants: [], Certificate, ...rights } as User;
    this.apply([changeOfUser(this.store, 'ci', rights && user)]);
    return this;
  }

  /** Each service's image, and the contents of its secrets. */
  get state(): string[] {
    return this.store
      .list('service')
      .map(({ Spec }) => {
        const { Image, Secrets = [] } = Spec.TaskTemplate.ContainerSpec;
        const contents = Secrets.map(({ SecretID }) => this.store.get('secret', SecretID)!.Spec.Data!);
        return [Image, ...contents.map((data) => Buffer.from(data, 'base64').toString())].join(' ');
      })
      .sort();
  }
}

const service = (image: string, ...secrets: string[]) => ({ image, secrets });

describe('manager/stack: a rollback', () => {
  let site: Site;
  beforeEach(() => {
    site = new Site();
    const Spec = { Name: 'token', Labels: {}, Data: base64('leaked') };
    site.apply([{ op: 'create', kind: 'secret', object: { ...newMeta(site.newId() as SecretId), Spec } }]);
  });

  const ways: [way: string, options: Partial<PlanOptions>, undo: () => unknown][] = [
    ['by the managers', { rollsBack: true }, () => site.crashLoop('web')],
    ['by default', {}, () => site.crashLoop('web')],
    ['by hand', {}, () => site.rollBack(undefined)],
  ];
  for (const [way, options, undo] of ways)
    describe(way, () => {
      it('keeps a rotation from before the deploy, also in a stack that was not steady', () => {
        const db = service('db', 'token');
        site.release({ db, web: service('web:1', 'token') }).prove();
        site.rotate('token', 'fresh').runFor(10_000).crash('db');
        site.release({ db, web: service('web:2', 'token') }, options);
        undo();
        assert.deepEqual(site.state, ['db fresh', 'web:1 fresh']);
      });

      it('keeps a rotation that followed the deploy, also of a secret that the deploy took away', () => {
        site.release({ web: service('web:1', 'token', 'key'), db: service('db', 'token') }).prove();
        site.release({ web: service('web:2', 'key') }, { ...options, prune: true }, 'second');
        site.rotate('token', 'fresh').rotate('app_key', 'third').runFor(10_000);
        undo();
        assert.deepEqual(site.state, ['db fresh', 'web:1 third fresh']);
      });

      it('returns to a secret that the deploy itself replaced, until the next rotation', () => {
        site.release({ web: service('web:1', 'key') }).prove();
        site.release({ web: service('web:2', 'key') }, options, 'second');
        undo();
        assert.deepEqual(site.state, ['web:1 first']);
        assert.deepEqual(site.rotate('app_key', 'third').state, ['web:1 third']);
      });

      it('leaves the later changes of other services alone', () => {
        site.release({ web: service('web:1'), db: service('db:1'), mail: service('mail') }).prove();
        site.release({ web: service('web:2') }, options).update('db', { Image: 'db:2' });
        site.apply([{ op: 'remove', kind: 'service', id: site.idOf('mail') as never }]);
        undo();
        assert.deepEqual(site.state, ['db:2', 'web:1']);
      });

      it('removes no service that another file had deployed', () => {
        site
          .release({ db: service('db') })
          .release({ web: service('web:1') })
          .prove();
        site.release({ db: service('db'), web: service('web:2'), added: service('added') }, options);
        undo();
        assert.deepEqual(site.state, ['db', 'web:1']);
      });

      it('keeps a change that was made between the good deploy and the failed one', () => {
        site.release({ web: service('web:1', 'token') }).prove();
        site.update('web', { Secrets: [] }).runFor(10_000).crash('web');
        site.release({ web: service('web:2') }, options);
        undo();
        assert.deepEqual(site.state, ['web:1']);
      });
    });

  it('by hand gives up a later change of an undone service, but not its options', () => {
    site.release({ web: service('web:1') }).prove();
    site.release({ web: service('web:2') }).update('web', { Image: 'web:3' }, { 'shoal.rotate': 'none' });
    site.rollBack(1);
    assert.deepEqual(site.state, ['web:1']);
    assert.equal(site.service(site.idOf('web')).Spec.Labels['shoal.rotate'], 'none');
  });

  it('by the managers keeps a change that followed an earlier failed deploy', () => {
    site.release({ web: service('web:1'), db: service('db:1') }).prove();
    site
      .release({ db: service('db:2') })
      .update('db', { Image: 'db:3' })
      .crash('db');
    site.release({ web: service('web:2') }, { rollsBack: true }).crashLoop('web');
    assert.deepEqual(site.state, ['db:3', 'web:1']);
  });

  it('is not caused by a new secret of a job that has completed, and of the service that waits for it', () => {
    const migrate = { ...service('migrate', 'key'), deploy: { mode: 'replicated-job' } };
    const labels = { 'shoal.depends-on': 'migrate:service_completed_successfully' };
    const services = { migrate, web: { ...service('web', 'key'), deploy: { labels } } };
    site.release(services).prove().release(services, {}, 'second').prove();
    assert.deepEqual([site.outcomes, site.state], ['good good', ['migrate second', 'web second']]);
  });

  it('by the managers never undoes a rollback by hand', () => {
    site
      .release({ web: service('web:1') })
      .prove()
      .release({ web: service('web:2') })
      .prove()
      .rollBack(1);
    site.release({ web: service('web:3') }, { rollsBack: true }).crashLoop('web');
    assert.deepEqual(site.state, ['web:1']);
  });

  it('says so if no deploy has left anything to undo', () => {
    site.release({ web: service('web:1') }).update('web', { Image: 'web:2' });
    assert.match(site.rollBack(1).warnings.join(), /no deploy since deployment 1 .*service rollback/);
    assert.deepEqual(site.state, ['web:2']);
  });

  const rights: [title: string, rights: Partial<User> | undefined, refusal: RegExp | undefined][] = [
    ['still has the grant', { Grants: ['secret:token'] }, undefined],
    ['has lost the grant', {}, /--grant-add secret:token/],
    ['may only view now', { Role: 'view' }, /has the role view/],
    ['was removed', undefined, /user ci, who deployed it, was removed/],
  ];
  for (const [title, later, refusal] of rights)
    it(`by the managers ${refusal ? 'does not act' : 'acts'} for a user who ${title}`, () => {
      site.setUser({ Grants: ['secret:token'] });
      site.release({ web: service('web:1', 'token') }).prove();
      site
        .release({ web: service('web:2') }, { rollsBack: true, user: 'ci' })
        .setUser(later)
        .crashLoop('web');
      assert.deepEqual(site.state, [refusal ? 'web:2' : 'web:1 leaked']);
      const { Outcome } = site.stack.Deployment!;
      if (refusal) assert.match(Outcome?.State === 'failed' ? Outcome.NoRollback! : '', refusal);
    });
});
