/** Tests the image routes on an in-memory manager that keeps blobs on a real disk. */
import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { gzipSync } from 'node:zlib';
import { imageExpiry, pushGraceMs } from '../../../manager/model/images/image-changes.ts';
import type { ListedImage } from '../../../proto/api/images.ts';
import { newId } from '../../../proto/objects/ids.ts';
import { serviceSpec, succeeds, TwoStacks } from '../api/access/two-stacks.ts';
import type { TestApi } from '../api/host.ts';
import { digestOf, push, testImage } from './test-image.ts';

describe('images: the API', () => {
  let cluster: TwoStacks;
  let api: TestApi;
  beforeEach(async () => {
    cluster = await TwoStacks.start();
    api = cluster.local;
  });
  afterEach(() => cluster.close());

  const [first, second] = [testImage('base', 'one'), testImage('base', 'two')];
  const list = async (client = api): Promise<ListedImage[]> =>
    (await succeeds(client.get('/swarm/images'))).json;
  const create = (Image: string, client = api, stack?: string) =>
    client.post('/services/create', serviceSpec(`${stack ?? 'my'}_app`, stack, { Image }));
  const update = (Image: string) => {
    const { ID, Version } = cluster.service('my_app');
    return succeeds(
      api.post(
        `/services/${ID}/update?version=${Version.Index}`,
        serviceSpec('my_app', undefined, { Image }),
      ),
    );
  };

  it('gives an image the same digest in every release', async () => {
    const { Reference, Platform, Volumes } = await push(api, 'docker.io/library/app', first);
    assert.equal(
      Reference,
      'shoal.internal/app:latest@sha256:047c7b9e96e868757e1947d7d478ee4a6cf04e1656a7499b04ebec9a55b6e7aa',
    );
    assert.deepEqual([Platform, Volumes], [{ OS: 'linux', Architecture: 'amd64' }, ['/data']]);
  });

  it('a push uploads only the missing blobs, and points the tag to the new image', async () => {
    assert.equal((await push(api, 'app', first)).sent.length, 3);
    assert.deepEqual((await push(api, 'app', first)).sent, []);
    const next = await push(api, 'app', second);
    assert.deepEqual(next.sent, [second.config, digestOf('two')]);
    assert.deepEqual(
      (await list()).map(({ IsTagged }) => IsTagged),
      [false, true],
    );
    const { json } = await succeeds(api.get('/v1.47/distribution/shoal.internal/app:latest/json'));
    assert.equal(json.Descriptor.digest, next.Digest);
  });

  const digest = digestOf('layer');
  const gzip = { 'content-encoding': 'gzip' };
  const uploads: [string, string, string | Buffer, Record<string, string>, number, RegExp][] = [
    ['compressed bytes', `${digest}?size=5`, gzipSync('layer'), gzip, 201, /^{}/],
    ['other bytes', `${digest}?size=5`, 'LAYER', {}, 400, /has another digest/],
    ['fewer bytes', `${digest}?size=6`, 'layer', {}, 400, /shorter than its declared size/],
    [
      'bytes that unpack to more',
      `${digest}?size=5`,
      gzipSync(Buffer.alloc(2 ** 24)),
      gzip,
      400,
      /longer than/,
    ],
    ['a body that is not gzip', `${digest}?size=5`, 'layer', gzip, 400, /not valid gzip/],
    ['an unknown encoding', `${digest}?size=5`, 'layer', { 'content-encoding': 'br' }, 400, /must be gzip/],
    ['no size', digest, 'layer', {}, 400, /size of the blob in bytes/],
    ['a path in place of a digest', '..%2Fraft?size=5', 'layer', {}, 400, /64 hex digits/],
    [
      'more than the disk can spare',
      `${digest}?size=${46 * 2 ** 30}`,
      'layer',
      {},
      503,
      /5120 MiB are reserved/,
    ],
  ];
  for (const [what, target, body, headers, status, message] of uploads) {
    it(`answers ${status} to an upload of ${what}, and leaves no partial file`, async () => {
      await succeeds(api.send('PUT', `/swarm/images/blobs/${digestOf('')}?size=0`, ''));
      const answer = await api.send('PUT', `/swarm/images/blobs/${target}`, body, headers);
      assert.equal(answer.status, status, answer.text);
      assert.match(answer.text, message);
      assert.equal(readdirSync(cluster.host.blobFolder).length, status === 201 ? 2 : 1);
    });
  }

  it('stops an upload when other writers fill the disk meanwhile', async () => {
    const bytes = Buffer.alloc(2 ** 25);
    const spaces = [50, 4];
    Object.defineProperty(cluster.host.disk, 'freeBytes', { get: () => (spaces.shift() ?? 4) * 2 ** 30 });
    const answer = await api.send(
      'PUT',
      `/swarm/images/blobs/${digestOf(bytes)}?size=${bytes.length}`,
      bytes,
    );
    assert.match(answer.text, /has 4096 MiB free/);
    assert.deepEqual(readdirSync(cluster.host.blobFolder), []);
  });

  it('refuses a push with a missing layer, an invalid name or an invalid configuration', async () => {
    const partial = { ...first, blobs: new Map([...first.blobs].slice(0, 2)) };
    await assert.rejects(push(api, 'app', partial), /has not arrived at this manager: push again/);
    await assert.rejects(push(api, 'App', first), /not the name of an image/);
    await assert.rejects(push(api, 'app', { ...first, config: digestOf('base') }), /it is not JSON/);
    assert.deepEqual(await list(), []);
  });

  it('accepts a service that refers to a cluster image only with the digest of a stored image', async () => {
    const { Reference } = await push(api, 'app', first);
    assert.match((await create('shoal.internal/app')).text, /needs its digest/);
    assert.match((await create(`shoal.internal/app@${digest}`)).text, /shoal image push app:latest/);
    await succeeds(create(Reference));
  });

  it('refuses to remove an image that is in use, and keeps an image that a rollback needs', async () => {
    const { Reference } = await push(api, 'app', first);
    const unused = await push(api, 'app', second);
    await succeeds(create(Reference));
    assert.match((await api.delete('/swarm/images?name=app')).text, /is used by my_app/);
    await update('nginx');
    assert.deepEqual((await succeeds(api.delete('/swarm/images?name=app'))).json, {
      Removed: [unused.Reference],
      Kept: [{ Reference, History: ['my_app'] }],
    });
  });

  it('refuses a removal when a deploy has started to use the image meanwhile', async () => {
    const { Reference } = await push(api, 'app', first);
    cluster.host.beforeNextCommit(() => succeeds(create(Reference)));
    const { status, text } = await api.delete('/swarm/images?name=app');
    assert.equal(status, 409, text);
    assert.match(text, /is used by my_app/);
    assert.deepEqual((await list())[0]?.Services, ['my_app']);
  });

  it('refuses a deploy when the image was removed meanwhile', async () => {
    const { Reference } = await push(api, 'app', first);
    cluster.host.beforeNextCommit(() => succeeds(api.delete('/swarm/images?name=app')));
    const { status, text } = await create(Reference);
    assert.equal(status, 400, text);
    assert.match(text, /image app:latest was removed in the meantime: run `shoal compose up --build`/);
    assert.deepEqual(cluster.host.store.find('service', 'name', 'my_app'), []);
  });

  it('while managers run 0.3.0, accepts a deploy whose image is removed concurrently, and allows a later rollback to that spec', async () => {
    const { host } = cluster;
    const setFeatureVersion = (FeatureVersion: number) =>
      host.apply([{ op: 'update', kind: 'cluster', object: { ...host.store.cluster()!, FeatureVersion } }]);
    setFeatureVersion(2);
    const { Reference } = await push(api, 'app', first);
    host.beforeNextCommit(() => succeeds(api.delete('/swarm/images?name=app')));
    await succeeds(create(Reference));
    setFeatureVersion(3);
    await update('nginx');
    const { ID, Version, Spec } = cluster.service('my_app');
    await succeeds(api.post(`/services/${ID}/update?version=${Version.Index}&rollback=previous`, Spec));
  });

  it('removes one of several images with the same name when given its digest prefix', async () => {
    const { Digest, Reference } = await push(api, 'app', first);
    await push(api, 'app', second);
    assert.deepEqual((await api.delete(`/swarm/images?name=${Digest.slice(7, 19)}`)).json.Removed, [
      Reference,
    ]);
  });

  it('expires an image after an hour when no tag or revision refers to it', async () => {
    const { host } = cluster;
    const built = { IsTagged: false };
    await succeeds(create((await push(api, 'used', first, built)).Reference));
    await push(api, 'tagged', first);
    await push(api, 'unused', second, built);
    const left = async () => {
      for (const key of imageExpiry.allKeys(host.store))
        host.apply(
          imageExpiry.reconcile(host.store, key, host.clock.now(), () => newId(host.random)).changes,
        );
      return (await list()).map(({ Name }) => Name);
    };
    host.clock.advance(pushGraceMs - 1);
    assert.equal((await left()).length, 3);
    host.clock.advance(1);
    assert.deepEqual(await left(), ['used:latest', 'tagged:latest']);
  });

  it('a user who is limited to one stack can’t access the images and layers of other stacks', async () => {
    const { Reference } = await push(api, 'ledger', first, { Stack: 'bank' });
    const user = await cluster.user({ Stacks: ['shop'] });
    assert.deepEqual(await list(user), []);
    assert.equal((await user.get('/distribution/shoal.internal/ledger/json')).status, 404);
    assert.equal((await user.delete('/swarm/images?name=ledger')).status, 404);
    assert.match((await create(Reference, user, 'shop')).text, /is not in a stack of user ci/);
    const onlyConfig = { ...first, blobs: new Map([...first.blobs].slice(0, 1)) };
    await assert.rejects(push(user, 'mine', onlyConfig), /has not arrived/);
    await push(user, 'ledger', second);
    const { json } = await succeeds(api.get('/distribution/shoal.internal/ledger/json'));
    assert.ok(
      Reference.endsWith(json.Descriptor.digest),
      "the user's tag has replaced that of the other stack",
    );
    await assert.rejects(push(user, 'mine', second, { Stack: 'bank' }), /403 /);
    const own = await push(user, 'mine', first);
    assert.deepEqual([own.Stack, own.sent], ['shop', [digestOf('one')]]);
    await succeeds(create(own.Reference, user, 'shop'));
  });

  it('resolves a name without a digest only to an image that the caller or an admin pushed', async () => {
    const user = await cluster.user({});
    await push(user, 'nginx', first);
    await push(api, 'app', second);
    await push(user, 'app', second);
    const defaults = async (client: TestApi) => (await list(client)).map(({ IsDefault }) => IsDefault);
    assert.deepEqual(await defaults(api), [false, true]);
    assert.deepEqual(await defaults(user), [true, true]);
  });
});
