/**
 * Generates HTTPS requests and websockets to one host name at several addresses. It uses Node's clients, which verify each
 * certificate and never retry. Every second request is a POST. Most requests use keep-alive connections, and the others a new
 * connection each. The file is also the program, which runs on a lab's switch and answers each line of its standard input with a
 * line of JSON.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { Agent, request } from 'node:https';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { createSecureContext, type TLSSocket } from 'node:tls';
import { fileURLToPath } from 'node:url';
import { WebSocket } from 'ws';
import type { Lab } from '../lab.ts';

export interface HttpsTarget {
  readonly host: string;
  readonly addresses: readonly string[];
  readonly rootFiles: readonly string[];
  /** Sends few requests, and waits longer for an answer than a route waits for a task. */
  readonly isGentle?: true;
}

export interface AddressCounts {
  kept: number;
  new: number;
  posts: number;
  /** The serial numbers of the certificates, in the order in which new connections got them. */
  readonly certificates: string[];
}

/** The request results since the load began. */
export interface HttpsReport {
  /** The successful requests, by address. */
  readonly succeeded: Record<string, AddressCounts>;
  readonly failures: string[];
  /** For each websocket: the task that it is connected to, and whether it echoed the latest message. */
  readonly websockets: readonly { address: string; task: string; isOpen: boolean }[];
}

export interface HttpsLoad {
  /** Opens one more websocket at each address. */
  openWebsockets(path: string): Promise<unknown>;
  report(): Promise<HttpsReport>;
  /** Waits for the requests in progress, and stops the load. */
  finish(): Promise<HttpsReport>;
}

/** The number of clients per address that use keep-alive connections or new connections. The clients pause to leave CPU time for the cluster. */
const busyClients = { kept: { count: 10, pauseMs: 10 }, new: { count: 1, pauseMs: 50 } } as const;
const gentleClients = { kept: { count: 1, pauseMs: 50 }, new: { count: 1, pauseMs: 200 } } as const;
const timeoutMs = 20_000;
const posted = Buffer.alloc(200, 'x');

/** Starts a Node program on the switch. Returns a function that sends the program a line, and resolves with its line of JSON. */
export function startOnSwitch<Report>(lab: Lab, ...program: string[]): (line: string) => Promise<Report> {
  const child = spawn(lab.scriptPath, ['exec', 'sw', process.execPath, ...program], {
    env: lab.environment,
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  return async (line) => {
    child.stdin.write(`${line}\n`);
    const { value, done } = await lines.next();
    if (done) throw new Error('the load has ended');
    return JSON.parse(value) as Report;
  };
}

export function startHttpsLoad(lab: Lab, target: HttpsTarget): HttpsLoad {
  const ask = startOnSwitch<HttpsReport>(lab, fileURLToPath(import.meta.url), JSON.stringify(target));
  return { openWebsockets: ask, report: () => ask('report'), finish: () => ask('finish') };
}

/** Sends a message, and returns the task that echoes it. */
async function echo(socket: WebSocket): Promise<string> {
  if (socket.readyState !== WebSocket.OPEN) throw new Error('closed');
  const closed = new AbortController();
  const abort = () => closed.abort();
  socket.once('close', abort).send('hello');
  const signal = AbortSignal.any([closed.signal, AbortSignal.timeout(timeoutMs)]);
  const [message] = await once(socket, 'message', { signal });
  socket.off('close', abort);
  return String(message).replace(/ hello$/, '');
}

function send(agent: Agent, address: string, host: string, counts: AddressCounts, isPost: boolean) {
  return new Promise<void>((resolve, reject) => {
    const read = (response: IncomingMessage) => {
      if (!sent.reusedSocket) {
        const serial = (response.socket as TLSSocket).getPeerX509Certificate()?.serialNumber ?? '';
        if (!counts.certificates.includes(serial)) counts.certificates.push(serial);
      }
      let body = '';
      response.setEncoding('latin1').on('error', reject);
      response.on('data', (chunk: string) => {
        body += chunk;
      });
      response.on('end', () => {
        const bytes = Number(body.split('\n')[1]);
        if (response.statusCode === 200 && bytes === (isPost ? posted.length : 0)) resolve();
        else reject(new Error(`status ${response.statusCode}: ${body.slice(0, 80)}`));
      });
    };
    const sent = request({ agent, host: address, method: isPost ? 'POST' : 'GET', headers: { host } }, read);
    sent.on('error', reject).on('timeout', () => sent.destroy(new Error('no answer in time')));
    sent.end(isPost ? posted : undefined);
  });
}

async function run({ host, addresses, rootFiles, isGentle }: HttpsTarget): Promise<void> {
  const [clients, timeout] = isGentle ? [gentleClients, 2 * timeoutMs] : [busyClients, timeoutMs];
  const secureContext = createSecureContext({ ca: rootFiles.map((path) => readFileSync(path)) });
  // Disables TLS session resumption, because a resumed session would not show a renewed certificate.
  const newAgent = (keepAlive: boolean) =>
    new Agent({ secureContext, servername: host, keepAlive, maxCachedSessions: 0, timeout });
  const succeeded: HttpsReport['succeeded'] = {};
  const failures: string[] = [];
  const sockets: { address: string; task: string; socket: WebSocket }[] = [];
  let isEnding = false;
  const fail = (what: string, error: unknown) =>
    failures.push(`${new Date().toISOString()} ${what}: ${error}`);

  const client = async (address: string, kind: keyof typeof clients) => {
    succeeded[address] ??= { kept: 0, new: 0, posts: 0, certificates: [] };
    const [counts, agent] = [succeeded[address], newAgent(kind === 'kept')];
    for (let isPost = false; !isEnding; isPost = !isPost) {
      try {
        await send(agent, address, host, counts, isPost);
        counts[kind] += 1;
        if (isPost) counts.posts += 1;
      } catch (error) {
        fail(`${isPost ? 'POST' : 'GET'} on a ${kind} connection to ${address}`, error);
      }
      await sleep(clients[kind].pauseMs);
    }
  };
  const openWebsocket = async (address: string, path: string) => {
    const socket = new WebSocket(`wss://${address}${path}`, { agent: newAgent(false), headers: { host } });
    socket.on('error', () => socket.terminate());
    try {
      await once(socket, 'open');
      sockets.push({ address, socket, task: await echo(socket) });
    } catch (error) {
      fail(`a new websocket to ${address}`, error);
    }
  };
  const examine = async ({ socket, ...rest }: (typeof sockets)[number]) => ({
    ...rest,
    isOpen: (await echo(socket).catch(() => undefined)) === rest.task,
  });

  const running = addresses.flatMap((address) =>
    (['kept', 'new'] as const).flatMap((kind) =>
      Array.from({ length: clients[kind].count }, () => client(address, kind)),
    ),
  );
  for await (const line of createInterface(process.stdin)) {
    isEnding = line === 'finish';
    if (isEnding) await Promise.all(running);
    const opens = line.startsWith('/');
    if (opens) await Promise.all(addresses.map((address) => openWebsocket(address, line)));
    const websockets = opens ? [] : await Promise.all(sockets.map(examine));
    const report = `${JSON.stringify({ succeeded, failures, websockets } satisfies HttpsReport)}\n`;
    await new Promise((resolve) => process.stdout.write(report, resolve));
    if (isEnding) break;
  }
  process.exit(0);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) await run(JSON.parse(process.argv[2] ?? ''));
