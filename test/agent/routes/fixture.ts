/** Test fixtures: a node that serves routes with the real HAProxy on loopback, its tasks, and clients. */
import { execFileSync } from 'node:child_process';
import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { type AddressInfo, createServer } from 'node:net';
import { machine, tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { WebSocketServer } from 'ws';
import { emptyDataPlane } from '../../../agent/network/desired-state.ts';
import { parseServers } from '../../../agent/routes/haproxy-commands.ts';
import { HaproxyProcess } from '../../../agent/routes/haproxy-process.ts';
import type { HaproxyOptions } from '../../../agent/routes/host-checks.ts';
import { RouteServer } from '../../../agent/routes/route-server.ts';
import { realClock, realRandom } from '../../../cli/runtime.ts';
import type { OverlayService } from '../../../proto/generated/shoal/v1/OverlayService.ts';
import type { RoutesReport } from '../../../proto/generated/shoal/v1/RoutesReport.ts';
import type { RoutesUpdate } from '../../../proto/generated/shoal/v1/RoutesUpdate.ts';
import { healthPath } from '../../../proto/routes/settings.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { repositoryRoot } from '../../lab/lab.ts';
import { endpoint, stateOf } from './states.ts';

/** The HAProxy program to test. Set SHOAL_HAPROXY to test another version. */
export const haproxyProgram = process.env.SHOAL_HAPROXY ?? '/usr/sbin/haproxy';
export const cannotRunHaproxy = process.getuid?.() !== 0 || !existsSync(haproxyProgram);

const newerRoot = join(repositoryRoot, 'deploy/engine/haproxy');

/** Declares the suite for the machine's HAProxy and for that of Debian testing. `node` returns a started node, which ends after the suite. */
export function describeWithEachHaproxy(
  title: string,
  suite: (node: () => RoutingNode, isNewer: boolean) => void,
): void {
  for (const isNewer of [false, true]) {
    describe(`${title} (${isNewer ? 'Debian testing' : 'this machine'})`, () => {
      let node: RoutingNode;
      before(async function () {
        if (cannotRunHaproxy || (isNewer && !existsSync(join(newerRoot, 'complete')))) return this.skip();
        node = new RoutingNode();
        if (isNewer) node.programs = [newerLauncher(node.dataDir)];
        await node.start();
      });
      after(() => node?.end());
      suite(() => node, isNewer);
    });
  }
}

/** Runs the HAProxy that is unpacked in `root` with the libraries of Debian testing. HAProxy reloads by running its argv[0] again. */
export function newerLauncher(folder: string, root = newerRoot): string {
  const [path, libraries] = [join(folder, 'haproxy'), join(newerRoot, 'usr/lib', `${machine()}-linux-gnu`)];
  const loader = `${libraries}/ld-linux-*.so.? --argv0 "$0" --library-path ${libraries}`;
  writeFileSync(path, `#!/bin/sh\nexec ${loader} ${root}/usr/sbin/haproxy "$@"\n`, { mode: 0o755 });
  return path;
}

export async function until(
  condition: () => unknown,
  describe = () => String(condition),
  boundMs = 15_000,
): Promise<void> {
  const endMs = performance.now() + boundMs;
  while (!(await condition())) {
    if (performance.now() > endMs) throw new Error(`timed out: ${describe()}`);
    await sleep(10);
  }
}

export function newNodeKey(): string {
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  return privateKey.export({ type: 'pkcs8', format: 'pem' }).toString();
}

/** A self-signed certificate and its key. */
export function pemFor(commonName: string, key = ['ec', '-pkeyopt', 'ec_paramgen_curve:P-256']): string {
  const options = ['-nodes', '-keyout', '-', '-subj', `/CN=${commonName}`];
  return execFileSync('openssl', ['req', '-x509', '-newkey', ...key, ...options], {
    stdio: 'pipe',
  }).toString();
}

/** Both are hashes of "secret". */
export const users = [
  'ann:$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a',
  'bob:$6$saltsalt$TVLlQcbpFVof5W3Yz4DTP6gRstiNuHwwTt6GLc1E5n0U0aDehy0S5knV8wiOQSpT0Y77vwPZN.Pq.H91p5hVO1',
];
export const login = (credentials: string) => ({ authorization: `Basic ${btoa(credentials)}` });

/** Returns a free port below the kernel's ephemeral range, so that no client takes it in the meantime. */
async function freePort(): Promise<number> {
  for (;;) {
    const port = 20_000 + Math.floor(Math.random() * 10_000);
    const server = createServer().listen(port, '127.0.0.1');
    if (await once(server, 'listening').catch(() => undefined)) {
      await once(server.close(), 'close');
      return port;
    }
  }
}

export interface Sent {
  readonly path?: string;
  readonly method?: string;
  readonly headers?: http.OutgoingHttpHeaders;
  readonly body?: string | Buffer;
  readonly isSecure?: boolean;
  readonly agent?: http.Agent;
  readonly address?: string;
}

/** A task that responds with its name and what it has received. `/hold` and the event stream `/events` stay open, `/refuse` gets 413 at once, and `/reset` gets no response. */
export class Task {
  readonly server = http.createServer({ maxHeaderSize: 100_000 }, (request, response) =>
    this.#answer(request, response),
  );
  readonly held: http.ServerResponse[] = [];
  requests = 0;
  connections = 0;
  port = 0;
  address = '';
  readonly name: string;

  constructor(name: string) {
    this.name = name;
    this.server.on('connection', () => this.connections++);
    new WebSocketServer({ server: this.server }).on('connection', (socket) => {
      socket.on('message', (data) => socket.send(data)).on('error', () => {});
    });
  }

  /** Returns the task's endpoint for these routes. */
  at(routes: string, more: Parameters<typeof endpoint>[1] = {}) {
    const route_ports = Object.fromEntries(routes.split(',').map((route) => [route, this.port]));
    return endpoint(this.address, { route_ports, ...more });
  }

  kill(): void {
    this.server.close();
    this.server.closeAllConnections();
  }

  #answer(request: http.IncomingMessage, response: http.ServerResponse): void {
    const { url, headers } = request;
    if (url !== healthPath) this.requests++;
    if (url === '/refuse') return void response.writeHead(413).end('too large');
    let bytes = 0;
    request.on('data', (chunk: Buffer) => (bytes += chunk.length));
    request.on('end', () => {
      if (url === '/hold') this.held.push(response);
      else if (url === '/events')
        response.writeHead(200, { 'content-type': 'Text/Event-Stream; charset=utf-8' }).write(':\n\n');
      else if (url === '/reset') request.socket.destroy();
      else response.end(JSON.stringify({ task: this.name, url, headers, bytes }));
    });
  }
}

export class RoutingNode {
  readonly dataDir = mkdtempSync(join(tmpdir(), 'shoal-routes-'));
  readonly runDir = mkdtempSync('/dev/shm/shoal-routes-');
  readonly haproxy = new HaproxyProcess(join(this.runDir, 'routes'), realClock);
  readonly #tasks: Task[] = [];
  programs = [haproxyProgram];
  /** The addresses to listen on. The last address does not exist on any host. */
  addresses = ['127.0.0.1', '::1', '2001:db8::1'];
  nodeBytes: number | undefined;
  writeRequests: HaproxyOptions['writeRequests'];
  key = newNodeKey();
  httpPort = 0;
  httpsPort = 0;
  server!: RouteServer;
  report: RoutesReport = {};
  desired = emptyDataPlane;
  /** How far the server's clock is ahead. */
  skippedMs = 0;
  #revision = 0;

  /** Simulates a start of shoald before any manager is connected. */
  async start(): Promise<void> {
    this.httpPort ||= await freePort();
    while (this.httpsPort === 0 || this.httpsPort === this.httpPort) this.httpsPort = await freePort();
    const { dataDir, runDir, programs, addresses, httpPort, httpsPort, nodeBytes, writeRequests } = this;
    const clock = { ...realClock, monotonicMs: () => realClock.monotonicMs() + this.skippedMs };
    this.server = new RouteServer({
      ...{ dataDir, runDir, clock, random: realRandom, log: silentLog },
      haproxy: { programs, addresses, httpPort, httpsPort, nodeBytes, writeRequests },
      nodeKey: () => this.key,
    });
    await this.server.restore(this.desired);
    this.server.connect((report) => (this.report = report));
  }

  async end(): Promise<void> {
    await this.server.leave();
    for (const task of this.#tasks) task.kill();
    for (const folder of [this.dataDir, this.runDir]) rmSync(folder, { recursive: true });
  }

  async task(name: string, address = '127.0.0.1'): Promise<Task> {
    const task = new Task(name);
    this.#tasks.push(task);
    await once(task.server.listen(0, address), 'listening');
    task.address = address;
    task.port = (task.server.address() as AddressInfo).port;
    return task;
  }

  /** Like `follow`, and also waits until the tasks at these ports get requests. */
  async followUntilUsed(ports: readonly number[], ...services: OverlayService[]): Promise<void> {
    await this.follow(...services);
    await until(async () => {
      const servers = [...parseServers(await this.haproxy.ask('show servers state'))];
      return ports.every((port) =>
        servers.some(([id, { isEnabled }]) => isEnabled && id.endsWith(`:${port}`)),
      );
    });
  }

  /** Applies a state with `services`, and resolves when the data plane would confirm that state. */
  async follow(...services: OverlayService[]): Promise<void> {
    this.desired = stateOf(services);
    this.server.follow(this.desired);
    await this.server.drained();
  }

  send(update: RoutesUpdate = {}): string {
    const revision = String(++this.#revision);
    this.server.receive({ serves: true, revision, ...update });
    return revision;
  }

  /** Sends the update, and resolves when the node has confirmed it. */
  async apply(update: RoutesUpdate = {}): Promise<void> {
    const revision = this.send(update);
    await until(
      () => this.report.revision === revision,
      () => JSON.stringify(this.report),
    );
  }

  async workerPid(): Promise<number | undefined> {
    return (await this.haproxy.worker())?.pid;
  }

  masterPid(): number {
    return Number(readFileSync(join(this.runDir, 'routes/haproxy.pid'), 'utf8'));
  }

  async open(host: string, { isSecure, body, address = '127.0.0.1', headers, ...rest }: Sent = {}) {
    const request = (isSecure ? https : http).request({
      ...{
        host: address,
        port: isSecure ? this.httpsPort : this.httpPort,
        agent: false,
        maxHeaderSize: 100_000,
      },
      ...{ headers: { host, ...headers }, servername: host, rejectUnauthorized: false, ...rest },
    });
    const [response] = await once(request.end(body), 'response');
    return response as http.IncomingMessage;
  }

  async request(host: string, sent: Sent = {}) {
    const response = await this.open(host, sent);
    const certificate = (response.socket as import('node:tls').TLSSocket).getPeerCertificate?.().subject?.CN;
    const body = await text(response);
    const seen: { task?: string; url?: string; headers?: http.IncomingHttpHeaders; bytes?: number } =
      body.startsWith('{') ? JSON.parse(body) : {};
    return { ...seen, status: response.statusCode, location: response.headers.location, body, certificate };
  }
}
