import assert from 'node:assert/strict';
import { once } from 'node:events';
import http2 from 'node:http2';
import type { AddressInfo } from 'node:net';
import { WebSocket } from 'ws';
import { describeWithEachHaproxy, type RoutingNode, type Task, until } from './fixture.ts';
import { endpoint, service } from './states.ts';

/** The password is `secret`. */
const users = ['ann:$5$shoal$WTRCTGIQnlpsFF5h03NoThksIqipXvhEgfkKzJvLsJ6'];

describeWithEachHaproxy('the open sessions of draining tasks', (started, isNewer) => {
  let node: RoutingNode;
  let old: Task;
  let next: Task;
  let count = 1;
  const routes = 'shop.test=1,admin.test=1 passwords=admins';
  const shop = (...tasks: Task[]) =>
    service('shop', routes, ...tasks.map((task) => task.at('shop.test,admin.test')));
  const reported = () => [node.server.sessions.busy_addresses, node.server.sessions.connected_addresses];
  const hold = async (task: Task, host = 'shop.test') => {
    const response = node.request(host, { path: '/hold' }).catch(() => undefined);
    await until(() => task.held.length > 0);
    return { response };
  };

  beforeEach(async () => {
    node = started();
    [old, next] = [
      await node.task('old', `127.0.0.${++count}`),
      await node.task('next', `127.0.0.${++count}`),
    ];
    await node.follow(shop(old));
    await node.apply({ complete: true, passwords: [{ id: '/admins', users }] });
    await node.followUntilUsed([old.port], shop(old));
  });
  afterEach(async () => {
    for (const task of [old, next]) task.kill();
    // An update has the sessions read sooner than the next check.
    await until(() => node.apply().then(() => reported().flat().length === 0));
  });

  for (const reloads of [0, 2]) {
    it(`are told apart from endless streams, and are ended, after ${reloads} reloads`, async () => {
      const others = [service('slow', 'slow.test=1', next.at('slow.test'))];
      await node.followUntilUsed([next.port], shop(old), ...others);
      const other = await hold(next, 'slow.test');
      const authorization = `Basic ${btoa('ann:secret')}`;
      const websocket = new WebSocket(`ws://127.0.0.1:${node.httpPort}`, { headers: { host: 'shop.test' } });
      await once(websocket, 'open');
      // They need more than one line of commands.
      const events = await Promise.all([
        ...Array.from({ length: 300 }, () => node.open('shop.test', { path: '/events' })),
        node.open('admin.test', { path: '/events', headers: { authorization } }),
      ]);
      assert.ok(events.every(({ statusCode }) => statusCode === 200));
      let closed = 0;
      for (const stream of [websocket, ...events.map((one) => one.resume())])
        stream.on('error', () => {}).on('close', () => closed++);
      const { response } = await hold(old);
      for (let turn = 0; turn < reloads; turn++) {
        others.push(service(`other${turn}`, `other${turn}.test=80`));
        await node.follow(shop(old), ...others);
      }
      assert.deepEqual(reported(), [[], []]);

      const confirmed = node.follow(shop(next), ...others);
      await until(() => reported().flat().length > 0);
      assert.deepEqual(reported(), [[old.address], [old.address]]);
      old.held[0]!.end('done');
      assert.equal((await response)?.body, 'done');
      await confirmed;
      await until(() => reported()[0]!.length === 0);
      assert.deepEqual([reported(), closed], [[[], [old.address]], 0]);

      node.server.endSessions([old.address]);
      await until(() => closed === events.length + 1);
      void node.follow(shop(), service('slow', 'slow.test=1'), ...others.slice(1));
      await until(() => `${reported()[0]}` === next.address);
      next.held[0]!.end('done');
      assert.equal((await other.response)?.body, 'done');
    });
  }

  if (!isNewer)
    it('outlast the clean-up when their service is renamed, unlike those of a task that is no endpoint any more', async () => {
      await node.followUntilUsed(
        [next.port],
        shop(old),
        service('lost', 'lost.test=1', next.at('lost.test')),
      );
      const [kept, cut] = [await hold(old), await hold(next, 'lost.test')];
      let isCut = false;
      void cut.response.then(() => (isCut = true));
      void node.follow(service('renamed', routes), service('lost', 'lost.test=1'));
      await until(() => reported()[0]!.length === 2);
      await until(() => {
        node.skippedMs += 10_000;
        return isCut;
      });
      old.held[0]!.end('done');
      assert.equal((await kept.response)?.body, 'done');
    });

  it('include an event stream that answers a POST, and are found again by a restarted shoald', async () => {
    (await node.open('shop.test', { path: '/events', method: 'POST' })).on('error', () => {});
    await node.server.stop();
    await node.start();
    void node.follow(shop(next));
    await until(() => reported().flat().length > 0);
    assert.deepEqual(reported(), [[old.address], [old.address]]);
  });

  it('include a request that shares a connection of HTTP/2 with streams', async () => {
    let requests = 0;
    const server = http2.createServer(({ url }, response) => {
      if (url === '/events') response.writeHead(200, { 'content-type': 'text/event-stream' }).write(':\n\n');
      else if (url === '/hold') requests++;
      else response.end();
    });
    await once(server.listen(0, old.address), 'listening');
    const { port } = server.address() as AddressInfo;
    const rpc = (is_draining: boolean) =>
      service('rpc', `rpc.test=${port} protocol=grpc`, endpoint(old.address, { is_draining }));
    try {
      await node.followUntilUsed([port], rpc(false));
      for (let turn = 0; turn < 4; turn++)
        (await node.open('rpc.test', { path: '/events' })).on('error', () => {});
      node.request('rpc.test', { path: '/hold' }).catch(() => {});
      await until(() => requests > 0);
      void node.follow(rpc(true));
      await until(() => reported().flat().length > 0);
      assert.deepEqual(reported(), [[old.address], [old.address]]);
    } finally {
      node.server.endSessions([old.address]);
      server.close();
    }
  });
});
