/** Tests what the loopback registry serves, and to whom. The lab tests pull from it with real engines. */
import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { openRegistry } from '../../../agent/images/loopback-registry.ts';
import { realRandom } from '../../../cli/runtime.ts';
import { digestOf } from '../../manager/images/test-image.ts';

describe('the registry on loopback', () => {
  it('serves only one image’s blobs, requires the password, and stops serving when closed', async () => {
    const Config = { Digest: digestOf('{}'), Size: 2 };
    const image = {
      digest: digestOf(''),
      content: { Config, Layers: [] },
      read: () => Readable.from(['{}']),
    };
    const registry = await openRegistry(image, realRandom);
    const { username, password, serveraddress } = JSON.parse(
      Buffer.from(registry.registryAuth, 'base64url').toString(),
    );
    const status = async (digest: string, secret: string, method = 'GET') => {
      const headers = { Authorization: `Basic ${btoa(`${username}:${secret}`)}` };
      return (await fetch(`http://${serveraddress}/v2/shoal/blobs/${digest}`, { method, headers })).status;
    };
    try {
      assert.equal(await status(Config.Digest, password), 200);
      assert.equal(await status(Config.Digest, password.replace(/./g, '0')), 401);
      assert.equal(await status(Config.Digest, ''), 401);
      assert.equal(await status(digestOf('other'), password), 404);
      assert.equal(await status(Config.Digest, password, 'DELETE'), 405);
    } finally {
      registry.close();
    }
    await assert.rejects(status(Config.Digest, password));
  });
});
