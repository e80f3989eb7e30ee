import assert from 'node:assert/strict';
import { daemonVersionLabel } from '../../../../proto/objects/node-labels.ts';
import { packageVersion } from '../../../../proto/runtime/version.ts';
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
    const { ID, Description } = host.store.list('node')[0]!;
    const Engine = { ...Description.Engine, Labels: { [daemonVersionLabel]: packageVersion() } };
    host.apply([{ op: 'merge', kind: 'node', id: ID, fields: { Description: { ...Description, Engine } } }]);
    await succeeds(local.post('/secrets/create', { Name: 'license', Data: 'eA==' }));
    await succeeds(
      local.put('/stacks/blog', deployment({ Secrets: [{ SecretName: 'license', File: file }] })),
    );
    const [stack] = host.store.find('stack', 'name', 'blog');
    const Deployment = { ...stack!.Deployment!, Outcome: { State: 'good' as const } };
    host.apply([{ op: 'merge', kind: 'stack', id: stack!.ID, fields: { Deployment } }]);
    await succeeds(local.put('/stacks/blog', deployment({ Image: 'nginx:2' })));
  });
  afterEach(() => cluster.close());

  it('is refused without the grant, and so is its plan', async () => {
    const user = await cluster.user({ Stacks: ['blog'] });
    for (const answer of [await user.post('/stacks/blog/plan', next), await user.put('/stacks/blog', next)]) {
      assert.equal(answer.status, 403, answer.text);
      assert.match(answer.text, /would return to deployment 1, .* --grant-add secret:license/);
    }
    await succeeds(user.put('/stacks/blog', deployment({ Image: 'nginx:3' })));
  });

  it('is accepted with the grant', async () => {
    const user = await cluster.user({ Stacks: ['blog'], Grants: ['secret:license'] });
    await succeeds(user.put('/stacks/blog', next));
  });
});
