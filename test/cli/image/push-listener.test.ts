/** Tests the registry that accepts one `docker push`. Real engines push to it in lab/compose/builds.test.ts. */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { buffer } from 'node:stream/consumers';
import { PushListener } from '../../../cli/commands/image/push-listener.ts';

const body = 'a layer';
const digest = `sha256:${createHash('sha256').update(body).digest('hex')}`;

describe('the listener for docker push', () => {
  const listeners: PushListener[] = [];
  before(function () {
    if (process.platform !== 'linux') this.skip();
  });
  afterEach(() => Promise.all(listeners.splice(0).map((listener) => listener.close())));

  async function start(engineUser = process.getuid!()) {
    const listener = new PushListener();
    listeners.push(listener);
    const base = `http://${(await listener.listen(engineUser)).replace('/', '/v2/')}`;
    const ask = async (method: string, path: string, body?: string) =>
      (await fetch(`${base}/${path}`, { method, body: body ?? null, headers: { Connection: 'close' } }))
        .status;
    return { listener, ask };
  }

  it('stores a blob, and never serves it', async () => {
    const { listener, ask } = await start();
    listener.claims = () => false;
    assert.equal(await ask('HEAD', `blobs/${digest}`), 404);
    assert.equal(await ask('PUT', `blobs/uploads/1?digest=${digest}`, body), 201);
    assert.equal(await ask('HEAD', `blobs/${digest}`), 200);
    assert.equal(await ask('GET', `blobs/${digest}`), 404);
    assert.equal(String(await buffer(listener.blobs.get(digest)!.read())), body);
  });

  it('fails when a blob does not match its digest', async () => {
    const { listener, ask } = await start();
    let failures = 0;
    listener.onFailure = () => void failures++;
    await assert.rejects(ask('PUT', `blobs/uploads/1?digest=${digest}`, 'another layer'));
    assert.deepEqual([failures, listener.blobs.has(digest)], [1, false]);
  });

  it('refuses to store the tag, so that the engine records no digest reference', async () => {
    const { listener, ask } = await start();
    assert.equal(await ask('PUT', 'manifests/tag', body), 403);
    assert.equal(listener.root, digest);
  });

  it("closes connections from any local user other than the engine's user", async () => {
    const { listener, ask } = await start(process.getuid!() + 1);
    await assert.rejects(ask('PUT', `blobs/uploads/1?digest=${digest}`, body));
    await assert.rejects(ask('PUT', 'manifests/tag', body));
    assert.deepEqual([listener.blobs.size, listener.root], [0, undefined]);
  });

  it('uses another port when the default port is in use', async () => {
    const [first, second] = [await start(), await start()];
    assert.equal(await second.ask('PUT', `blobs/uploads/1?digest=${digest}`, body), 201);
    assert.deepEqual([first.listener.blobs.size, second.listener.blobs.size], [0, 1]);
  });
});
