/**
 * Generates a steady load of HTTP requests. Half of the requests use a new connection each, so that the data plane chooses a task
 * every time. The other half use a few keep-alive connections, if any are configured. The file is also the program (`node
 * http-load.js ADDRESS PORT REQUESTS_PER_SECOND KEPT_CONNECTIONS`), which can run on the switch, on a host or in a container's
 * network. It sends until its standard input ends, and then prints a LoadResult as one line of JSON. It uses plain sockets,
 * because an HTTP client would be the bottleneck at thousands of requests a second. LOAD_HOST_NAME sets the header Host.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { connect, type Socket } from 'node:net';
import { fileURLToPath } from 'node:url';

export interface LoadFailure {
  /** When the request was sent and when it failed, in ms since the load began. */
  readonly sentMs: number;
  readonly failedMs: number;
  readonly reason: string;
  readonly isKept: boolean;
  /** Whether the connection was established. */
  readonly isConnected: boolean;
  /** The client's port, which identifies the connection on the hosts. */
  readonly localPort: number | undefined;
}

export interface LoadResult {
  /** When the load began, by the machine's clock. */
  readonly beganAtMs: number;
  /**
   * `sent` counts the requests that were sent during `sentForMs`. `missed` counts the requests that were skipped while the load
   * generator was stalled.
   */
  readonly sent: number;
  readonly missed: number;
  readonly sentForMs: number;
  readonly succeeded: number;
  /** The number of successful requests on keep-alive connections. */
  readonly succeededOnKept: number;
  readonly failures: readonly LoadFailure[];
  /** Latency of the successful requests. */
  readonly latencyMs: { readonly p50: number; readonly p99: number; readonly most: number };
  /** The number of responses from each server, keyed by the first line of the body. */
  readonly servers: Readonly<Record<string, number>>;
  /** The fraction of one CPU that the load generator used. A value near 1 means that the generator was the bottleneck. */
  readonly processorShare: number;
}

const timeoutMs = 10_000;
const tickMs = 10;
/** Requests that are overdue by more than this are skipped, because they would arrive all at once. */
const mostBehindMs = 250;
/** After a stall of this length, the generator processes received data before it checks for overdue responses. */
const stalledMs = 1_000;

export interface Load {
  /** Stops the load and returns its results. */
  finish(): Promise<LoadResult>;
}

/** Starts a load in its own process. `enter` is a command prefix that runs it on a host or in a container's network. */
export function startLoad(
  enter: readonly string[],
  environment: NodeJS.ProcessEnv,
  address: string,
  port: number,
  perSecond: number,
  keptConnections = 0,
): Load {
  const command = [
    ...enter,
    process.execPath,
    fileURLToPath(import.meta.url),
    address,
    String(port),
    String(perSecond),
    String(keptConnections),
  ];
  const child: ChildProcess = spawn(command[0]!, command.slice(1), {
    env: environment,
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  let output = '';
  child.stdout?.on('data', (chunk: Buffer) => {
    output += chunk.toString();
  });
  const ended = new Promise<void>((resolve) => child.once('close', () => resolve()));
  return {
    finish: async () => {
      child.stdin?.end();
      await ended;
      return JSON.parse(output) as LoadResult;
    },
  };
}

/** A pending request. `settle` is called once, with the first line of the answer or with the reason for its failure. */
interface PendingRequest {
  readonly sentMs: number;
  readonly settle: (server: string | undefined, reason: string) => void;
}

/** A connection with one request at a time. */
class Connection {
  readonly #socket: Socket;
  readonly #question: string;
  readonly #isKept: boolean;
  #pending: PendingRequest | undefined;
  #answer = '';
  isOpen = true;
  isConnected = false;
  localPort: number | undefined;

  constructor(host: string, port: number, isKept: boolean) {
    this.#isKept = isKept;
    this.#question = `GET / HTTP/1.1\r\nHost: ${process.env.LOAD_HOST_NAME ?? host}\r\n${isKept ? '' : 'Connection: close\r\n'}\r\n`;
    this.#socket = connect({ host, port, noDelay: true });
    this.#socket.setEncoding('latin1');
    this.#socket.on('connect', () => {
      this.isConnected = true;
      this.localPort = this.#socket.localPort;
    });
    this.#socket.on('data', (chunk: string) => this.#receive(chunk));
    this.#socket.on('end', () => this.#end('the connection ended without an answer'));
    this.#socket.on('error', (error: NodeJS.ErrnoException) => this.#end(error.code ?? error.message));
    this.#socket.on('close', () => this.#end('the connection was closed'));
  }

  get isIdle(): boolean {
    return this.#pending === undefined;
  }

  ask(pending: PendingRequest): void {
    this.#pending = pending;
    this.#answer = '';
    this.#socket.write(this.#question);
  }

  /**
   * Closes the connection with a reset. A regular close would keep its port in use for a minute, and there are not
   * enough ports for thousands of requests a second.
   */
  drop(reason: string): void {
    this.#end(reason);
    this.#socket.resetAndDestroy();
  }

  #receive(chunk: string): void {
    this.#answer += chunk;
    const endOfHead = this.#answer.indexOf('\r\n\r\n');
    if (endOfHead < 0) return;
    const head = this.#answer.slice(0, endOfHead);
    const length = /\r\ncontent-length: *(\d+)/i.exec(head)?.[1];
    if (length === undefined || this.#answer.length < endOfHead + 4 + Number(length)) return;
    this.#finish(head);
    if (!this.#isKept || /\r\nconnection: *close/i.test(head)) this.drop('');
  }

  #finish(head: string): void {
    const pending = this.#pending;
    this.#pending = undefined;
    const [, status] = /^HTTP\/1\.\d (\d+)/.exec(head) ?? [];
    const body = this.#answer.slice(head.length + 4);
    pending?.settle(status === '200' ? (body.split('\n')[0] ?? '') : undefined, `status ${status}`);
  }

  #end(reason: string): void {
    this.isOpen = false;
    const pending = this.#pending;
    this.#pending = undefined;
    pending?.settle(undefined, reason);
  }
}

async function run(host: string, port: number, perSecond: number, keptConnections: number): Promise<void> {
  const began = performance.now();
  const since = () => Math.round(performance.now() - began);
  const latencies: number[] = [];
  const failures: LoadFailure[] = [];
  const servers: Record<string, number> = {};
  /** Pending requests, in the order in which they were sent. */
  const allPending = new Map<PendingRequest, Connection>();
  const kept: (Connection | undefined)[] = new Array<undefined>(keptConnections).fill(undefined);
  let sent = 0;
  let missed = 0;
  let succeededOnKept = 0;
  let onEmpty = () => {};
  /** Returns an idle keep-alive connection. A connection that the server has closed is replaced. */
  const idleOne = (): Connection | undefined => {
    const at = kept.findIndex((one) => one === undefined || !one.isOpen || one.isIdle);
    if (at < 0) return;
    const [one] = kept.splice(at, 1);
    const open = one?.isOpen === true ? one : new Connection(host, port, true);
    // Moves the connection to the end of the queue, so that the longest idle connection is used next.
    kept.push(open);
    return open;
  };
  const send = () => {
    const sentMs = since();
    const at = performance.now();
    const keptOne = sent % 2 === 0 ? idleOne() : undefined;
    const isKept = keptOne !== undefined;
    const connection = keptOne ?? new Connection(host, port, false);
    const pending: PendingRequest = {
      sentMs,
      settle: (server, reason) => {
        allPending.delete(pending);
        if (server === undefined) {
          const { isConnected, localPort } = connection;
          failures.push({ sentMs, failedMs: since(), reason, isKept, isConnected, localPort });
        } else {
          latencies.push(performance.now() - at);
          if (isKept) succeededOnKept += 1;
          servers[server] = (servers[server] ?? 0) + 1;
        }
        if (allPending.size === 0) onEmpty();
      },
    };
    allPending.set(pending, connection);
    connection.ask(pending);
  };
  let checkedAtMs = 0;
  const failLate = () => {
    const isStalled = since() - checkedAtMs > stalledMs;
    checkedAtMs = since();
    if (isStalled) return;
    for (const [{ sentMs }, connection] of allPending) {
      if (sentMs > since() - timeoutMs) return;
      connection.drop('no answer in time');
    }
  };
  const timer = setInterval(() => {
    const due = Math.floor(((performance.now() - began) / 1000) * perSecond);
    const behind = due - sent - missed - Math.ceil((mostBehindMs / 1000) * perSecond);
    if (behind > 0) missed += behind;
    for (; sent + missed < due; sent += 1) send();
    failLate();
  }, tickMs);
  process.stdin.resume();
  await new Promise((resolve) => process.stdin.once('end', resolve));
  clearInterval(timer);
  const sentForMs = since();
  const lastTimer = setInterval(failLate, tickMs);
  await new Promise<void>((resolve) => {
    onEmpty = resolve;
    if (allPending.size === 0) resolve();
  });
  clearInterval(lastTimer);
  const { user, system } = process.cpuUsage();
  const tookMs = performance.now() - began;
  for (const one of kept) one?.drop('');
  const sorted = latencies.sort((a, b) => a - b);
  const at = (share: number) => Math.round((sorted[Math.floor((sorted.length - 1) * share)] ?? 0) * 10) / 10;
  const result: LoadResult = {
    beganAtMs: performance.timeOrigin + began,
    sent,
    missed,
    sentForMs,
    succeeded: latencies.length,
    succeededOnKept,
    failures,
    latencyMs: { p50: at(0.5), p99: at(0.99), most: at(1) },
    servers,
    processorShare: Math.round((user + system) / tookMs / 10) / 100,
  };
  process.stdout.write(`${JSON.stringify(result)}\n`);
}

if (process.argv[1] === fileURLToPath(import.meta.url)) {
  const [host = '', port = '', perSecond = '', keptConnections = '0'] = process.argv.slice(2);
  await run(host, Number(port), Number(perSecond), Number(keptConnections));
}
