import assert from 'node:assert/strict';
import {
  type Distribution,
  imageOf,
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

function registry(Platforms: Distribution['Platforms'] = null) {
  const paths: string[] = [];
  const lookUp = async (path: string) => {
    paths.push(path);
    return { Descriptor: { digest }, Platforms };
  };
  return { paths, lookUp };
}

const failing = (code: ErrorCode, message: string) => () => Promise.reject(new ShoalError(code, message));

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
      const { spec, warnings } = await resolveImage(specOf(given), registry().lookUp);
      assert.deepEqual([imageOf(spec), warnings], [stored, []]);
    });
  }

  it('does not ask for an image id, or for text that would change the path', async () => {
    const { paths, lookUp } = registry();
    for (const image of [digest, 'a'.repeat(64), '../containers', 'a/../b', 'a?b', 'a b', ''])
      assert.equal(imageOf((await resolveImage(specOf(image), lookUp)).spec), image);
    assert.deepEqual(paths, []);
  });

  it('stores each platform once, without attestations', async () => {
    const listed = ['amd64', 'arm', 'arm', 'arm64'].map((architecture) => ({ architecture, os: 'linux' }));
    const { lookUp } = registry([...listed, { architecture: 'unknown', os: 'unknown' }]);
    const { spec } = await resolveImage(specOf('nginx'), lookUp);
    assert.deepEqual(
      spec.TaskTemplate.Placement?.Platforms,
      ['amd64', '', 'arm64'].map((Architecture) => ({ Architecture, OS: 'linux' })),
    );
  });

  it('drops the platforms of the former image, also without a look-up', async () => {
    const given = specOf('local:1');
    given.TaskTemplate.Placement = { MaxReplicas: 1, Platforms: [{ Architecture: 'arm64', OS: 'linux' }] };
    for (const lookUp of [undefined, failing('internal', 'no such host')])
      assert.deepEqual((await resolveImage(given, lookUp)).spec.TaskTemplate.Placement, { MaxReplicas: 1 });
  });

  const choices: [ResolveImage, asked: string[]][] = [
    ['always', ['same:1', 'changed:2', 'new:1']],
    ['changed', ['changed:2', 'new:1']],
    ['never', []],
  ];
  for (const [when, asked] of choices) {
    it(`asks for ${asked.length} of 3 images with --resolve-image ${when}`, async () => {
      const { paths, lookUp } = registry();
      const given = [specOf('same:1', 'a'), specOf('changed:2', 'b'), specOf('new:1', 'c')];
      const deployed = [specOf(`same:1@${former}`, 'a'), specOf(`changed:1@${former}`, 'b')];
      const { specs } = await resolveStackImages(given, deployed, when, lookUp);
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

  it('asks once for a tag that several services have', async () => {
    const { paths, lookUp } = registry();
    const given = [specOf('nginx', 'a'), specOf('docker.io/library/nginx:latest', 'b')];
    const { specs } = await resolveStackImages(given, [], 'always', lookUp);
    assert.deepEqual([paths.length, ...specs.map(imageOf)], [1, ...Array(2).fill(`nginx:latest@${digest}`)]);
  });

  it('says what follows when the registry can not be asked', async () => {
    const given = [specOf('app:1', 'a'), specOf('app:1', 'b'), specOf('app:1', 'c')];
    const lookUp = failing('internal', 'errors:\ndenied: no access\n');
    const { specs, warnings } = await resolveStackImages(
      given,
      [specOf(`app:1@${former}`, 'a')],
      'always',
      lookUp,
    );
    assert.deepEqual(specs, given);
    assert.equal(warnings.length, 2);
    assert.match(
      warnings[0]!,
      /\(errors: denied: no access\)\. Its services keep the digest.*--with-registry-auth/,
    );
    assert.match(warnings[1]!, /different nodes running different versions/);
  });

  it('does not warn with a simulated engine, or of an image with a digest', async () => {
    const simulated = await resolveImage(specOf('app:1'), failing('not-supported', 'simulated'));
    const exact = await resolveImage(specOf(`app@${digest}`), failing('internal', 'no such host'));
    assert.deepEqual([...simulated.warnings, ...exact.warnings], []);
  });
});
