/** Tests that a streamed response releases its resources whenever its client disconnects. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { waitFor } from '../../../../deploy/demo/local-daemon.ts';
import type { ManagedCluster } from '../../../../manager/api/api-host.ts';
import { WatchQueue } from '../../../../manager/store/watch-queue.ts';
import { TestApi } from '../host.ts';

const paths = ['/services/web/logs?follow=1&stdout=1', '/events', '/swarm/overview?follow=1'];
const requestFor = (path: string) => `GET ${path} HTTP/1.1\r\nHost: shoal\r\n\r\n`;

describe('api: streams whose client disconnects', () => {
  let api: TestApi;
  /** Counts the opened and closed store watches and log subscriptions. */
  let sources: { opened: number; closed: number };
  let barrier: Promise<unknown>;

  beforeEach(async () => {
    api = await TestApi.start();
    await api.post('/services/create', { Name: 'web', TaskTemplate: { ContainerSpec: { Image: 'a' } } });
    sources = { opened: 0, closed: 0 };
    barrier = Promise.resolve();
    api.host.store.watch = () => {
      sources.opened += 1;
      return new WatchQueue(10, () => void sources.closed++);
    };
    const { cluster } = api.host.membership() as { cluster: ManagedCluster };
    const logs: ManagedCluster['logs'] = async function* (_query, signal) {
      sources.opened += 1;
      if (!signal.aborted) await once(signal, 'abort');
      sources.closed += 1;
      yield* [];
    };
    const readBarrier = async () => void (await barrier);
    api.host.become({ kind: 'manager', cluster: { ...cluster, logs, readBarrier } });
  });
  afterEach(() => api.close());

  async function assertReleased(count: number): Promise<void> {
    await waitFor('the sources to be closed', 5_000, async () => sources.closed >= count);
    assert.deepEqual(sources, { opened: count, closed: count });
  }

  for (const path of paths) {
    it(`${path} releases its resources when the client disconnects while the manager waits for the leader`, async () => {
      const client = connect(api.socketPath).resume();
      barrier = once(client, 'close').then(() => api.get('/_ping'));
      client.end(requestFor(path));
      await assertReleased(1);
    });

    it(`${path} releases its resources when the client disconnects after receiving the headers`, async () => {
      const client = connect(api.socketPath);
      client.write(requestFor(path));
      await once(client, 'data');
      assert.deepEqual(sources, { opened: 1, closed: 0 });
      client.destroy();
      await assertReleased(1);
    });
  }

  it('requests that are queued behind a stream on the same connection are released with that stream', async () => {
    const client = connect(api.socketPath);
    client.write(paths.map(requestFor).join(''));
    await waitFor('the sources to be opened', 5_000, async () => sources.opened === paths.length);
    client.destroy();
    await assertReleased(paths.length);
  });
});
