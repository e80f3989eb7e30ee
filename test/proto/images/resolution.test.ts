import assert from 'node:assert/strict';
import type { ListedImage } from '../../../proto/api/images.ts';
import {
  type Distribution,
  imageOf,
  isPinnedFrom,
  type ResolveImage,
  resolveImage,
  resolveStackImages,
  stackImageLabel,
  withoutDigest,
} from '../../../proto/images/resolution.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { type ErrorCode, ShoalError } from '../../../proto/runtime/errors.ts';

const digest = `sha256:${'a'.repeat(64)}`;
const former = `sha256:${'b'.repeat(64)}`;

function specOf(Image: string, Name = 'web'): ServiceSpec {
  const Labels = { [stackImageLabel]: withoutDigest(Image) };
  return { Name, Labels, TaskTemplate: { ContainerSpec: { Image } }, Mode: { Global: {} } };
}

function registry(Platforms: Distribution['Platforms'] = null, pushed: ListedImage[] = []) {
  const paths: string[] = [];
  const lookUp = async (path: string) => {
    paths.push(path);
    return { Descriptor: { digest }, Platforms };
  };
  return { paths, sources: { lookUp, listImages: async () => pushed } };
}

const rejecting = (code: ErrorCode, message: string) => () => Promise.reject(new ShoalError(code, message));
const failing = (code: ErrorCode, message: string) => ({
  ...registry().sources,
  lookUp: rejecting(code, message),
});

describe('resolution of images', () => {
  const names: [given: string, stored: string][] = [
    ['nginx', `nginx:latest@${digest}`],
    ['docker.io/library/nginx:1', `nginx:1@${digest}`],
    ['index.docker.io/acme/app', `acme/app:latest@${digest}`],
    ['docker.io/library/a/b:1', `library/a/b:1@${digest}`],
    ['localhost:5000/app', `localhost:5000/app:latest@${digest}`],
    [`nginx@${former}`, `nginx@${former}`],
    [`nginx:1@${former}`, `nginx:1@${former}`],
  ];
  for (const [given, stored] of names) {
    it(`stores ${given.slice(0, 30)} as the docker CLI does`, async () => {
      const { spec, warnings } = await resolveImage(specOf(given), registry().sources);
      assert.deepEqual([imageOf(spec), warnings], [stored, []]);
    });
  }

  it('does not look up an image id, or a name that would change the request path', async () => {
    const { paths, sources } = registry();
    for (const image of [digest, 'a'.repeat(64), '../containers', 'a/../b', 'a?b', 'a b', ''])
      assert.equal(imageOf((await resolveImage(specOf(image), sources)).spec), image);
    assert.deepEqual(paths, []);
  });

  it('stores each platform once, without attestations', async () => {
    const listed = ['amd64', 'arm', 'arm', 'arm64'].map((architecture) => ({ architecture, os: 'linux' }));
    const { sources } = registry([...listed, { architecture: 'unknown', os: 'unknown' }]);
    const { spec } = await resolveImage(specOf('nginx'), sources);
    assert.deepEqual(
      spec.TaskTemplate.Placement?.Platforms,
      ['amd64', '', 'arm64'].map((Architecture) => ({ Architecture, OS: 'linux' })),
    );
  });

  it('drops the previous image’s platforms, even when the new image is not looked up', async () => {
    const given = specOf('local:1');
    given.TaskTemplate.Placement = { MaxReplicas: 1, Platforms: [{ Architecture: 'arm64', OS: 'linux' }] };
    for (const sources of [undefined, failing('internal', 'no such host')])
      assert.deepEqual((await resolveImage(given, sources)).spec.TaskTemplate.Placement, { MaxReplicas: 1 });
  });

  const choices: [ResolveImage, asked: string[]][] = [
    ['always', ['same:1', 'changed:2', 'new:1']],
    ['changed', ['changed:2', 'new:1']],
    ['never', []],
  ];
  for (const [when, asked] of choices) {
    it(`looks up ${asked.length} of 3 images with --resolve-image ${when}`, async () => {
      const { paths, sources } = registry();
      const given = [specOf('same:1', 'a'), specOf('changed:2', 'b'), specOf('new:1', 'c')];
      const deployed = [specOf(`same:1@${former}`, 'a'), specOf(`changed:1@${former}`, 'b')];
      const { specs } = await resolveStackImages(given, deployed, when, sources);
      assert.deepEqual(
        paths,
        asked.map((image) => `/distribution/${image}/json`),
      );
      assert.deepEqual(
        specs
          .map(imageOf)
          .filter((image) => image.includes('@'))
          .map(withoutDigest),
        asked,
      );
    });
  }

  it('looks up a tag only once when several services use it', async () => {
    const { paths, sources } = registry();
    const given = [specOf('nginx', 'a'), specOf('docker.io/library/nginx:latest', 'b')];
    const { specs } = await resolveStackImages(given, [], 'always', sources);
    assert.deepEqual([paths.length, ...specs.map(imageOf)], [1, ...Array(2).fill(`nginx:latest@${digest}`)]);
  });

  it('warns of the consequences when the registry can’t be queried', async () => {
    const given = [specOf('app:1', 'a'), specOf('app:1', 'b'), specOf('app:1', 'c')];
    const sources = failing('internal', 'errors:\ndenied: no access\n');
    const { specs, warnings } = await resolveStackImages(
      given,
      [specOf(`app:1@${former}`, 'a')],
      'always',
      sources,
    );
    assert.deepEqual(specs, given);
    assert.equal(warnings.length, 2);
    assert.match(
      warnings[0]!,
      /\(errors: denied: no access\)\. Services that use it keep the digest.*--with-registry-auth/,
    );
    assert.match(warnings[1]!, /different nodes running different versions/);
  });

  it('does not warn when the engine is simulated or the image has a digest', async () => {
    const simulated = await resolveImage(specOf('app:1'), failing('not-supported', 'simulated'));
    const exact = await resolveImage(specOf(`app@${digest}`), failing('internal', 'no such host'));
    assert.deepEqual([...simulated.warnings, ...exact.warnings], []);
  });
});

describe('resolution of images that the cluster stores', () => {
  const Platform = { Architecture: 'arm64', OS: 'linux' };
  const listed = (Name: string, more: Partial<ListedImage> = {}): ListedImage => ({
    ...{
      Name,
      Digest: former,
      Reference: `shoal.internal/${Name}@${former}`,
      Platform,
      Size: 1,
      Volumes: [],
    },
    ...{ PushedAt: '2026-01-01T00:00:00Z', IsTagged: true, IsDefault: true, Services: [], History: [] },
    ...more,
  });

  it('resolves a name to its default image and that image’s platform, prints a note, and queries no registry', async () => {
    const { paths, sources } = registry(null, [listed('app:latest'), listed('db:1', { IsDefault: false })]);
    const given = [
      specOf('app', 'a'),
      specOf('docker.io/library/app', 'b'),
      specOf('db:1', 'c'),
      specOf(`app@${digest}`, 'd'),
    ];
    const { specs, notes } = await resolveStackImages(given, [], 'always', sources);
    const { Reference } = listed('app:latest');
    assert.deepEqual(specs.map(imageOf), [Reference, Reference, `db:1@${digest}`, `app@${digest}`]);
    assert.deepEqual(specs[0]!.TaskTemplate.Placement, { Platforms: [Platform] });
    assert.deepEqual(paths, ['/distribution/db:1/json', `/distribution/app@${digest}/json`]);
    assert.deepEqual(notes, [
      'app:latest is the image that was pushed to the cluster (bbbbbbbbbbbb); no registry is queried.',
    ]);
  });

  it("prefers the image of the service's stack, then an image without a stack", async () => {
    const images = ['other', '', 'shop'].map((Stack) => listed('app:1', { Stack, Reference: `of-${Stack}` }));
    const ofShop = { ...specOf('app:1'), Labels: { 'com.docker.stack.namespace': 'shop' } };
    const { specs } = await resolveStackImages(
      [ofShop, specOf('app:1')],
      [],
      'always',
      registry(null, images).sources,
    );
    assert.deepEqual(specs.map(imageOf), ['of-shop', 'of-']);
  });

  const { Reference: pushed } = listed('app:1');
  const redeploys: [ResolveImage, stored: string, sent: string][] = [
    ['always', `shoal.internal/app:1@${digest}`, pushed],
    ['changed', `shoal.internal/app:1@${digest}`, 'app:1'],
    ['changed', `app:1@${digest}`, 'app:1'],
    ['changed', 'app:1', pushed],
    ['never', 'app:1', 'app:1'],
  ];
  for (const [when, stored, sent] of redeploys) {
    it(`sends ${sent.slice(0, 20)} with --resolve-image ${when} when ${stored.slice(0, 27)} is deployed`, async () => {
      const deployed = { ...specOf(stored), Labels: { [stackImageLabel]: 'app:1' } };
      const { specs } = await resolveStackImages(
        [specOf('app:1')],
        [deployed],
        when,
        registry(null, [listed('app:1')]).sources,
      );
      assert.deepEqual(specs.map(imageOf), [sent]);
    });
  }

  it('treats a stored image as already pinned only when the spec gives its plain name', () => {
    const requested = [
      'app:1',
      'docker.io/library/app:1',
      'shoal.internal/app:1',
      'app:2',
      `app:1@${digest}`,
      `shoal.internal/app:1@${digest}`,
    ];
    assert.deepEqual(
      requested.map((one) => isPinnedFrom(pushed, one)),
      [true, true, true, false, false, false],
    );
  });

  it('fails when the manager does not answer', async () => {
    const sources = (code: ErrorCode) => ({ ...registry().sources, listImages: rejecting(code, 'no') });
    await assert.rejects(resolveImage(specOf('app:1'), sources('no-quorum')), { code: 'no-quorum' });
  });
});
