/** The project's client. It continuously writes rows to all stores through the route, and records the answers. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { get, type IncomingMessage } from 'node:http';
import { text } from 'node:stream/consumers';
import { setTimeout as rest } from 'node:timers/promises';
import type { Lab } from '../lab.ts';
import { labFile } from '../routes/routes-lab.ts';
import { hostNames, type Write } from './model.ts';
import { routeHost } from './project.ts';

const pauseMs = 500;
const writeTimeoutMs = 3_000;
const readTimeoutMs = 10_000;

/** A relay that connects a socket file to port 80 of each host. It runs on the switch, because only the switch reaches the hosts. */
const relay = `
  const { connect, createServer } = require('node:net');
  const { pipeline } = require('node:stream');
  for (const host of process.argv.slice(2))
    createServer((client) => pipeline(client, connect(80, host), client, () => {})).listen(process.argv[1] + host);
  console.log('listening');`;

/** The clock for the timestamps of writes and of the model. */
export function nowMs(): number {
  return Math.round(performance.now());
}

export class Client {
  /** The answers that came from the proxy. The service `web` itself always answers with 200. */
  readonly proxyErrors: { readonly sentMs: number; readonly host: string; readonly status: number }[] = [];
  readonly #writes = new Map<string, Write[]>();
  readonly #sockets: string;
  #isOver = false;

  private constructor(sockets: string) {
    this.#sockets = sockets;
  }

  /** Starts the client and its relay, which exits with the lab. */
  static async start(lab: Lab, stores: readonly string[]): Promise<Client> {
    const client = new Client(labFile(lab, 'route-'));
    const words = ['exec', 'sw', process.execPath, '-e', relay, client.#sockets, ...hostNames];
    const child = spawn(lab.scriptPath, words, { env: lab.environment, stdio: ['ignore', 'pipe', 'ignore'] });
    await once(child.stdout, 'data', { signal: AbortSignal.timeout(60_000) });
    child.stdout.destroy();
    child.unref();
    for (const store of stores) void client.#keepWriting(store);
    return client;
  }

  writesTo(store: string): readonly Write[] {
    return this.#writes.get(store)!;
  }

  /** Queries a store's state through the route on `host`. */
  async read(store: string, host: string) {
    const [version, state, ...rows] = await this.#request(host, store, readTimeoutMs);
    return { version, state, rows: rows.filter(Boolean).map(Number) };
  }

  /** Whether the service `web` answers through the route on `host`, whatever the state of the stores. */
  isRouted(host: string): Promise<boolean> {
    return this.#get(host, 'none', readTimeoutMs).then(
      (response) => response.destroy().statusCode === 200,
      () => false,
    );
  }

  stop(): void {
    this.#isOver = true;
  }

  async #keepWriting(store: string): Promise<void> {
    const writes: Write[] = [];
    this.#writes.set(store, writes);
    while (!this.#isOver) {
      const sentMs = nowMs();
      const at = writes.push({ sentMs }) - 1;
      const host = hostNames[at % hostNames.length]!;
      const lines = await this.#request(host, `${store}?${sentMs}`, writeTimeoutMs).catch(() => undefined);
      if (lines) writes[at] = { sentMs, answer: { atMs: nowMs(), rows: Number(lines[0]) } };
      await rest(pauseMs);
    }
  }

  async #get(host: string, path: string, timeoutMs: number): Promise<IncomingMessage> {
    const sentMs = nowMs();
    const request = get({
      socketPath: this.#sockets + host,
      path: `/cgi-bin/forward/${path}`,
      headers: { Host: routeHost },
      agent: false,
      signal: AbortSignal.timeout(timeoutMs),
    });
    // Errors can be ignored here. Once the response has begun, the same error also occurs when the body is read.
    request.on('error', () => {});
    const [response] = await once(request, 'response');
    if (response.statusCode !== 200) this.proxyErrors.push({ sentMs, host, status: response.statusCode });
    return response;
  }

  /** Resolves with the lines of a complete answer. */
  async #request(host: string, path: string, timeoutMs: number): Promise<string[]> {
    const response = await this.#get(host, path, timeoutMs);
    const lines = (await text(response)).trim().split('\n');
    if (lines.pop() === 'done') return lines;
    throw new Error(
      `the route on ${host} gave no complete answer of ${path} (status ${response.statusCode})`,
    );
  }
}
