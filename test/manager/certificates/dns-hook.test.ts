/** Tests the settings of the DNS hook, who has access to it, and which hosts use a wildcard's certificate. */
import assert from 'node:assert/strict';
import { filteredStore } from '../../../manager/api/access/filtered-store.ts';
import { hookJobSpec, shownOutput } from '../../../manager/certificates/hook-job.ts';
import { nextStep } from '../../../manager/certificates/next-step.ts';
import { newMeta } from '../../../manager/model/change.ts';
import { currentDnsHook, dnsHookStack } from '../../../manager/model/dns-hook.ts';
import { imageExpiry } from '../../../manager/model/images/image-changes.ts';
import type { HostCertificate } from '../../../manager/model/kinds/certificates.ts';
import { certificateGauges } from '../../../manager/model/routes/certificate-figures.ts';
import { createServiceChanges } from '../../../manager/model/services/service-changes.ts';
import { certificateRecords } from '../../../manager/routes/certificate-records.ts';
import { buildServedState, servesNothing } from '../../../manager/routes/served-state.ts';
import { asId, type CertificateId, type ImageId, type NewId, newId } from '../../../proto/objects/ids.ts';
import type { Image } from '../../../proto/objects/objects.ts';
import { dnsHookLabels } from '../../../proto/routes/settings.ts';
import { dayMs, RoutedCluster, serving } from '../../cli/routes/routed-cluster.ts';
import { base64, file, labelsOf, serviceSpec, succeeds } from '../api/access/two-stacks.ts';
import { testTask } from '../api/host.ts';

const Digest = `sha256:${'a'.repeat(64)}`;
const reference = `shoal.internal/hook:latest@${Digest}`;
const wildcard = '*.a.example.com';
const covered = 'shop.a.example.com';

let cluster: RoutedCluster;
let secretId: string;
const makeId: NewId = () => newId(cluster.host.random);
const record = (host: string) => cluster.host.store.get('certificate', asId<CertificateId>(host))!;

function update(settings: Partial<Record<keyof typeof dnsHookLabels, string>>, api = cluster.stacks.local) {
  const { Spec, Version } = cluster.host.store.cluster()!;
  const labels = Object.entries(settings).map(([key, value]) => [dnsHookLabels[key as 'image'], value]);
  const Labels = { ...Spec.Labels, ...Object.fromEntries(labels) };
  return api.post(`/swarm/update?version=${Version.Index}`, { ...Spec, Labels });
}

const setHook = () => succeeds(update({ image: reference, secret: 'dns' }));

describe('the DNS hook', function () {
  this.timeout(60_000);

  beforeEach(async () => {
    cluster = await RoutedCluster.start();
    cluster.node('h1', { RouteServer: serving });
    cluster.agree();
    const created = cluster.stacks.local.post('/secrets/create', {
      Name: 'dns',
      Data: base64('TOKEN=first-token'),
    });
    secretId = (await succeeds(created)).json.ID;
    const object: Image = {
      ...newMeta(asId<ImageId>('hook')),
      ...{ Spec: { Name: 'hook:latest', Labels: {} }, Digest, Config: { Digest, Size: 1 }, Layers: [] },
      ...{ Platform: { OS: 'linux', Architecture: 'amd64' }, Volumes: [] },
      ...{ IsTagged: true, PushedAt: cluster.at(0), PushedBy: '' },
    };
    cluster.host.apply([{ op: 'create', kind: 'image', object }]);
  });
  afterEach(() => cluster.stacks.close());

  describe('settings', settingTests);
  describe('rights', rightTests);
  describe('hosts under a wildcard', wildcardTests);

  it('hides the values of a secret in any common format, and keeps the end of a long output', () => {
    const secrets = [
      'A=1\nKEY=tok/en+1\r\n',
      'export KEY="tok/en+1"',
      '{"key": "tok/en+1"}',
      'key: tok/en+1',
      'tok/en+1',
    ];
    for (const secret of secrets)
      assert.equal(shownOutput('1 tok/en+1\n\x1b?tok%2Fen%2B1', secret), '1 (hidden) ?(hidden)', secret);
    assert.equal(shownOutput('key c2VjcmV0cw==', 'c2VjcmV0cw==\n'), 'key (hidden)');
    assert.match(
      shownOutput(`${'first-token '.repeat(500)}end`, 'T=first-token'),
      /^\.\.\.[(hiden) ]{597}end$/,
    );
  });
});

function settingTests(): void {
  it('are set with a pinned image, shown, and removed together', async () => {
    const flags = ['--acme-dns-image', 'hook', '--acme-dns-secret', 'dns', '--acme-dns-wait', '2m'];
    assert.equal((await cluster.shoal('swarm', 'update', ...flags)).status, 0);
    assert.deepEqual(currentDnsHook(cluster.host.store), { image: reference, secret: 'dns', wait: '2m' });
    assert.match(
      (await cluster.shoal('info')).stdout,
      /DNS Hook Image: shoal.*\n.*Secret: dns\n.*DNS Wait: 2m/,
    );
    await cluster.shoal('swarm', 'update', '--acme-dns-image', '');
    assert.doesNotMatch(Object.keys(cluster.host.store.cluster()!.Spec.Labels).join(), /dns/);
  });

  it('are refused when they are incomplete or invalid, or before all managers are upgraded', async () => {
    const hook = { image: 'hook:1', secret: 'dns' };
    const rows: [Parameters<typeof update>[0], RegExp][] = [
      [{ image: 'hook:1' }, /needs both/],
      [{ wait: '1m' }, /needs both/],
      [{ ...hook, secret: 'other' }, /does not exist: create it/],
      [{ ...hook, secret: 'shop_key' }, /belongs to service shop_web/],
      [{ ...hook, image: 'shoal.internal/other:1' }, /keeps no image/],
      [{ ...hook, command: 'run "' }, /unclosed/],
      [{ ...hook, alias: 'com' }, /must be a domain/],
      [{ ...hook, resolver: 'dns.example' }, /must be an IP address/],
      [{ ...hook, wait: '2h' }, /at most 1h/],
    ];
    for (const [settings, message] of rows) assert.match((await update(settings)).text, message);
  });

  it('keep the secret and the image until the hook is removed and has removed its records', async () => {
    const { store, clock } = cluster.host;
    const expired = () => imageExpiry.reconcile(store, reference, clock.now() + dayMs, makeId).changes.length;
    await setHook();
    assert.match((await cluster.shoal('image', 'rm', 'hook')).stderr, /the DNS hook needs image/);
    cluster.host.apply([
      { op: 'merge', kind: 'image', id: asId<ImageId>('hook'), fields: { IsTagged: false } },
    ]);
    assert.equal(expired(), 0);
    cluster.certificate(covered, {
      TxtRecord: { Name: 'n', Value: 'v', OrderURL: '', Hook: currentDnsHook(store)! },
    });
    await succeeds(update({ image: '', secret: '' }));
    assert.match((await cluster.stacks.local.delete('/secrets/dns')).text, /the DNS hook needs secret dns/);
    assert.equal(expired(), 0);
    assert.deepEqual(certificateRecords.reconcile(store, covered, clock.now(), makeId).changes, []);
    cluster.certificate(covered, {});
    await succeeds(cluster.stacks.local.delete('/secrets/dns'));
    assert.equal(expired(), 1);
  });
}

function rightTests(): void {
  it('a user with all stacks and a grant for the secret can neither see nor change the settings, the secret and the job', async () => {
    const { host, stacks } = cluster;
    const user = await stacks.user({ Grants: ['secret:dns'] });
    await setHook();
    const [secret] = host.store.find('secret', 'name', 'dns');
    const spec = hookJobSpec(host.store, currentDnsHook(host.store)!, secret!, ['present', 'n', 'v'], 'x');
    const { service, changes } = createServiceChanges(spec, host.clock.now(), makeId);
    host.apply(changes);
    const task = testTask(host, service.ID);
    host.apply([{ op: 'create', kind: 'task', object: task }]);
    const Secrets = [{ SecretID: secretId, SecretName: 'dns', File: file }];
    const requests = [
      () => update({ command: 'cat' }, user),
      () => user.post('/secrets/dns/versions', { Data: base64('other') }),
      () => user.delete('/secrets/dns'),
      () => user.get('/services/dns-hook-x'),
      () => user.get('/services/dns-hook-x/logs?stdout=1'),
      () => user.get(`/tasks/${task.ID}/logs?stdout=1`),
      () => user.delete('/services/dns-hook-x'),
      () => user.post('/services/run', { Service: 'dns-hook-x' }),
      () =>
        user.post('/services/create', { ...serviceSpec('mine', undefined), Labels: labelsOf(dnsHookStack) }),
    ];
    for (const request of requests) assert.match((await request()).text, /the role admin/, String(request));
    const mounting = await user.post('/services/create', serviceSpec('mine', undefined, { Secrets }));
    assert.match(mounting.text, /secret not found: dns/);
    const asAdmin = await stacks.local.post('/services/create', serviceSpec('mine', undefined, { Secrets }));
    assert.match(asAdmin.text, /secret dns is only for the DNS hook/);
    await stacks.user({ Name: 'other' });
    const granting = await stacks.local.post('/users/other/update', {
      Role: 'deploy',
      Grants: ['secret:dns'],
    });
    assert.match(granting.text, /secret dns is only for the DNS hook/);
    for (const Labels of [
      { 'shoal.route': 'a.test=80 passwords=dns' },
      { 'shoal.route': 'a.test=80', 'shoal.route.certificate': 'dns' },
    ]) {
      const { status, text } = await user.post('/services/create', {
        ...serviceSpec('mine', undefined),
        Labels,
      });
      assert.deepEqual([status >= 400, /first-token/.test(text)], [true, false], text);
    }
    for (const path of ['/services', '/tasks', '/secrets', '/stacks']) {
      const trace = new RegExp(`${service.ID}|${secretId}|${dnsHookStack}`);
      assert.match((await stacks.local.get(path)).text, trace, path);
      assert.doesNotMatch((await succeeds(user.get(path))).text, trace, path);
    }
    const events = (Role: 'admin' | 'deploy') =>
      JSON.stringify(
        filteredStore(host.store, { Name: 'ci', Role, Stacks: [], Grants: [] }, 'reading').recentEvents(),
      );
    assert.match(events('admin'), /dns-hook-x/);
    assert.doesNotMatch(events('deploy'), /dns-hook-x/);
    const Status = { ...task.Status, State: 'failed', Err: 'exit 1' } as const;
    host.apply([{ op: 'merge', kind: 'task', id: task.ID, fields: { Status } }]);
    assert.doesNotMatch(JSON.stringify(host.problems.list()), /dns-hook-x/);
  });

  it("only admins see the hook's output, in the list of routes and in problems", async () => {
    await setHook();
    await cluster.service('shop_site', `${wildcard}=80`, {}, 'shop');
    cluster.certificate(wildcard, {
      Failure: { ...cluster.failure(2, 'hook').Failure, HookOutput: 'invalid domain' },
    });
    const user = await cluster.stacks.user({});
    for (const path of ['/swarm/routes', '/swarm/problems', '/services/shop_site/why']) {
      assert.match(
        (await cluster.stacks.local.get(path)).text,
        /no DNS record; the hook's last output: invalid domain/,
        path,
      );
      const { text } = await user.get(path);
      assert.deepEqual([/no DNS record/.test(text), /invalid domain/.test(text)], [true, false], path);
    }
  });
}

function wildcardTests(): void {
  const present = () => ({ now: cluster.host.clock.now() });
  const agreement = { directory: '', digest: '' };

  /** Sets the wildcard's record, and returns what that means for the host under it. */
  function outcome(fields: Partial<HostCertificate>) {
    const { store } = cluster.host;
    cluster.certificate(wildcard, fields);
    const event = { kind: 'certificate', op: 'update', object: record(wildcard) } as const;
    for (const key of certificateRecords.keysFor(event, store))
      if (key !== wildcard)
        cluster.host.apply(certificateRecords.reconcile(store, key, present().now, makeId).changes);
    const served = [...buildServedState(store, servesNothing).certificates.values()];
    const step = nextStep(record(covered), { agreement, isRouted: true }, present());
    return [served.find(({ hosts }) => hosts.includes(covered))?.id, step.do];
  }

  beforeEach(async () => {
    await cluster.service('bank_all', `${wildcard}=80`, {}, 'bank');
    await cluster.service('shop_site', `${covered}=80`, {}, 'shop');
    cluster.certificate(covered, cluster.issued(10));
  });

  it('are ordered on their own without a hook, and the wildcard says what it needs', async () => {
    assert.deepEqual(outcome({}), [covered, 'order']);
    const { stdout, stderr } = await cluster.shoal('route', 'ls');
    assert.match(stdout + stderr, /has no DNS hook.*--acme-dns-image.*--route-certificate/s);
  });

  it('keep their certificates until the wildcard has one, and are not ordered', async () => {
    await setHook();
    assert.deepEqual(outcome({}), [covered, 'nothing']);
    assert.deepEqual(outcome(cluster.issued(80)), [wildcard, 'nothing']);
    assert.match(
      (await cluster.shoal('route', 'ls')).stdout,
      /shop\.a\..*expires in .* \(\*\.a\.example\.com\)/,
    );
    const [route] = (await (await cluster.stacks.user({ Stacks: ['shop'] })).get('/swarm/routes')).json
      .Routes;
    assert.deepEqual([route.Certificate.State, route.Certificate.Wildcard], ['ready', wildcard]);
    const expiries = certificateGauges[0]!.read(cluster.host.store).map(({ value }) => value);
    assert.deepEqual(expiries, Array(2).fill(Date.parse(cluster.at(80 * dayMs)) / 1000));
    assert.deepEqual(
      cluster.host.problems
        .list()
        .filter(({ Kind, Object: { Type } }) => Kind === 'certificate' && Type === 'service'),
      [],
    );
  });

  it("are ordered again when the wildcard's order keeps failing, or a user brings its certificate", async () => {
    await setHook();
    const failure = cluster.failure(2, 'hook');
    assert.deepEqual(outcome(failure), [covered, 'order']);
    assert.deepEqual(outcome({ ...cluster.issued(29), ...failure }), [wildcard, 'nothing']);
    assert.match(
      JSON.stringify(cluster.host.problems.list()),
      /shop.a.example.com \(\*.a.example.com\) can’t be renewed/,
    );
    assert.deepEqual(outcome({ ...cluster.issued(14), ...failure }), [wildcard, 'order']);
    assert.deepEqual(outcome(cluster.own(80)), [covered, 'order']);
  });
}
