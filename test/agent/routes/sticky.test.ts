import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import { Server } from 'socket.io';
import { io } from 'socket.io-client';
import { describeWithEachHaproxy, RoutingNode } from './fixture.ts';
import { endpoint, service } from './states.ts';

describeWithEachHaproxy('a sticky route', (started) => {
  const other = new RoutingNode();
  const replicas: { server: Server; port: number }[] = [];
  let nodes: RoutingNode[];
  let balancer: http.Server;
  const follow = (node: RoutingNode, ports: number[]) => {
    const endpoints = ports.map((port) =>
      endpoint('127.0.0.1', { task_id: `${port}`, route_ports: { 'chat.test': port, 'plain.test': port } }),
    );
    return node.followUntilUsed(ports, service('chat', 'chat.test=1 sticky,plain.test=1', ...endpoints));
  };

  before(async () => {
    for (const name of ['a', 'b', 'c']) {
      const listener = http.createServer((_, response) => response.end(name)).listen(0, '127.0.0.1');
      await once(listener, 'listening');
      const server = new Server(listener);
      server.on('connection', (socket) => socket.on('who', (answer) => answer(name)));
      replicas.push({ server, port: (listener.address() as AddressInfo).port });
    }
    await other.start();
    nodes = [started(), other];
    const ports = replicas.map(({ port }) => port);
    // One node gets the tasks in its configuration, and the other in commands and another order.
    const early = nodes.map((node, at) => follow(node, at === 0 ? [] : ports));
    await Promise.all([...early, ...nodes.map((node) => node.apply({ complete: true }))]);
    await follow(nodes[0]!, ports.toReversed());
    // Each request of a client goes to the other node than the one before.
    let turn = 0;
    balancer = http.createServer((request, response) => {
      const { url: path, method } = request;
      const headers = { ...request.headers, host: `${request.headers['x-site']}` };
      const port = nodes[turn++ % 2]!.httpPort;
      const forwarded = http.request(
        { host: '127.0.0.1', port, path, method, headers, agent: false },
        (answer) => answer.pipe(response.writeHead(answer.statusCode!, answer.headers)),
      );
      request.pipe(forwarded.on('error', () => response.destroy()));
      response.on('close', () => forwarded.destroy());
    });
    await once(balancer.listen(0, '127.0.0.1'), 'listening');
  });
  after(async () => {
    balancer?.close().closeAllConnections();
    for (const { server } of replicas) await server.close();
    if (nodes) await other.end();
  });

  /** Returns the replica that has answered each of ten messages. */
  async function chat(site: string): Promise<string[]> {
    const socket = io(`http://127.0.0.1:${(balancer.address() as AddressInfo).port}`, {
      ...{ transports: ['polling'], withCredentials: true, reconnection: false, forceNew: true },
      extraHeaders: { 'x-site': site },
    });
    const failed = new Promise<never>((_, reject) =>
      socket.on('connect_error', reject).on('disconnect', (reason) => reject(new Error(reason))),
    );
    try {
      const names = [];
      while (names.length < 10) names.push(await Promise.race([socket.emitWithAck('who'), failed]));
      return names;
    } finally {
      socket.close();
    }
  }

  it('keeps each polling Socket.IO client on one of three replicas, through two nodes', async () => {
    const used = new Set<string>();
    for (let client = 0; client < 9; client++) {
      const names = await chat('chat.test');
      assert.equal(new Set(names).size, 1);
      used.add(names[0]!);
    }
    assert.ok(used.size > 1);
    await assert.rejects(chat('plain.test'));
  });

  it('moves a client whose task has left, and gives it a new cookie', async () => {
    const [node] = nodes as [RoutingNode];
    const visit = async (cookie = '') => {
      const response = await node.open('chat.test', { headers: { cookie } });
      return {
        name: String((await once(response, 'data'))[0]),
        cookie: response.headers['set-cookie']?.[0]?.split(';')[0],
      };
    };
    const first = await visit();
    const left = replicas['abc'.indexOf(first.name)];
    await follow(
      node,
      replicas.flatMap((one) => (one === left ? [] : one.port)),
    );
    const second = await visit(first.cookie);
    assert.notEqual(second.name, first.name);
    for (const _ of [1, 2, 3])
      assert.deepEqual(await visit(second.cookie), { name: second.name, cookie: undefined });
  });
});
