/** Tests the images that the managers remember for the tags of a Compose project. */
import assert from 'node:assert/strict';
import { downGraceMs, imageExpiry } from '../../../manager/model/images/image-changes.ts';
import { keptTagsMs, projectImages } from '../../../manager/model/images/project-images.ts';
import { reaper } from '../../../manager/orchestrator/reaper.ts';
import type { RememberedImage } from '../../../proto/api/stacks.ts';
import { stackImageLabel, withoutDigest } from '../../../proto/images/resolution.ts';
import { newId } from '../../../proto/objects/ids.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import { labelsOf, serviceSpec, succeeds, TwoStacks } from '../api/access/two-stacks.ts';
import type { TestApi } from '../api/host.ts';
import { push, testImage } from './test-image.ts';

const pinned = (tag: string, digit: number) => `${tag}@sha256:${String(digit).repeat(64)}`;
const [one, two] = [pinned('app:latest', 1), pinned('app:latest', 2)];

describe('images: the tags of a Compose project', () => {
  let cluster: TwoStacks;
  let api: TestApi;
  beforeEach(async () => {
    cluster = await TwoStacks.start();
    api = cluster.local;
  });
  afterEach(() => cluster.close());

  function lead(): void {
    const { host } = cluster;
    for (const { allKeys, reconcile } of [projectImages, reaper, imageExpiry])
      for (const key of allKeys(host.store))
        host.apply(reconcile(host.store, key, host.clock.now(), () => newId(host.random)).changes);
  }

  /** `inFile` gives the image's name in the compose file. */
  async function deploy(images: Record<string, string>, inFile = withoutDigest, By?: string): Promise<void> {
    const Services = Object.entries(images).map(([name, Image]) => ({
      ...serviceSpec(`blog_${name}`, 'blog', { Image }),
      Labels: { ...labelsOf('blog'), [projectServiceLabel]: name, [stackImageLabel]: inFile(Image) },
    }));
    await succeeds(api.put('/stacks/blog', { Source: 'services: {}', Compiled: { Services } }));
    // The API takes a change's author from TLS, which these clients don't use.
    for (const { ID, Private } of By ? cluster.host.store.find('service', 'stack', 'blog') : []) {
      const History = Private.History!.map((record) => ({ ...record, By: By! }));
      cluster.host.apply([
        { op: 'merge', kind: 'service', id: ID, fields: { Private: { ...Private, History } } },
      ]);
    }
    lead();
  }

  const store = (Image: string, client = api) =>
    client.post('/stacks/blog/images', [{ Image, Platforms: [] }]);
  async function usable(client = api): Promise<string[]> {
    const all: RememberedImage[] = (await succeeds(client.get('/stacks/blog/images'))).json;
    return all.filter(({ IsUsable }) => IsUsable).map(({ Image }) => Image);
  }

  it('a tag means the image that was last stored or deployed for it', async () => {
    await deploy({ web: one, worker: one });
    await succeeds(store(two));
    lead();
    assert.deepEqual(await usable(), [two]);
    await deploy({ web: two, worker: one });
    assert.deepEqual(await usable(), [two]);
    await succeeds(api.post('/stacks/blog/rollback?to=1', {}));
    assert.deepEqual(await usable(), [one]);
    await deploy({ fixed: two }, (image) => image);
    assert.deepEqual(await usable(), [one]);
  });

  it('has no image for a tag whose services got different images at once', async () => {
    await deploy({ web: one, worker: two });
    assert.deepEqual(await usable(), []);
  });

  for (const path of ['/stacks/blog', '/services/blog_web'])
    it(`keeps the images, and shows no stack, after DELETE ${path}`, async () => {
      await deploy({ web: one });
      await succeeds(api.delete(path));
      lead();
      assert.deepEqual(await usable(), [one]);
      assert.doesNotMatch((await api.get('/stacks')).text, /blog/);
      const answers = [api.get('/stacks/blog'), api.get('/stacks/blog/history'), api.delete('/stacks/blog')];
      for (const { status } of await Promise.all([...answers, api.post('/stacks/blog/rollback?to=1', {})]))
        assert.equal(status, 404);
      await deploy({ web: one });
      const history: { Number: number }[] = (await api.get('/stacks/blog/history')).json;
      assert.deepEqual(
        history.map((entry) => entry.Number),
        [1],
      );
    });

  it('keeps the deployed tags and 30 others', async () => {
    for (let commit = 1; commit <= 33; commit += 1)
      await deploy({ db: one, web: pinned(`web:${commit}`, 1) });
    const images = await usable();
    assert.deepEqual([images.length, ...images.slice(0, 2)], [32, one, pinned('web:3', 1)]);
  });

  it('keeps a built image while the project is deployed, and for 30 days after that; the tags last a year', async () => {
    const { Reference } = await push(api, 'tool', testImage('tool'), { Stack: 'blog', IsTagged: false });
    await succeeds(store(Reference));
    await deploy({ web: one });
    const usableAfter = (ms: number) => {
      cluster.host.clock.advance(ms);
      lead();
      return usable();
    };
    assert.deepEqual(await usableAfter(2 * downGraceMs), [Reference, one]);
    await succeeds(api.delete('/stacks/blog'));
    assert.deepEqual(await usableAfter(downGraceMs - 1), [Reference, one]);
    assert.deepEqual(await usableAfter(1), [one]);
    assert.deepEqual(await usableAfter(keptTagsMs - downGraceMs - 1), [one]);
    await usableAfter(1);
    assert.deepEqual(cluster.host.store.find('stack', 'name', 'blog'), []);
  });

  it('records the user who has stored or deployed a tag’s image, until an admin chooses one', async () => {
    const user = await cluster.user({ Stacks: ['blog'] });
    const choosers = async (client = api) =>
      ((await client.get('/stacks/blog/images')).json as RememberedImage[]).map((one) => one.ChosenBy);
    await deploy({ web: one }, withoutDigest, 'ci');
    assert.deepEqual([await choosers(), await choosers(user)], [['ci'], [undefined]]);
    await succeeds(store(one));
    assert.deepEqual(await choosers(), [undefined]);
    await succeeds(store(two, user));
    await deploy({ web: two });
    assert.deepEqual(await choosers(), ['ci']);
    await deploy({ web: one });
    assert.deepEqual(await choosers(), [undefined]);
  });

  it('forgets which images former services had', async () => {
    await deploy({ old: one });
    await succeeds(api.delete('/services/blog_old'));
    await deploy({ web: one });
    assert.deepEqual(cluster.host.store.find('stack', 'name', 'blog')[0]!.Images!.Deployed, {
      blog_web: one,
    });
  });

  it('a user stores images only for the user’s stacks, and an admin’s deploy doesn’t trust the user’s build', async () => {
    const user = await cluster.user({ Stacks: ['blog'] });
    const { Reference } = await push(user, 'proxy', testImage('proxy'), { IsTagged: false });
    await succeeds(store(Reference, user));
    assert.deepEqual([await usable(user), await usable()], [[Reference], []]);
    assert.equal((await user.post('/stacks/bank/images', [{ Image: one, Platforms: [] }])).status, 403);
    assert.equal((await store('app:latest', user)).status, 400);
  });
});
