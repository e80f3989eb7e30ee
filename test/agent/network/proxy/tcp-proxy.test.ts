import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { networkInterfaces } from 'node:os';
import { text } from 'node:stream/consumers';
import * as fc from 'fast-check';
import {
  bothFamilies,
  meshProblems,
  type ProxyTarget,
  proxiedPorts,
  proxiedPortsOfMesh,
  proxyDifference,
  proxyProblems,
} from '../../../../agent/network/proxy/proxied-ports.ts';
import { TcpProxy } from '../../../../agent/network/proxy/tcp-proxy.ts';
import { realClock } from '../../../../cli/runtime.ts';
import type { Clock } from '../../../../proto/runtime/runtime.ts';
import { waitFor } from '../../../lab/lab.ts';
import { desired, endpoint, here, network, service } from '../desired-objects.ts';

const host = '127.0.0.97';
const boundMs = 20_000;

async function portFreeOn(address: string): Promise<number> {
  const server = createServer().listen(0, address);
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  await once(server.close(), 'close');
  return port;
}

describe('a proxy of published ports', function () {
  this.timeout(60_000);
  let proxy: TcpProxy;
  let port: number;
  let servers: Server[];

  beforeEach(async () => {
    servers = [];
    port = await portFreeOn(host);
    proxy = new TcpProxy(realClock, host);
  });

  afterEach(() => {
    proxy.stop();
    for (const one of servers) one.close();
  });

  /** A task whose server calls `serve` with each connection. */
  async function task(taskId: string, serve: (socket: Socket) => void): Promise<ProxyTarget> {
    const server = createServer({ allowHalfOpen: true }, serve).listen(0, '127.0.0.1');
    servers.push(server);
    await once(server, 'listening');
    return { taskId, address: '127.0.0.1', port: (server.address() as AddressInfo).port };
  }

  /** A task that sends its name and closes the connection. */
  const named = (name: string) => task(name, (socket) => socket.end(name));
  const become = (...targets: ProxyTarget[]) =>
    proxy.become(
      new Map([[`tcp/${port}`, { protocol: 'tcp', publishedPort: port, targets, sendsProxyHeader: false }]]),
    );

  it('opens no more ports than its limit, and says why', async () => {
    proxy = new TcpProxy(realClock, host, { ports: 1, reason: 'it is small' });
    const entry = (publishedPort: number) =>
      [
        `tcp/${publishedPort}`,
        { protocol: 'tcp', publishedPort, targets: [], sendsProxyHeader: false },
      ] as const;
    const closed = await proxy.become(new Map([entry(port), entry(port + 1)]));
    assert.deepEqual([...proxy.listening.keys()], [`tcp/${port}`]);
    assert.match(closed.get(`tcp/${port + 1}`) ?? '', /opens only 1 ports, because it is small/);
  });

  /** Like `become`, but the proxy sends a PROXY header before the client's data. */
  const tell = (...targets: ProxyTarget[]) =>
    proxy.become(
      new Map([[`tcp/${port}`, { protocol: 'tcp', publishedPort: port, targets, sendsProxyHeader: true }]]),
    );
  /** A task that responds with all received data in hexadecimal. */
  const shown = (name: string) =>
    task(name, (socket) => {
      const chunks: Buffer[] = [];
      socket.on('data', (chunk: Buffer) => chunks.push(chunk));
      socket.on('end', () => socket.end(Buffer.concat(chunks).toString('hex')));
    });
  const client = () => connect({ host, port, allowHalfOpen: true });
  const ask = (): Promise<string> => text(client());

  it('sends connections to each target in turn', async () => {
    await become(await named('a'), await named('b'), await named('c'));
    const answers = [];
    for (let count = 0; count < 6; count += 1) answers.push(await ask());
    assert.deepEqual(answers.sort(), ['a', 'a', 'b', 'b', 'c', 'c']);
    assert.deepEqual(proxy.figures, { passedOn: 6, refused: 0 });
  });

  it('resets the idle connections of a lost task, and no others', async () => {
    const echoing = (name: string) => task(name, (socket) => socket.on('error', () => {}).pipe(socket));
    const connected = async (target: ProxyTarget) => {
      await become(target);
      const socket = client();
      socket.write('.');
      await once(socket, 'data');
      return socket;
    };
    const lost = await connected(await echoing('lost'));
    const other = await connected(await echoing('other'));
    proxy.endConnections([{ task_id: 'lost' }, { task_id: '' }]);
    await assert.rejects(text(lost), /ECONNRESET/);
    assert.equal(await text(other.end('still there')), 'still there');
  });

  it('sends connections to each target according to its weight', async () => {
    await become({ ...(await named('new')), weight: 1 }, { ...(await named('old')), weight: 3 });
    const answers = [];
    for (let count = 0; count < 8; count += 1) answers.push(await ask());
    for (const four of [answers.slice(0, 4), answers.slice(4)]) {
      assert.deepEqual(four.sort(), ['new', 'old', 'old', 'old']);
    }
  });

  it('forwards all data in both directions, even after one side has half-closed', async () => {
    const echo = await task('echo', (socket) => {
      const chunks: Buffer[] = [];
      socket.on('data', (chunk: Buffer) => chunks.push(chunk));
      socket.on('end', () => socket.end(Buffer.concat(chunks)));
    });
    await become(echo);
    const sent = Buffer.alloc(5_000_000, 'shoal');
    const socket = client();
    socket.end(sent);
    const chunks: Buffer[] = [];
    for await (const chunk of socket) chunks.push(chunk as Buffer);
    assert.ok(Buffer.concat(chunks).equals(sent));
  });

  it('sends no new connections to a removed target, and keeps the existing connections', async () => {
    const old = await task('old', (socket) => socket.pipe(socket));
    await become(old);
    const standing = client();
    standing.write('before ');
    await once(standing, 'data');
    await become(await named('new'));
    for (let count = 0; count < 5; count += 1) assert.equal(await ask(), 'new');
    standing.end('after');
    assert.equal(await text(standing), 'after');
  });

  it('tries the next target when a target does not accept, and rejects the connection when no target does', async () => {
    const gone = await named('gone');
    servers.pop()!.close();
    await become(gone, await named('a'));
    for (let count = 0; count < 4; count += 1) assert.equal(await ask(), 'a');
    await become(gone);
    await assert.rejects(ask(), { code: 'ECONNRESET' });
    await become();
    await assert.rejects(ask(), { code: 'ECONNRESET' });
    assert.equal(proxy.figures.refused, 2);
  });

  it('retries a target that was too busy to answer when there is no other target', async () => {
    const serve = `const server = require('node:net').createServer((socket) => socket.end('late'));
      server.listen({ port: 0, host: '127.0.0.1', backlog: 1 }, () => console.log(server.address().port));`;
    const busy = spawn(process.execPath, ['-e', serve], { stdio: ['ignore', 'pipe', 'inherit'] });
    const waiting: Socket[] = [];
    try {
      const at = Number(String(await once(busy.stdout, 'data')));
      busy.kill('SIGSTOP');
      // Open more connections than the server's backlog holds.
      for (let count = 0; count < 4; count += 1) {
        waiting.push(connect({ port: at, host: '127.0.0.1' }).on('error', () => {}));
      }
      await Promise.all(waiting.slice(0, 2).map((one) => once(one, 'connect')));
      let timeouts = 0;
      const clock: Clock = {
        ...realClock,
        after: (_, action) =>
          realClock.after(100, () => {
            timeouts += 1;
            action();
          }),
      };
      proxy = new TcpProxy(clock, host);
      await become({ taskId: 'busy', address: '127.0.0.1', port: at });
      const answer = ask();
      await waitFor('it to be asked for the third time', boundMs, () => timeouts > 1);
      busy.kill('SIGCONT');
      assert.equal(await answer, 'late');
    } finally {
      for (const one of waiting) one.destroy();
      busy.kill('SIGKILL');
    }
  });

  it('sends the client’s address and the destination address to the target before the client’s data', async () => {
    await tell(await shown('a'));
    const socket = connect({ host, port, localAddress: '127.0.0.98', allowHalfOpen: true });
    socket.end('hello');
    const { localPort } = await once(socket, 'connect').then(() => socket);
    const digits = (number: number) => number.toString(16).padStart(4, '0');
    const signature = '0d0a0d0a000d0a515549540a';
    assert.equal(
      await text(socket),
      `${signature}2111000c7f0000627f000061${digits(localPort!)}${digits(port)}${Buffer.from('hello').toString('hex')}`,
    );
  });

  it('sends the addresses to the next target when the first target does not accept', async () => {
    const gone = await named('gone');
    servers.pop()!.close();
    await tell({ ...gone, taskId: 'a' }, await shown('b'));
    for (let count = 0; count < 4; count += 1) {
      const socket = client();
      socket.end();
      const answer = await text(socket);
      assert.ok(answer.startsWith('0d0a0d0a000d0a515549540a2111000c7f00'), answer);
      assert.equal(answer.length, 2 * 28);
    }
  });

  it('accepts IPv6 and IPv4 clients on a dual-stack listener, and reports their addresses unchanged', async function () {
    if (!networkInterfaces().lo?.some(({ address }) => address === '::1')) return this.skip();
    proxy.stop();
    proxy = new TcpProxy(realClock, bothFamilies);
    const target = await shown('a');
    // The port is free on this file's own address, but another test may use it on another address.
    await waitFor('a port that is free on all addresses', boundMs, async () => {
      port = await portFreeOn(bothFamilies);
      return (await tell(target)).size === 0;
    });
    const families = new Map<string, string>();
    for (const address of ['127.0.0.1', '::1']) {
      const socket = connect({ host: address, port, allowHalfOpen: true });
      socket.end();
      families.set(address, (await text(socket)).slice(24, 32));
    }
    assert.deepEqual([...families.values()], ['2111000c', '21210024']);
    assert.equal(proxy.listening.get(`tcp/${port}`)?.host, '::');
  });

  it('propagates a connection failure from one side to the other', async () => {
    let server: Socket | undefined;
    await become(
      await task('a', (socket) => {
        socket.on('error', () => {});
        socket.write('hello');
        server = socket;
      }),
    );
    const first = client();
    await once(first, 'data');
    server!.resetAndDestroy();
    const [error] = (await once(first, 'error')) as [NodeJS.ErrnoException];
    assert.equal(error.code, 'ECONNRESET');
    const second = client();
    await once(second, 'data');
    second.resetAndDestroy();
    await waitFor('the server to hear of it', boundMs, () => server!.destroyed);
  });

  it('reports a port that another program uses, opens the port once it is free, and releases the port afterwards', async () => {
    const other = createServer().listen(port, host);
    await once(other, 'listening');
    const target = await named('a');
    assert.match((await become(target)).get(`tcp/${port}`) ?? '', /is held by another program on this node/);
    other.close();
    await once(other, 'close');
    assert.equal(proxy.listening.size, 0);
    assert.equal(await proxy.retry(), true);
    assert.equal(await proxy.retry(), false);
    assert.equal(await ask(), 'a');
    assert.deepEqual([...(await become(target))], []);
    assert.equal(await ask(), 'a');
    await proxy.become(new Map());
    await assert.rejects(ask(), { code: 'ECONNREFUSED' });
  });
});

describe('published ports on nodes without a routing mesh', () => {
  const host = (address: string, port: number) => ({
    host: { address, ports: { '80': port } },
    addresses: {},
  });
  const tcp = { name: '', protocol: 'tcp' as const, targetPort: 80, publishedPort: 8080 };
  const udp = { name: '', protocol: 'udp' as const, targetPort: 53, publishedPort: 5353 };
  const own = endpoint('', '', { taskId: 't1', nodeId: here, ...host('192.0.2.1', 32_001) });
  const far = endpoint('', '', { taskId: 't2', nodeId: 'node-2', ...host('192.0.2.2', 8080) });
  const unreached = endpoint('net', '10.0.0.3', { taskId: 't3', nodeId: 'node-3' });
  const web = (fields: Parameters<typeof service>[1]) =>
    desired([], [service('web', { ports: [tcp], ...fields })]);

  it('forward to local tasks over loopback and to remote tasks through their node, and skip draining or unreachable tasks', () => {
    const endpoints = [far, own, unreached, { ...far, taskId: 't4', isDraining: true }];
    assert.deepEqual(
      [...proxiedPorts(web({ endpoints }), here)],
      [
        [
          'tcp/8080',
          {
            protocol: 'tcp',
            publishedPort: 8080,
            targets: [
              { taskId: 't1', address: '127.0.0.1', port: 32_001 },
              { taskId: 't2', address: '192.0.2.2', port: 8080 },
            ],
            sendsProxyHeader: false,
          },
        ],
      ],
    );
  });

  it('forward only to tasks on this node when the service asks for local ingress', () => {
    const state = web({ endpoints: [far, own], options: { 'shoal.ingress': 'local' } });
    assert.deepEqual(
      proxiedPorts(state, here)
        .get('tcp/8080')
        ?.targets.map(({ taskId }) => taskId),
      ['t1'],
    );
    assert.deepEqual(proxiedPorts(state, 'node-9').get('tcp/8080')?.targets, []);
    assert.deepEqual(proxyProblems(state, 'node-9'), []);
  });

  it('are reported as unserved for UDP, for unreachable tasks, and on a mesh node when all tasks are behind a proxy', () => {
    const words = (list: readonly { message: string }[]) => list.map(({ message }) => message).join('; ');
    assert.match(
      words(proxyProblems(web({ ports: [udp], endpoints: [own] }), here)),
      /^port 5353\/udp is not served/,
    );
    assert.match(
      words(proxyProblems(web({ endpoints: [unreached] }), here)),
      /cannot reach the service’s tasks/,
    );
    assert.deepEqual(proxyProblems(web({ endpoints: [unreached, own] }), here), []);
    assert.deepEqual(proxyProblems(web({ endpoints: [] }), here), []);
    assert.match(words(meshProblems(web({ endpoints: [own] }))), /TCP proxy in place of a routing mesh/);
    assert.deepEqual(meshProblems(web({ endpoints: [own, unreached] })), []);
    assert.deepEqual(meshProblems(web({ endpoints: [own], options: { 'shoal.ingress': 'local' } })), []);
  });

  describe('published ports of services whose tasks get the client’s address', () => {
    const options = { 'shoal.ingress': 'proxy-protocol' };
    const ingress = network(4097, { isIngress: true });
    const told = (fields: Parameters<typeof service>[1]) =>
      desired([ingress, network(4098)], [service('web', { ports: [tcp, udp], options, ...fields })]);
    const onMesh = endpoint('', '', {
      taskId: 't5',
      addresses: { net4097: ['fd00::5', '10.60.1.5'], net4098: ['10.60.2.5'] },
      host: { address: '192.0.2.5', ports: { '80': 8080 } },
    });

    it('a node without a mesh does not forward to mesh nodes, because they would take the forwarding node for the client', () => {
      const state = told({ endpoints: [own, far, onMesh] });
      const { targets = [], sendsProxyHeader } = proxiedPorts(state, here).get('tcp/8080') ?? {};
      assert.deepEqual([targets.map(({ taskId }) => taskId), sendsProxyHeader], [['t1', 't2'], true]);
      const words = proxyProblems(told({ ports: [tcp], endpoints: [onMesh] }), here);
      assert.match(
        words[0]?.message ?? '',
        /^its published ports are not served: .* connect to a node with a routing mesh$/,
      );
      assert.deepEqual(proxyProblems(told({ ports: [tcp], endpoints: [onMesh, own] }), here), []);
    });

    it('a node with a mesh forwards to all tasks, over the ingress network if possible and otherwise through the task’s host', () => {
      const state = told({
        endpoints: [{ ...far, weight: 3 }, onMesh, { ...own, isDraining: true }, unreached],
      });
      assert.deepEqual(
        [...proxiedPortsOfMesh(state, here)],
        [
          [
            'tcp/8080',
            {
              protocol: 'tcp',
              publishedPort: 8080,
              targets: [
                { taskId: 't2', address: '192.0.2.2', port: 8080, weight: 3 },
                { taskId: 't5', address: '10.60.1.5', port: 80 },
              ],
              sendsProxyHeader: true,
            },
          ],
        ],
      );
      assert.deepEqual(meshProblems(told({ endpoints: [own] })), []);
      for (const other of [{}, { 'shoal.ingress': 'local' }]) {
        assert.equal(proxiedPortsOfMesh(told({ endpoints: [onMesh], options: other }), here).size, 0);
      }
      assert.equal(proxiedPortsOfMesh({ ...state, networks: [network(4098)] }, here).size, 0);
    });

    it('are compared with the current ports to find the ports to open, to close and to give new targets', () => {
      const one = proxiedPortsOfMesh(told({ endpoints: [onMesh] }), here);
      const both = proxiedPortsOfMesh(told({ endpoints: [{ ...far, weight: 2 }, onMesh] }), here);
      const head = ' with a PROXY protocol header';
      assert.deepEqual(proxyDifference(one, one), []);
      assert.deepEqual(proxyDifference(one, new Map()), [`shoald proxy tcp/8080 to 10.60.1.5:80${head}`]);
      assert.deepEqual(proxyDifference(both, one), [
        `shoald proxy tcp/8080 to 192.0.2.2:8080 weight 2, 10.60.1.5:80${head}`,
      ]);
      assert.deepEqual(proxyDifference(new Map(), one), ['shoald proxy close tcp/8080']);
      const plain = new Map([...one].map(([port, each]) => [port, { ...each, sendsProxyHeader: false }]));
      assert.equal(proxyDifference(one, plain).length, 1);
    });

    it('forward to exactly the available tasks on all nodes, with one target for each task', async () => {
      const one = fc.record({
        isDraining: fc.boolean(),
        isOnMesh: fc.boolean(),
        weight: fc.option(fc.integer({ min: 1, max: 99 }), { nil: undefined }),
      });
      await fc.assert(
        fc.property(fc.array(one, { maxLength: 8 }), (tasks) => {
          const endpoints = tasks.map(({ isDraining, isOnMesh, weight }, at) => ({
            ...(isOnMesh ? onMesh : far),
            ...(isOnMesh ? { addresses: { net4097: [`10.60.1.${at + 10}`] } } : {}),
            ...(weight === undefined ? {} : { weight }),
            taskId: `t${at}`,
            isDraining,
          }));
          const serving = endpoints.filter((each) => !each.isDraining);
          const found = proxiedPortsOfMesh(told({ endpoints }), here).get('tcp/8080')?.targets ?? [];
          assert.deepEqual(
            found.map(({ taskId, address, weight }) => [taskId, address, weight]),
            serving.map(({ taskId, addresses, host: onHost, weight }) => [
              taskId,
              Object.values(addresses)[0]?.[0] ?? onHost?.address,
              weight,
            ]),
          );
        }),
      );
    });
  });
});
