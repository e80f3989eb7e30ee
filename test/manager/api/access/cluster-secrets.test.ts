/** Tests who has access to the secrets that the cluster itself uses. */
import assert from 'node:assert/strict';
import { refusalOfExec } from '../../../../manager/model/access/change-rights.ts';
import type { Labels } from '../../../../proto/objects/objects.ts';
import { type Answer, type TestApi, testTask } from '../host.ts';
import { base64, file, serviceSpec, succeeds, TwoStacks } from './two-stacks.ts';

const settings = {
  backups: { 'shoal.backup.target': '/mnt/backups', 'shoal.backup.secret': 'keys' },
  'the DNS hook': { 'shoal.acme.dns.image': 'hook:1', 'shoal.acme.dns.secret': 'keys' },
};
const caller = { Name: 'ci', Role: 'deploy', Stacks: [], Grants: ['secret:keys'] } as const;

async function refused(request: Promise<Answer>, message: RegExp): Promise<void> {
  const { status, text } = await request;
  assert.match(text, message);
  assert.ok(status >= 400, text);
}

for (const [purpose, labels] of Object.entries(settings)) {
  describe(`API: the secret for ${purpose}`, () => {
    let stacks: TwoStacks;
    let admin: TestApi;
    let user: TestApi;
    let mounting: object;

    const rotate = (client: TestApi) =>
      client.post('/secrets/keys/versions', { Data: base64('RESTIC_PASSWORD=second') });
    const update = (client: TestApi, spec: object) =>
      client.post(`/services/app/update?version=${stacks.service('app').Version.Index}`, spec);
    function choose(Labels: Labels): Promise<Answer> {
      const { Spec, Version } = stacks.host.store.cluster()!;
      return admin.post(`/swarm/update?version=${Version.Index}`, { ...Spec, Labels });
    }

    beforeEach(async () => {
      stacks = await TwoStacks.start();
      admin = stacks.local;
      user = await stacks.user(caller);
      const { json } = await succeeds(
        admin.post('/secrets/create', { Name: 'keys', Data: base64('RESTIC_PASSWORD=first') }),
      );
      mounting = serviceSpec('app', undefined, {
        Secrets: [{ SecretID: json.ID, SecretName: 'keys', File: file }],
      });
    });
    afterEach(() => stacks.close());

    it('is hidden from users in all its versions, and nobody can mount or grant it', async () => {
      await succeeds(choose(labels));
      await refused(user.post('/services/create', mounting), /secret not found/);
      await refused(admin.post('/services/create', mounting), /secret keys is only for/);
      await refused(rotate(user), /the role admin/);
      await succeeds(rotate(admin));
      await refused(user.post('/secrets/keys/rollback'), /the role admin/);
      await refused(user.post('/services/create', mounting), /secret not found/);
      await refused(admin.post('/services/create', mounting), /is only for/);
      assert.doesNotMatch((await user.get('/secrets')).text, /"keys/);
      await stacks.user({ Name: 'other' });
      await refused(
        admin.post('/users/other/update', { Role: 'deploy', Grants: caller.Grants }),
        /is only for/,
      );
    });

    it('must not have another use when it is chosen', async () => {
      await succeeds(user.post('/services/create', mounting));
      await refused(choose(labels), /belongs to service app/);
      await succeeds(user.delete('/services/app'));
      await succeeds(choose(labels));
      await refused(choose({ ...settings.backups, ...settings['the DNS hook'] }), /create another secret/);
    });

    it('stays in a service that already has it, which gets no new version and which only admins can change or enter', async () => {
      const { host } = stacks;
      await succeeds(user.post('/services/create', mounting));
      const { ID: id, Spec } = host.store.cluster()!;
      host.apply([{ op: 'merge', kind: 'cluster', id, fields: { Spec: { ...Spec, Labels: labels } } }]);
      const task = testTask(host, stacks.service('app').ID);
      assert.match(refusalOfExec(host.store, caller, task, false) ?? '', /needs the role admin/);
      await refused(update(user, serviceSpec('app', undefined)), /needs the role admin/);
      await succeeds(update(admin, { ...mounting, Mode: { Replicated: { Replicas: 2 } } }));
      await succeeds(choose({ ...labels, other: 'label' }));
      await refused(rotate(admin), /shoal service update --secret-rm keys app/);
      await succeeds(update(admin, serviceSpec('app', undefined)));
      await succeeds(rotate(admin));
      const rollback = `/services/app/update?rollback=previous&version=${stacks.service('app').Version.Index}`;
      for (const client of [user, admin])
        await refused(client.post(rollback, serviceSpec('app', undefined)), /secret.* keys/);
    });
  });
}
