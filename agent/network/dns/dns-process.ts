/**
 * The DNS process answers queries for a node's networks. It is a separate process, so that DNS works while the agent is restarted or upgraded. In: the
 * agent's messages on a local socket; a new connection replaces the previous connection. Out: responses (dns-server.ts). Without an agent, the process
 * keeps using the last state. It exits when an agent tells it to, when its socket file is gone, or when the host has lost all addresses that it listens
 * on.
 */
import { existsSync } from 'node:fs';
import { createServer, type Server, type Socket } from 'node:net';
import { networkInterfaces } from 'node:os';
import { assertNever } from '../../../proto/runtime/errors.ts';
import { type Clock, type Log, silentLog } from '../../../proto/runtime/runtime.ts';
import { type DesiredDataPlane, emptyDataPlane, withUpdate } from '../desired-state.ts';
import { onLines, type SupervisorMessage, sendLine } from './dns-control-protocol.ts';
import { DnsServer } from './dns-server.ts';

/** How often the process checks whether queries can still reach it while no agent is connected. */
const checkEveryMs = 10_000;
/** How many consecutive checks must fail before the process exits. A single check may fail while a restarting engine recreates its bridges. */
const maxFailedChecks = 3;

export interface DnsProcessOptions {
  /** Path of the socket. */
  readonly path: string;
  /** The version that is sent to the agent. The agent replaces a DNS process whose version differs from its own. */
  readonly version: string;
  readonly clock: Clock;
  /** Called when the DNS process has shut down, after its sockets are closed and the socket file is removed. */
  readonly onEnd: () => void;
  /** The time between checks. */
  readonly checkEveryMs?: number;
  /** Returns the addresses of this host. By default they are read from the system. */
  readonly addresses?: () => readonly string[];
}

export class DnsProcess {
  readonly #options: DnsProcessOptions;
  readonly #dns: DnsServer;
  readonly #server: Server;
  #agent: Socket | undefined;
  #desired: DesiredDataPlane = emptyDataPlane;
  #failedChecks = 0;
  #isEnding = false;

  constructor(options: DnsProcessOptions) {
    this.#options = options;
    const log: Log = {
      ...silentLog,
      warn: (fields, message) => this.#agent && sendLine(this.#agent, { kind: 'warn', fields, message }),
    };
    this.#dns = new DnsServer({ clock: options.clock, log });
    this.#server = createServer((socket) => this.#onConnection(socket));
  }

  /** Resolves when an agent can connect; rejects when the socket can't be created. */
  start(): Promise<void> {
    this.#scheduleCheck();
    return new Promise((resolve, reject) => {
      this.#server.once('error', reject);
      this.#server.listen(this.#options.path, resolve);
    });
  }

  #onConnection(socket: Socket): void {
    this.#agent?.destroy();
    this.#agent = socket;
    socket.on('error', () => socket.destroy());
    socket.on('close', () => {
      if (this.#agent === socket) this.#agent = undefined;
    });
    let turn: Promise<void> = Promise.resolve();
    onLines<SupervisorMessage>(socket, (message) => {
      turn = turn.then(() => this.#handle(socket, message));
    });
    sendLine(socket, { kind: 'hello', version: this.#options.version, pid: process.pid });
  }

  async #handle(socket: Socket, message: SupervisorMessage): Promise<void> {
    let problems: readonly string[] = [];
    switch (message.kind) {
      case 'state':
        await this.#setState(message.desired);
        break;
      case 'update':
        await this.#setState(withUpdate(this.#desired, message.update));
        break;
      case 'containers':
        await this.#dns.setContainers(message.of, message.containers);
        break;
      case 'listen':
        problems = await this.#dns.listen({ ...this.#desired, networks: message.networks });
        break;
      case 'end':
        this.#end();
        return;
      default:
        assertNever(message);
    }
    sendLine(socket, { kind: 'done', id: message.id, problems });
  }

  #setState(desired: DesiredDataPlane): Promise<void> {
    this.#desired = desired;
    return this.#dns.setState(desired);
  }

  #scheduleCheck(): void {
    this.#options.clock.after(this.#options.checkEveryMs ?? checkEveryMs, () => {
      if (this.#isEnding) return;
      this.#failedChecks = this.#agent !== undefined || this.#isReachable() ? 0 : this.#failedChecks + 1;
      if (this.#failedChecks >= maxFailedChecks) this.#end();
      else this.#scheduleCheck();
    });
  }

  #isReachable(): boolean {
    if (!existsSync(this.#options.path)) return false;
    const own = new Set((this.#options.addresses ?? hostAddresses)());
    return this.#dns.addresses().some((address) => own.has(address));
  }

  #end(): void {
    if (this.#isEnding) return;
    this.#isEnding = true;
    this.#dns.stop();
    this.#server.close();
    this.#agent?.destroy();
    this.#options.onEnd();
  }
}

function hostAddresses(): string[] {
  return Object.values(networkInterfaces()).flatMap((list) => (list ?? []).map(({ address }) => address));
}
