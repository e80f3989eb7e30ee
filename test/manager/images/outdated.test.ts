/** Tests GET /swarm/images/outdated, with an engine whose registry the test controls. */
import assert from 'node:assert/strict';
import { nextImageCheck } from '../../../manager/model/images/image-check.ts';
import type { CheckedImage } from '../../../proto/api/images.ts';
import { stackImageLabel } from '../../../proto/images/resolution.ts';
import { checkImagesLabel } from '../../../proto/options/cluster-settings.ts';
import { remedyLine } from '../../../proto/problems/remedies.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import { withPlainCommands } from '../../../proto/syntax/recommended-commands.ts';
import { runShoal } from '../../cli/clusters/daemon.ts';
import { base64, labelsOf, serviceSpec, succeeds, TwoStacks } from '../api/access/two-stacks.ts';
import { FakeEngine } from '../api/fake-engine.ts';
import { testTask } from '../api/host.ts';
import { digestOf, push, testImage } from './test-image.ts';

const [old, latest] = [digestOf('old'), digestOf('latest')];
const loginOf = (username: string) => base64(JSON.stringify({ username, password: 'made-up' }));

describe('images: outdated services', () => {
  let cluster: TwoStacks;
  let engine: FakeEngine;
  /** The image and the user's name of each look-up. */
  let lookUps: string[];
  /** Returns the engine's error for a look-up with a user's login, if there is one. */
  let refusalOf: (username: string) => [status: number, message: string] | undefined;
  let architecture: string;

  beforeEach(async () => {
    [lookUps, refusalOf, architecture] = [[], () => undefined, 'amd64'];
    engine = await FakeEngine.http(({ url = '', headers }, response) => {
      const image = /\/distribution\/(.*)\/json/.exec(decodeURIComponent(url))?.[1];
      if (!image) return void response.end('{}');
      const { username = 'nobody' } = JSON.parse(atob(String(headers['x-registry-auth'] ?? 'e30=')));
      lookUps.push(`${image} ${username}`);
      const [status = 200, message] = refusalOf(username) ?? [];
      const found = { Descriptor: { digest: latest }, Platforms: [{ os: 'linux', architecture }] };
      response.writeHead(status).end(JSON.stringify(message ? { message } : found));
    });
    cluster = await TwoStacks.start();
    cluster.host.engineSocket = engine.socketPath;
  });
  afterEach(async () => {
    await cluster.close();
    await engine.close();
  });

  function create(name: string, Image: string, { Labels = {}, user = '' } = {}) {
    const spec = { ...serviceSpec(name, undefined, { Image }), Labels };
    return succeeds(
      cluster.local.post('/services/create', spec, user ? { 'x-registry-auth': loginOf(user) } : {}),
    );
  }
  const check = async (client = cluster.local): Promise<CheckedImage[]> =>
    (await succeeds(client.get('/swarm/images/outdated'))).json;
  async function verdict(name = 'app', client = cluster.local): Promise<string> {
    const { Status, Reason, Remedy } = (await check(client)).find(({ Service }) => Service === name)!;
    return withPlainCommands([Status, Reason, Remedy && remedyLine(Remedy)].filter(Boolean).join(' | '));
  }
  const inStack = (image: string) => ({ ...labelsOf('shop'), [stackImageLabel]: image });
  const onlyFor = (name: string) => (username: string) =>
    username === name ? undefined : ([401, 'unauthorized: authentication required'] as [number, string]);

  const cases: [what: string, image: string, labels: object, verdict: RegExp, lookUps: number][] = [
    ['the image of its tag', `db:1@${latest}`, {}, /^current$/, 1],
    ['an older image', `db:1@${old}`, {}, /^outdated .*: shoal service update --image db:1 app$/, 1],
    [
      'an older image in a stack',
      `db:1@${old}`,
      inStack('db:1'),
      /^outdated .*: shoal stack deploy -c FILE shop$/,
      1,
    ],
    [
      'an older image in a project',
      `db:latest@${old}`,
      { ...inStack('db'), [projectServiceLabel]: 'db' },
      /^outdated .*: shoal compose -p shop pull db && shoal compose -p shop up -d db$/,
      1,
    ],
    [
      'another tag than its stack’s file',
      `db:2@${old}`,
      inStack('db:1'),
      /service update --image db:2 app$/,
      1,
    ],
    ['a digest in its stack’s file', `db:1@${old}`, inStack(`db:1@${old}`), /^unchecked .*pinned/, 0],
    ['a digest and no tag', `registry:5000/db@${old}`, {}, /^unchecked .*pinned/, 0],
    ['an image’s ID', old, {}, /^unchecked .*pinned/, 0],
    ['no digest', 'db:1', {}, /^unchecked .*without a digest/, 0],
  ];
  for (const [what, image, Labels, expected, count] of cases) {
    it(`judges a service with ${what}`, async () => {
      await create('app', image, { Labels });
      assert.match(await verdict(), expected);
      assert.equal(lookUps.length, count);
    });
  }

  it('asks once for 100 services with one tag, whatever their logins and spellings', async () => {
    for (let number = 0; number < 100; number += 1)
      await create(`app${number}`, `${number % 2 ? 'docker.io/library/' : ''}db:1@${old}`, {
        user: `ci${number}`,
      });
    assert.equal((await check()).filter(({ Status }) => Status === 'outdated').length, 100);
    assert.deepEqual(lookUps.splice(0), ['db:1 ci99']);
    refusalOf = onlyFor('admin');
    assert.match(await verdict('app0'), /^unchecked .*may have expired.*update --with-registry-auth app99$/);
    assert.deepEqual(lookUps, ['db:1 ci99', 'db:1 ci98', 'db:1 ci97', 'db:1 nobody']);
  });

  it('recommends --with-registry-auth only if a login has worked', async () => {
    await create('app', `db:1@${old}`, { user: 'ann' });
    assert.match(await verdict(), /^outdated .*update --with-registry-auth --image/);
    refusalOf = onlyFor('nobody');
    assert.match(await verdict(), /^outdated .*update --image/);
  });

  const failures: [status: number, message: string, verdict: RegExp, isAskedAgain: boolean][] = [
    [429, 'slow down', /too many requests, so try again later \(slow down\)/, false],
    [500, 'toomanyrequests: You have reached your pull rate limit', /too many requests, so/, false],
    [404, 'manifest unknown', /look-up failed \(manifest unknown\)/, true],
  ];
  for (const [status, message, expected, isAskedAgain] of failures) {
    it(`reports "${message}", and ${isAskedAgain ? 'asks' : 'stops asking'} about other tags`, async () => {
      for (let number = 0; number < 10; number += 1) await create(`app${number}`, `db:${number}@${old}`);
      refusalOf = () => [status, message];
      assert.match(await verdict('app9'), expected);
      assert.equal(lookUps.length, isAskedAgain ? 10 : 4);
    });
  }

  it('does not recommend an image that the service’s nodes can’t run', async () => {
    const { json } = await create('app', `db:1@${old}`);
    cluster.host.apply([{ op: 'create', kind: 'task', object: testTask(cluster.host, json.ID) }]);
    assert.match(await verdict(), /^outdated/);
    architecture = 'arm64';
    assert.match(await verdict(), /^unchecked .*no image for linux\/amd64/);
  });

  it('compares a pushed image with its tag in the cluster, and can’t judge a later build', async () => {
    const pushed = async (layer: string, fields = {}, client = cluster.local) => {
      cluster.host.clock.advance(1_000);
      return (await push(client, 'own:1', testImage(layer), fields)).Reference;
    };
    await create('app', await pushed('one'));
    assert.equal(await verdict(), 'current');
    await pushed('two');
    assert.match(await verdict(), /^outdated .*service update --image own:1 app$/);
    await create('built', await pushed('three', { IsTagged: false }));
    assert.match(await verdict('built'), /^unchecked .*built/);
    await pushed('four', {}, await cluster.user({}));
    assert.match(await verdict(), /^unchecked .*pushed by user ci/);
    assert.deepEqual(lookUps, []);
  });

  it('`shoal image outdated` exits with 1 until its command has run', async function () {
    this.timeout(30_000);
    const shoal = (line: string) =>
      runShoal(['-H', `unix://${cluster.local.socketPath}`, ...line.split(' ')]);
    await create('web', `db:1@${old}`);
    const { status, stdout, stderr } = await shoal('image outdated');
    assert.deepEqual([status, stderr], [1, '3 services: 1 outdated, 0 current, 2 not checked\n']);
    assert.match(stdout, /\nweb +db:1 +outdated .*\nbank_web +nginx:latest +not checked +.*without a digest/);
    assert.equal((await shoal('image outdated -q')).stdout, 'web\n');
    await shoal(`${/service update .*/.exec(stdout)![0]} -d`);
    const after = await shoal('image outdated -q');
    assert.deepEqual([after.status, after.stdout], [0, '']);
  });

  it('shows a limited user only their stacks, and uses no login of another stack', async () => {
    await create('shop_db', `db:1@${old}`, { Labels: labelsOf('shop') });
    await create('bank_db', `db:1@${old}`, { Labels: labelsOf('bank'), user: 'bank' });
    refusalOf = onlyFor('bank');
    const user = await cluster.user({ Stacks: ['shop'] });
    assert.match(await verdict('shop_db', user), /^unchecked \| no login is stored/);
    assert.doesNotMatch(JSON.stringify([await check(user), lookUps]), /bank/);
    assert.equal(
      (await (await cluster.user({ Name: 'ann', Role: 'view' })).get('/swarm/images/outdated')).status,
      403,
    );

    const { ID: id, Spec } = cluster.host.store.cluster()!;
    const ImageCheck = nextImageCheck(undefined, await check(), 0);
    const fields = { ImageCheck, Spec: { ...Spec, Labels: { [checkImagesLabel]: 'true' } } };
    cluster.host.apply([{ op: 'merge', kind: 'cluster', id, fields }]);
    assert.match((await cluster.local.get('/swarm/diagnosis?stored=true')).text, /bank_db.*an older image/);
    for (const path of ['/swarm/diagnosis', '/swarm', '/info'])
      assert.doesNotMatch((await succeeds(user.get(path))).text, /db:1/);
  });
});
