import assert from 'node:assert/strict';
import { deploymentOutcomes } from '../../../../manager/stack/outcomes.ts';
import { newId } from '../../../../proto/objects/ids.ts';
import { seededRandom } from '../../../simulation/effects/random.ts';
import { file, serviceSpec, succeeds, TwoStacks } from './two-stacks.ts';

describe('access: a deploy that may be rolled back to a secret from outside of its stack', () => {
  let cluster: TwoStacks;
  const deployment = (container: object, more = {}) => ({
    Source: JSON.stringify(container),
    Compiled: { Services: [serviceSpec('blog_web', 'blog', container)] },
    ...more,
  });
  const next = deployment({ Image: 'nginx:3' }, { RollbackOnFailure: true });

  beforeEach(async () => {
    cluster = await TwoStacks.start();
    const { host, local } = cluster;
    await succeeds(local.post('/secrets/create', { Name: 'license', Data: 'eA==' }));
    await succeeds(
      local.put(
        '/stacks/blog',
        deployment({ Image: 'nginx:1', Secrets: [{ SecretName: 'license', File: file }] }),
      ),
    );
    const [stack] = host.store.find('stack', 'name', 'blog');
    const Deployment = { ...stack!.Deployment!, Outcome: { State: 'good' as const } };
    host.apply([{ op: 'merge', kind: 'stack', id: stack!.ID, fields: { Deployment } }]);
    await succeeds(local.put('/stacks/blog', deployment({ Image: 'nginx:2' })));
  });
  afterEach(() => cluster.close());

  /** No task starts here, so the deployment has failed an hour later. Returns the image that the leader then leaves. */
  function imageAfterFailure(): string {
    const { host } = cluster;
    const random = seededRandom(1);
    const laterMs = host.clock.now() + 3_600_000;
    host.apply(deploymentOutcomes.reconcile(host.store, 'blog', laterMs, () => newId(random), 0).changes);
    return host.store.find('service', 'name', 'blog_web')[0]!.Spec.TaskTemplate.ContainerSpec.Image;
  }

  it('is not rolled back without the grant, and neither by hand', async () => {
    const user = await cluster.user({ Stacks: ['blog'] });
    await succeeds(user.put('/stacks/blog', next));
    assert.equal(imageAfterFailure(), 'nginx:3');
    const [{ Outcome }] = (await user.get('/stacks/blog/history')).json;
    assert.match(Outcome.NoRollback, /--grant-add secret:license/);
    assert.notEqual((await user.post('/stacks/blog/rollback')).status, 200);
  });

  it('is rolled back with the grant', async () => {
    const user = await cluster.user({ Stacks: ['blog'], Grants: ['secret:license'] });
    await succeeds(user.put('/stacks/blog', next));
    assert.equal(imageAfterFailure(), 'nginx:1');
  });
});
