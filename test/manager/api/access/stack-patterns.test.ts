/** Tests a user who is limited to a pattern of stacks, as the CI job for previews is. */
import assert from 'node:assert/strict';
import { filteredStore } from '../../../../manager/api/access/filtered-store.ts';
import { hasStack, stackOfVolume } from '../../../../manager/model/access/ownership.ts';
import { previousFeatureVersion } from '../../../../manager/model/feature-version.ts';
import type { Answer, TestApi } from '../host.ts';
import { base64, labelsOf, serviceSpec, stackBody, succeeds, TwoStacks } from './two-stacks.ts';

describe('access: a pattern of stacks', () => {
  for (const [pattern, stack, expected] of [
    ['shop-pr-*', 'shop-pr-1', true],
    ['shop-pr-*', 'shop-pr-fix-login', true],
    ['shop-pr-*', 'shop-pr', false],
    ['shop-pr-*', 'shop-pr-', false],
    ['shop-pr-*', 'shop-prod', false],
    ['shop-pr-*', 'Shop-pr-1', false],
    ['shop-pr-*', 'my-shop-pr-1', false],
    ['shop-pr-*', 'shop-pr-1_eu', false],
    ['shop-pr-*', 'shop-pr-1.x', false],
    ['shop-pr-*', 'shop-pr-1\n', false],
    ['shop-pr-*', 'shop-pr-*', false],
    ['shop-pr-*', undefined, false],
    ['shoal.dns-*', 'shoal.dns-hook', false],
  ] as const)
    it(`${pattern} ${expected ? 'includes' : 'excludes'} ${JSON.stringify(stack)}`, () => {
      assert.equal(hasStack({ Name: 'ci', Role: 'deploy', Stacks: [pattern], Grants: [] }, stack), expected);
    });

  describe('in the API', () => {
    let cluster: TwoStacks;
    let ci: TestApi;
    beforeEach(async () => {
      cluster = await TwoStacks.start();
      ci = await cluster.user({ Stacks: ['shop-pr-*'], Grants: ['domain:preview.test'] });
    });
    afterEach(() => cluster.close());

    async function refused(request: Promise<Answer>, status: number, message: RegExp): Promise<void> {
      const answer = await request;
      assert.equal(answer.status, status, answer.text);
      assert.match(answer.json.message, message);
    }
    const setStacks = (...Stacks: string[]) =>
      cluster.local.post('/users/ci/update', { Role: 'deploy', Stacks });
    const mounting = (Source: string) => ({ Mounts: [{ Type: 'volume', Source, Target: '/data' }] });

    it('lets the user deploy, see and remove new stacks, and no others', async () => {
      for (const stack of ['shop-pr-1', 'shop-pr-2'])
        await succeeds(ci.put(`/stacks/${stack}`, stackBody(stack)));
      for (const stack of ['shop', 'shop-prod', 'shop-pr-1_eu'])
        await refused(ci.put(`/stacks/${stack}`, stackBody(stack)), 403, /only to stack shop-pr-\*/);
      await succeeds(ci.delete('/stacks/shop-pr-2'));
      for (const [path, name] of [
        ['/services', 'shop-pr-1_web'],
        ['/secrets', 'shop-pr-1_key'],
        ['/configs', 'shop-pr-1_settings'],
      ] as const) {
        const listed: { Spec: { Name: string } }[] = (await succeeds(ci.get(path))).json;
        assert.deepEqual(
          listed.map(({ Spec }) => Spec.Name),
          [name],
        );
      }
    });

    it('gives the user the volumes of a stack that is not deployed yet', async () => {
      const caller = { Name: 'ci', Role: 'deploy', Stacks: ['shop-pr-*'], Grants: [] } as const;
      const view = filteredStore(cluster.host.store, caller, 'changing');
      assert.equal(stackOfVolume(view, 'shop-pr-9_data'), 'shop-pr-9');
      assert.deepEqual(view.list('user'), []);
    });

    it('doesn’t reach the objects of other stacks whose names look like those of a preview', async () => {
      await succeeds(ci.put('/stacks/shop-pr-1', stackBody('shop-pr-1')));
      for (const [stack, name] of [
        ['shop', 'shop_pr-1_db'],
        ['shop', 'shop-pr-1_db'],
        ['shop-pr-1_eu', 'shop-pr-1_eu_db'],
      ] as const) {
        await succeeds(cluster.local.post('/services/create', serviceSpec(name, stack, mounting(name))));
        await refused(ci.get(`/services/${name}`), 403, /has no access/);
        await refused(ci.get(`/swarm/volumes/${name}`), 403, /has no access/);
        const reader = serviceSpec('shop-pr-1_reader', 'shop-pr-1', mounting(name));
        await refused(ci.post('/services/create', reader), 403, /from outside of its stack/);
      }
      for (const Name of ['shop_pr-1_key', 'shop-pr-1_eu_key']) {
        const secret = { Name, Labels: labelsOf('shop-pr-1'), Data: base64('x') };
        await refused(ci.post('/secrets/create', secret), 403, /has no access to the name/);
      }
    });

    it('counts all its stacks as one for the limits on routes', async () => {
      await succeeds(
        cluster.local.post('/networks/create', { Name: 'ingress', Driver: 'overlay', Ingress: true }),
      );
      const withRoutes = (stack: string) => {
        const routes = Array.from({ length: 20 }, (_, at) => `${stack}-${at}.preview.test=80`);
        const spec = serviceSpec(`${stack}_web`, stack);
        const Labels = { ...spec.Labels, 'shoal.route': routes.join(',') };
        return { ...spec, Labels, Mode: { Replicated: { Replicas: 600 } } };
      };
      await succeeds(ci.post('/services/create', withRoutes('shop-pr-1')));
      const second = withRoutes('shop-pr-2');
      await refused(ci.post('/services/create', second), 400, /the stacks shop-pr-\* count as one: .* 24000/);
      await succeeds(cluster.local.post('/services/create', second));
    });

    it('has one form', async () => {
      for (const entry of ['*', '-*', 'shop*', '*-pr', 'shop-*-web', 'shop-**', 'shop_pr-*', 'shoal.dns-*'])
        await refused(setStacks(entry), 400, /^invalid pattern .* such as "shop-pr-\*"/);
      await succeeds(setStacks('shop-*', 'bank'));
    });

    it('is refused while a manager of the previous release would take it for a name', async () => {
      const { host } = cluster;
      const fields = { FeatureVersion: previousFeatureVersion };
      host.apply([{ op: 'merge', kind: 'cluster', id: host.store.cluster()!.ID, fields }]);
      await refused(setStacks('shop-*'), 400, /needs newer managers/);
      await succeeds(setStacks('shop'));
    });
  });
});
