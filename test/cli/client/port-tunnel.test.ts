/** Tests `shoal service forward` with the real client, API and forwarding program. This machine's loopback stands in for the task's network. */
import assert from 'node:assert/strict';
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Duplex, PassThrough } from 'node:stream';
import { buffer, text } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { forwardToPort } from '../../../agent/engine/docker/docker-forwards.ts';
import { ApiClient } from '../../../cli/client/api-client.ts';
import { PortTunnel } from '../../../cli/client/port-tunnel.ts';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import type { ExecOrder } from '../../../proto/generated/shoal/v1/ExecOrder.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { engineIdLabel } from '../../../proto/objects/node-labels.ts';
import type { Labels, Task } from '../../../proto/objects/objects.ts';
import { waitForDrain } from '../../../proto/rpc/backpressure.ts';
import { waitFor } from '../../agent/wait.ts';
import { serviceSpec, succeeds, TwoStacks } from '../../manager/api/access/two-stacks.ts';
import { type TestApi, testTask } from '../../manager/api/host.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';

const patienceMs = 30_000;
const programAt = (path: string) => fileURLToPath(new URL(`../../../${path}`, import.meta.url));

/** An agent's exec session, which starts the forwarding program without entering a namespace. */
class PlayedSession {
  taskId = '';
  program: ChildProcess | undefined;
  readonly reports = new PassThrough({ objectMode: true });

  async send({ forward, start, input, input_end }: ExecOrder): Promise<void> {
    if (forward) {
      this.taskId = forward.task_id!;
      const words = [programAt('agent/engine/docker/forward-program.js'), String(forward.port)];
      this.program = spawn(process.execPath, words, { stdio: ['ignore', 'inherit', 'inherit', 'pipe'] });
      this.reports.write({ report: 'made', made: {} });
    }
    const stream = this.program!.stdio[3] as Duplex;
    if (start) void this.#report(stream.on('error', () => {}));
    if (input_end) stream.end();
    if (input && stream.writable && !stream.write(input)) await waitForDrain(stream);
  }

  async #report(stream: Duplex): Promise<void> {
    this.reports.write({ report: 'started' });
    stream.on('data', (output) => this.reports.write({ report: 'output', output }));
    await new Promise((resolve) => stream.once('close', resolve));
    this.reports.end({ report: 'over', over: {} });
  }

  end(): void {
    this.program?.stdio[3]?.destroy();
  }
}

describe('service forward', function () {
  this.timeout(120_000);
  let cluster: TwoStacks;
  let home: string;
  let sessions: PlayedSession[];
  let cleanUps: (() => unknown)[];

  function setEngineLabels(Labels: Labels): void {
    const { ID, Description } = cluster.host.store.list('node')[0]!;
    const fields = { Description: { ...Description, Engine: { ...Description.Engine, Labels } } };
    cluster.host.apply([{ op: 'merge', kind: 'node', id: ID, fields }]);
  }

  beforeEach(async () => {
    cluster = await TwoStacks.start();
    home = mkdtempSync(join(tmpdir(), 'shoal-forward-'));
    [sessions, cleanUps] = [[], []];
    setEngineLabels({ [engineIdLabel]: 'engine' });
    const { dispatched, commands } = cluster.host;
    dispatched.push = ({ nodeId, execId }: { nodeId: NodeId; execId: string }) => {
      const session = new PlayedSession();
      session.reports.write({ report: 'hello', hello: execId });
      void commands.serveAgent(nodeId, session.reports, session);
      return sessions.push(session);
    };
  });

  afterEach(async () => {
    for (const cleanUp of cleanUps) cleanUp();
    for (const { program } of sessions) program?.kill('SIGKILL');
    await cluster.close();
    rmSync(home, { recursive: true });
  });

  const portOf = (server: Server) => (server.address() as AddressInfo).port;
  const echo = (socket: Socket) => void socket.pipe(socket);

  async function startServer(serve: (socket: Socket) => unknown): Promise<Server> {
    const server = createServer({ allowHalfOpen: true }, (socket) => serve(socket.on('error', () => {})));
    cleanUps.push(() => server.close());
    await once(server.listen(0, '127.0.0.1'), 'listening');
    return server;
  }

  function run(ports: string, service = 'shop_web', api: TestApi = cluster.local) {
    const env = { HOME: home, DOCKER_CONFIG: home, SHOAL_HOST: `unix://${api.socketPath}` };
    const child = spawn(process.execPath, [programAt('cli/shoal.js'), 'service', 'forward', service, ports], {
      env,
    });
    cleanUps.push(() => child.kill());
    const command = { output: '', closed: once(child, 'close') };
    for (const stream of [child.stdout, child.stderr]) {
      stream.on('data', (chunk) => {
        command.output += chunk;
      });
    }
    return command;
  }

  async function refusal(...words: Parameters<typeof run>): Promise<string> {
    const command = run(...words);
    assert.notEqual((await command.closed)[0], 0);
    return command.output;
  }

  async function forwardTo(server: Server, api?: TestApi) {
    const command = run(`0:${portOf(server)}`, 'shop_web', api);
    const says = (pattern: RegExp) => waitFor(() => pattern.test(command.output), patienceMs, `${pattern}`);
    await says(/Forwarding 127.0.0.1:\d+ to port \d+ of shop_web.1/);
    const port = Number(/:(\d+)/.exec(command.output)![1]);
    const open = (host = '127.0.0.1') => {
      const socket = connect({ host, port, allowHalfOpen: true }).on('error', () => {});
      cleanUps.push(() => socket.destroy());
      return socket;
    };
    return { says, open, port };
  }

  const tasks = () => cluster.host.store.find('task', 'service', cluster.service('shop_web').ID);

  function replaceTask(): Task {
    const next = testTask(cluster.host, cluster.service('shop_web').ID);
    const fields = { DesiredState: 'shutdown' } as const;
    cluster.host.apply([
      ...tasks().map(({ ID }) => ({ op: 'merge', kind: 'task', id: ID, fields }) as const),
      { op: 'create', kind: 'task', object: next },
    ]);
    return next;
  }

  it('carries large transfers in both directions on ten connections, over one audited session', async () => {
    const server = await startServer(echo);
    const { open } = await forwardTo(server, await cluster.user({ Stacks: ['shop'] }));
    const sent = Array.from({ length: 10 }, () => randomBytes(2_000_000));
    const received = await Promise.all(sent.map((bytes) => buffer(open().end(bytes))));
    assert.ok(received.every((bytes, at) => bytes.equals(sent[at]!)));
    assert.equal(sessions.length, 1);
    const Difference = [`forwarded port: ${portOf(server)}`];
    assert.deepEqual(
      cluster.written.filter(({ User }) => User === 'ci').map(({ Result, Changes }) => [Result, Changes]),
      [['done', [{ Action: 'create', Kind: 'exec', Name: 'shop_web.1', Difference }]]],
    );
  });

  it('closes a connection of another local user, which never reaches the task', async function () {
    if (process.getuid?.() !== 0) return this.skip();
    let connections = 0;
    const server = await startServer((socket) => socket.end(`HTTP/1.0 200 OK\r\n\r\n${++connections}`));
    const { says, port } = await forwardTo(server);
    const curl = (uid: number) =>
      promisify(execFile)('curl', ['-s', '--noproxy', '*', `http://127.0.0.1:${port}/`], { uid, cwd: '/' });
    await assert.rejects(curl(65534));
    await says(/only you and root/);
    assert.equal((await curl(0)).stdout, '1');
  });

  it('serves its own user’s client that half-closes at once', async () => {
    const { open } = await forwardTo(await startServer(echo));
    for (let turn = 0; turn < 10; turn++) assert.equal(await text(open().end('hello')), 'hello');
  });

  it('serves its own user’s client that has an IPv6 socket, as Java’s clients do', async function () {
    if (!existsSync('/proc/net/tcp6')) return this.skip();
    const { open } = await forwardTo(await startServer(echo));
    const socket = open('::ffff:127.0.0.1');
    socket.write('hello');
    assert.equal(String(await once(socket, 'data')), 'hello');
  });

  it('passes on a half-close of the server, and resets of either side', async () => {
    const server = await startServer(() => {});
    const { open } = await forwardTo(server);
    const pair = async () => {
      const near = open();
      const [far] = (await once(server, 'connection')) as [Socket];
      far.write('hello');
      await once(near, 'data');
      return [near, far] as const;
    };
    const [near, far] = await pair();
    far.end();
    await once(near, 'end');
    near.end('afterwards');
    assert.equal(await text(far), 'afterwards');
    for (const [resetting, other] of [await pair(), (await pair()).toReversed()]) {
      resetting!.resetAndDestroy();
      await assert.rejects(text(other!), { code: 'ECONNRESET' });
    }
  });

  it('makes a sender wait for a reader that has stopped, while other connections continue', async () => {
    const server = await startServer(() => {});
    const { open } = await forwardTo(server);
    const stopped = open();
    const [sender] = (await once(server, 'connection')) as [Socket];
    const megabyte = Buffer.alloc(2 ** 20);
    let sentMb = 0;
    const sending = (async () => {
      for (; sentMb < 40; sentMb += 1) await new Promise((resolve) => sender.write(megabyte, resolve));
      sender.end();
    })();
    server.on('connection', echo);
    assert.equal((await buffer(open().end(Buffer.alloc(32 * 2 ** 20)))).length, 32 * 2 ** 20);
    assert.ok(sentMb < 32, `${sentMb} MB left the sender`);
    assert.equal((await buffer(stopped)).length, 40 * 2 ** 20);
    await sending;
  });

  it('finds the next task, lets connections to an ended task finish, and resets those to a lost node', async () => {
    const { open, says } = await forwardTo(await startServer(echo));
    const established = async () => {
      const socket = open();
      socket.write('hello');
      await once(socket, 'data');
      return socket;
    };
    const old = await established();
    replaceTask();
    sessions[0]!.program!.kill();
    assert.equal(await text(old.end('last words')), 'last words');
    await waitFor(() => sessions[0]!.program!.exitCode === 0, patienceMs, 'the end of the program');
    const [lost] = await Promise.all([established(), established(), established()]);
    await says(/New connections go to shop_web.1/);
    assert.equal(sessions.length, 2);

    const next = replaceTask();
    sessions[1]!.reports.destroy();
    await assert.rejects(text(lost), { code: 'ECONNRESET' });
    await says(/the connection to task shop_web.1 was lost/);
    await established();
    assert.equal(sessions[2]!.taskId, next.ID);
  });

  it('ends a tunnel from which nothing arrives for 15 s', async () => {
    const clock = new VirtualClock();
    const client = new ApiClient({ kind: 'unix', path: cluster.local.socketPath });
    const target = { taskId: tasks()[0]!.ID, taskName: 'web', port: portOf(await startServer(echo)) };
    const tunnel = await PortTunnel.open(client, clock, target);
    const stream = await tunnel.connect();
    for (let round = 0; round < 3; round += 1) {
      await clock.run(12_000);
      stream.write('hello');
      await once(stream, 'data');
    }
    sessions[0]!.program!.kill('SIGSTOP');
    const failure = assert.rejects(text(stream), /the connection to task web was lost/);
    // An answer that was already on its way may extend the wait once.
    await clock.run(2 * 18_000);
    await failure;
  });

  it('a node refuses a process of another container, and says when nsenter is missing or fails', async () => {
    const engineWith = (Pid: number) =>
      ({ get: async () => ({ State: { Pid } }) }) as unknown as EngineClient;
    await assert.rejects(forwardToPort(engineWith(0), 'c0ffee', 80), /container has ended/);
    const engine = engineWith(process.pid);
    await assert.rejects(forwardToPort(engine, 'f'.repeat(64), 80), /is not in the container's cgroup/);
    const { PATH } = process.env;
    cleanUps.push(() => Object.assign(process.env, { PATH }));
    process.env.PATH = home;
    // The name of every cgroup contains the empty id.
    await assert.rejects(forwardToPort(engine, '', 80), /nsenter is in the package util-linux/);
    writeFileSync(join(home, 'nsenter'), '#!/bin/sh\necho not permitted >&2\n', { mode: 0o755 });
    await assert.rejects(forwardToPort(engine, '', 80), /can't forward the port: not permitted$/);
  });

  it('needs the rights of a command in the task, and ends when the user loses them', async () => {
    const { local, host, written } = cluster;
    const onHost = serviceSpec('shop_host', 'shop', {}, { Networks: [{ Target: 'host' }] });
    const { ID } = (await succeeds(local.post('/services/create', onHost))).json;
    host.apply([{ op: 'create', kind: 'task', object: testTask(host, ID) }]);
    const user = await cluster.user({ Stacks: ['shop'] });
    const viewer = await cluster.user({ Name: 'viewer', Role: 'view' });
    assert.match(await refusal('0:80', 'shop_web', viewer), /needs the role deploy/);
    assert.match(await refusal('0:80', 'shop_host', user), /uses the host's network; user ci has no grant/);
    assert.equal((await user.post('/tasks/bank_web.1/exec', { ForwardPort: 80 })).status, 403);
    assert.deepEqual([sessions.length, written.filter(({ Result }) => Result === 'refused').length], [0, 3]);

    const { open, says } = await forwardTo(await startServer(echo), user);
    const socket = open();
    socket.write('hello');
    await once(socket, 'data');
    const failure = assert.rejects(text(socket), { code: 'ECONNRESET' });
    await cluster.user({ Role: 'view' });
    await failure;
    await assert.rejects(text(open()), { code: 'ECONNRESET' });
    await says(/user ci has the role view/);
  });

  it('refuses bad ports, a taken port, a service without a task, and nodes that can’t forward', async () => {
    for (const ports of ['0', '70000:80', '0.0.0.0:80:80'])
      assert.match(await refusal(ports), /is not a TCP port/);
    for (const body of [{ ForwardPort: '80' }, { ForwardPort: 0 }, { ForwardPort: 80, Cmd: ['sh'] }])
      assert.equal((await cluster.local.post('/tasks/shop_web.1/exec', body)).status, 400);
    const taken = portOf(await startServer(echo));
    assert.match(await refusal(`${taken}:80`), /another program uses.*"shoal service forward shop_web 0:80"/);
    setEngineLabels({});
    assert.match(await refusal('0:80'), /on node m1: it is a stock Docker Engine/);
    cluster.host.apply([{ op: 'remove', kind: 'task', id: tasks()[0]!.ID }]);
    assert.match(await refusal('0:80'), /service shop_web has no running task/);
    assert.equal(sessions.length, 0);
  });
});
