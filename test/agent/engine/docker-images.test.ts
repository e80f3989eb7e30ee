import assert from 'node:assert/strict';
import { DockerImages } from '../../../agent/engine/docker/docker-images.ts';

describe('images on the engine', () => {
  it('queries the engine once for simultaneous lookups of an image, and again for a later lookup', async () => {
    let requests = 0;
    const get = async () => ({ Id: `sha256:${++requests}` });
    const images = new DockerImages({ get } as never);
    await Promise.all(Array.from({ length: 30 }, () => images.find('web:1')));
    assert.equal(requests, 1);
    assert.equal((await images.find('web:1'))?.id, 'sha256:2');
  });
});
