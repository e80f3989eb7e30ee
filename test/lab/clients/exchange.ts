/**
 * Exchanges lines over TCP and UDP between programs that the lab starts in a container's network or elsewhere. The functions in
 * this file run the file itself as that program (`node exchange.js serve|ask|records|hold …`). A server answers each line or
 * datagram with its name and the client's address, and so does a web server for each request.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { promises as dns } from 'node:dns';
import { once } from 'node:events';
import { createServer as createWebServer } from 'node:http';
import { connect, createServer, isIP, isIPv6 } from 'node:net';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { setImmediate } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import type { Lab, LabHost } from '../lab.ts';

/** A request to a target, which is an address or a name. The container's own resolver looks up names. */
export interface ExchangeRequest {
  readonly to: string;
  /** The IP version of the addresses to use when the target is a name. */
  readonly family?: 4 | 6;
  readonly protocol?: 'tcp' | 'udp' | 'http';
  readonly port?: number;
  /** The header `Host` of an HTTP request. */
  readonly hostName?: string;
  /** The client's own address, if the kernel should not choose it. */
  readonly from?: string;
  readonly patienceMs?: number;
  /** Requests are repeated, at most forty times, until this many servers have answered. The default is 1, and 0 sends nothing. */
  readonly servers?: number;
}

export interface ExchangeResult {
  /** The addresses of the name, sorted. */
  readonly addresses: readonly string[];
  /** The names of the servers that answered at each address, sorted. */
  readonly servers: Readonly<Record<string, readonly string[]>>;
  /** The client's addresses as servers saw them, sorted. */
  readonly clientAddresses: readonly string[];
  /** Short reasons for failures. */
  readonly errors: readonly string[];
}

export interface ExchangeServer {
  readonly name: string;
  readonly port: number;
  /** A web server names the client in `X-Forwarded-For`, if a proxy has set that header. Other servers listen on TCP and UDP. */
  readonly isWeb?: boolean;
}

export const exchangePort = 7000;
/** The error of a datagram that has reached a server, whose answer has then taken another way. */
export const strayAnswer = 'an answer from another port';
const patienceMs = 4_000;
const mostTimes = 40;
const program = fileURLToPath(import.meta.url);
/** The address of the engine's resolver in a container. */
const resolverAddress = '127.0.0.11';

/** Returns the lab.sh arguments for entering the network namespace of the service's container on `host`, or of a given `slot`. */
export async function enterTask(host: LabHost, service: string, slot?: number): Promise<string[]> {
  const name = slot === undefined ? [] : ['--filter', `name=^/?${service}\\.${slot}\\.`];
  const filter = ['--filter', `label=com.docker.swarm.service.name=${service}`, ...name];
  // As a program, this file starts several times as fast without the lab's code.
  const { waitFor } = await import('../lab.ts');
  const container = await waitFor(`a container of ${service} on ${host.name}`, 30_000, async () => {
    return (await host.engine('ps', '-q', ...filter)).stdout.split('\n')[0] || undefined;
  });
  return enterContainer(host, container);
}

/** Like enterTask, for a container given by id or name. */
export async function enterContainer(host: LabHost, container: string): Promise<string[]> {
  const { stdout: pid } = await host.engine('inspect', '--format', '{{.State.Pid}}', container);
  return ['exec', host.name, 'nsenter', '-t', pid.trim(), '-n'];
}

function start(lab: Lab, enter: readonly string[], ...words: string[]): ChildProcess {
  return spawn(lab.scriptPath, [...enter, process.execPath, program, ...words], {
    env: lab.environment,
    stdio: ['pipe', 'pipe', 'inherit'],
  });
}

async function firstLine(child: ChildProcess, what: string): Promise<string> {
  const lines = createInterface({ input: child.stdout! })[Symbol.asyncIterator]();
  const { value, done } = await lines.next();
  if (done) throw new Error(`${what} ended without a word`);
  return value as string;
}

/** Starts a server with this name, and resolves when it listens. The server exits with the lab or its host. */
export function serve(
  lab: Lab,
  enter: readonly string[],
  name: string,
  port = exchangePort,
): Promise<ChildProcess> {
  return serveAll(lab, enter, [{ name, port }]);
}

/** Like `serve`, for several servers in one process. The process also exits when its input is closed. */
export async function serveAll(
  lab: Lab,
  enter: readonly string[],
  servers: readonly ExchangeServer[],
): Promise<ChildProcess> {
  const child = start(lab, enter, 'serve', JSON.stringify(servers));
  await firstLine(child, `the server ${servers[0]?.name}`);
  child.stdout?.resume();
  return child;
}

/**
 * Sends all requests from one network namespace, in parallel. Requests that need answers from several servers run in sequence,
 * because parallel clients could each get the same server every time.
 */
export async function ask(
  lab: Lab,
  enter: readonly string[],
  asked: readonly ExchangeRequest[],
): Promise<ExchangeResult[]> {
  const child = start(lab, enter, 'ask');
  child.stdin?.end(JSON.stringify(asked));
  return JSON.parse(await firstLine(child, 'the asker')) as ExchangeResult[];
}

/** Looks up SRV records of a name, or the names of an address (PTR), with the container's own resolver. */
export async function records(
  lab: Lab,
  enter: readonly string[],
  type: 'SRV' | 'PTR',
  name: string,
): Promise<unknown[]> {
  const child = start(lab, enter, 'records', type, name);
  return JSON.parse(await firstLine(child, `the question for ${type} ${name}`)) as unknown[];
}

/** A connection that stays open. */
export interface OpenConnection {
  /** Sends a line and returns the server's name. Rejects when the connection is cut or no answer comes in time. */
  sendLine(): Promise<string>;
  end(): void;
}

export async function hold(
  lab: Lab,
  enter: readonly string[],
  address: string,
  port = exchangePort,
): Promise<OpenConnection> {
  const child = start(lab, enter, 'hold', address, String(port));
  const lines = createInterface({ input: child.stdout! })[Symbol.asyncIterator]();
  const sendLine = async () => {
    child.stdin?.write('\n');
    const { value, done } = await lines.next();
    if (done || value === 'cut') throw new Error(`the connection to ${address} is cut`);
    return (value as string).split(' ')[0]!;
  };
  await sendLine();
  return { sendLine, end: () => child.stdin?.end() };
}

// ---------------------------------------------------------------- when this file runs as a program

async function serveWeb({ name, port }: ExchangeServer): Promise<void> {
  const server = createWebServer(({ headers, socket }, response) =>
    response.end(`${name} ${headers['x-forwarded-for'] ?? socket.remoteAddress}`),
  );
  await once(server.listen({ port, host: '::' }), 'listening');
}

async function serveLines({ name, port }: ExchangeServer): Promise<void> {
  const server = createServer((socket) => {
    socket.on('error', () => socket.destroy());
    createInterface({ input: socket })
      .on('line', () => socket.write(`${name} ${socket.remoteAddress}\n`))
      .on('error', () => {});
  });
  const datagrams = [createSocket('udp4'), createSocket({ type: 'udp6', ipv6Only: true })];
  for (const socket of datagrams) {
    socket.on('message', (_, { address, port: to }) => socket.send(`${name} ${address}\n`, to, address));
  }
  const all = [server.listen({ port, host: '::' }), ...datagrams.map((socket) => socket.bind(port))];
  await Promise.all(all.map((one) => once(one, 'listening')));
}

type Attempt = ExchangeRequest & { readonly port: number; readonly patienceMs: number };

function overTcp({ to, port, from, patienceMs, protocol, hostName = 'any' }: Attempt): Promise<string> {
  return new Promise((resolve, reject) => {
    const socket = connect({ host: to, port, ...(from && { localAddress: from }) });
    socket.setTimeout(patienceMs, () => socket.destroy(new Error('silence')));
    socket.on('error', reject);
    socket.once('connect', () => {
      if (protocol === 'http') {
        socket.write(`GET / HTTP/1.0\r\nHost: ${hostName}\r\n\r\n`);
        text(socket).then(bodyOf).then(resolve, reject);
        return;
      }
      socket.write('hello\n');
      createInterface({ input: socket })
        .on('error', reject)
        .once('line', (line) => {
          socket.destroy();
          resolve(line);
        })
        .once('close', () => reject(new Error('closed')));
    });
  });
}

function bodyOf(response: string): string {
  const status = response.split(' ')[1];
  if (status !== '200') throw new Error(status ? `status ${status}` : 'closed');
  return response.split('\r\n\r\n')[1] ?? '';
}

/** Resends the datagram until an answer arrives, as UDP clients do. */
function overUdp({ to: address, port, from: own, patienceMs }: Attempt): Promise<string> {
  return new Promise((resolve, reject) => {
    const socket = createSocket(isIPv6(address) ? 'udp6' : 'udp4');
    if (own) socket.bind(0, own);
    const send = () => socket.send('hello\n', port, address);
    const again = setInterval(send, patienceMs / 4);
    const finish = (end: () => void) => {
      clearInterval(again);
      clearTimeout(late);
      socket.close();
      end();
    };
    const late = setTimeout(() => finish(() => reject(new Error('silence'))), patienceMs);
    socket.once('error', (error) => finish(() => reject(error)));
    socket.once('message', (data, from) => {
      // Rejects an answer from another port, because real clients connect their sockets and would never receive it.
      if (from.port !== port) finish(() => reject(new Error(strayAnswer)));
      else finish(() => resolve(data.toString().trim()));
    });
    send();
  });
}

function containersResolver(timeout = patienceMs): dns.Resolver {
  const resolver = new dns.Resolver({ timeout, tries: 2 });
  resolver.setServers([resolverAddress]);
  return resolver;
}

async function addressesOf({ to, family = 4, patienceMs }: ExchangeRequest): Promise<string[]> {
  if (isIP(to) !== 0) return [to];
  const resolver = containersResolver(patienceMs);
  const found = await (family === 4 ? resolver.resolve4(to) : resolver.resolve6(to));
  return found.sort();
}

function plain(address: string): string {
  return address.replace(/^::ffff:/, '');
}

async function resultOf(asked: ExchangeRequest): Promise<ExchangeResult> {
  const { protocol = 'tcp', port = exchangePort, servers: wanted = 1 } = asked;
  const over = protocol === 'udp' ? overUdp : overTcp;
  const errors = new Set<string>();
  const fail = (error: NodeJS.ErrnoException) => void errors.add(error.code ?? error.message);
  const addresses = await addressesOf(asked).catch((error) => {
    fail(error);
    return [];
  });
  const servers: Record<string, string[]> = {};
  const clientAddresses = new Set<string>();
  const each = addresses.map(async (address) => {
    const names = new Set<string>();
    for (let times = 0; times < mostTimes && names.size < wanted; times += 1) {
      try {
        const line = await over({ patienceMs, ...asked, to: address, port });
        const [name = '', seen = ''] = line.split(' ');
        names.add(name);
        clientAddresses.add(plain(seen));
      } catch (error) {
        fail(error as Error);
        break;
      }
    }
    servers[address] = [...names].sort();
  });
  await Promise.all(each);
  return { addresses, servers, clientAddresses: [...clientAddresses].sort(), errors: [...errors] };
}

async function resultsOf(asked: readonly ExchangeRequest[]): Promise<ExchangeResult[]> {
  const started: (Promise<ExchangeResult> | undefined)[] = [];
  for (const one of asked) {
    started.push((one.servers ?? 1) > 1 ? undefined : resultOf(one));
    // Otherwise the first of many requests could run out of patience before this program reads their answers.
    await setImmediate();
  }
  const answers = await Promise.all(started);
  const all: ExchangeResult[] = [];
  for (const [at, one] of asked.entries()) all.push(answers[at] ?? (await resultOf(one)));
  return all;
}

async function readAll(): Promise<string> {
  const chunks: Buffer[] = [];
  for await (const chunk of process.stdin) chunks.push(chunk as Buffer);
  return Buffer.concat(chunks).toString();
}

async function holdLines(address: string, port: number): Promise<void> {
  const socket = connect({ host: address, port });
  let patience: NodeJS.Timeout | undefined;
  const cut = () => {
    clearTimeout(patience);
    process.stdout.write('cut\n');
    process.exitCode = 1;
    process.stdin.destroy();
    socket.destroy();
  };
  socket.on('error', cut);
  createInterface({ input: socket })
    .on('error', cut)
    .on('line', (line) => {
      clearTimeout(patience);
      process.stdout.write(`${line}\n`);
    });
  for await (const _ of createInterface({ input: process.stdin })) {
    patience = setTimeout(cut, patienceMs * 4);
    socket.write('hello\n');
  }
  socket.destroy();
}

if (process.argv[1] === program) {
  const [mode, first = '', second = ''] = process.argv.slice(2);
  if (mode === 'serve') {
    const servers = JSON.parse(first) as ExchangeServer[];
    await Promise.all(servers.map((server) => (server.isWeb ? serveWeb : serveLines)(server)));
    process.stdout.write('listening\n');
    await readAll();
    process.exit();
  }
  if (mode === 'hold') await holdLines(first, Number(second));
  if (mode === 'records') {
    const resolver = containersResolver();
    const found = first === 'SRV' ? await resolver.resolveSrv(second) : await resolver.reverse(second);
    process.stdout.write(`${JSON.stringify(found)}\n`);
  }
  if (mode === 'ask') {
    const asked = JSON.parse(await readAll()) as ExchangeRequest[];
    process.stdout.write(`${JSON.stringify(await resultsOf(asked))}\n`);
  }
}
