import assert from 'node:assert/strict';
import { clusterNameOf, engineImageName } from '../../../proto/images/cluster-images.ts';

const digest = `sha256:${'0123456789abcdef'.repeat(4)}`;

describe('names of images that the cluster stores', () => {
  const names: [string, string | undefined][] = [
    ['app', 'app:latest'],
    ['docker.io/library/app:1', 'app:1'],
    ['shop/web:V1.2', 'shop/web:V1.2'],
    ['Registry.example:5000/web', 'registry.example-5000/web:latest'],
    [`shoal.internal/shop/web:1@${digest}`, 'shop/web:1'],
    ['shoal.internal/registry.example-5000/web', 'registry.example-5000/web:latest'],
    ['App', undefined],
    ['', undefined],
    ['a/../b', undefined],
    ['a'.repeat(201), undefined],
  ];
  for (const [image, name] of names)
    it(`maps ${image.slice(0, 40)} to ${name}`, () => assert.equal(clusterNameOf(image), name));

  it('include the digest in the tag on the node’s engine, and other image names stay unchanged', () => {
    assert.equal(
      engineImageName(`shoal.internal/web:1@${digest}`),
      `shoal.internal/web:${digest.slice(7, 39)}`,
    );
    assert.equal(engineImageName(`web:1@${digest}`), `web:1@${digest}`);
  });
});
