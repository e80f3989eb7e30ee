/**
 * Supervises the DNS process (dns-process.ts) for the agent. In: states of the data plane. Out: a DNS process that has the newest state.
 *
 * A process that a previous agent started is reused, and a process that has exited is restarted. A process of another version is replaced. The new
 * process has the state before the old process exits, so queries fail only briefly.
 */
import { mkdir, readdir, rm } from 'node:fs/promises';
import type { Socket } from 'node:net';
import { join } from 'node:path';
import type { EndpointsUpdate } from '../../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import { connected, sendSignal, startDetached } from '../../../proto/runtime/detached-process.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { findProcess, killUnlessBusy } from '../../../proto/runtime/process-activity.ts';
import { type Clock, type ClockAndLog, type Log, within } from '../../../proto/runtime/runtime.ts';
import { type DesiredDataPlane, emptyDataPlane } from '../desired-state.ts';
import { onLines, type ProcessMessage, type SupervisorMessage, sendLine } from './dns-control-protocol.ts';
import type { DnsResponder } from './dns-server.ts';
import type { ContainerKind, LocalContainer } from './dns-zone.ts';

/** The longest time that a rule update waits for the DNS process. */
const stateTimeoutMs = 1_000;
const listenTimeoutMs = 10_000;
const helloTimeoutMs = 3_000;
const endTimeoutMs = 3_000;
const socketName = /^names-\d+\.sock$/;

export interface DnsSupervisorOptions extends ClockAndLog {
  /** The program and its first parameters; `--socket PATH --version VERSION` is appended. */
  readonly program: readonly string[];
  /** The directory of the sockets; only this daemon uses it. */
  readonly folder: string;
  readonly version: string;
  /** Called when the DNS process exits unexpectedly. `listen` starts a new process. */
  readonly onLost: () => void;
}

type Request<Kind = SupervisorMessage> = Kind extends { readonly id: number } ? Omit<Kind, 'id'> : never;

export class DnsSupervisor implements DnsResponder {
  readonly #options: DnsSupervisorOptions;
  #link: Link | undefined;
  #opening: Promise<Link> | undefined;
  /** The socket of a process that an earlier agent started, and that has not answered. */
  #silentSocket: string | undefined;
  #desired: DesiredDataPlane = emptyDataPlane;
  /** This node's containers by kind. A kind has no entry until the agent has listed it, and the DNS process keeps its old list until then. */
  readonly #containers = new Map<ContainerKind, readonly LocalContainer[]>();
  #isStopped = false;

  constructor(options: DnsSupervisorOptions) {
    this.#options = options;
  }

  setState(desired: DesiredDataPlane, update?: EndpointsUpdate): Promise<void> {
    const before = this.#desired;
    this.#desired = desired;
    return this.#sendState(update !== undefined && this.#link?.sentState === before ? update : undefined);
  }

  setContainers(kind: ContainerKind, containers: readonly LocalContainer[]): Promise<void> {
    this.#containers.set(kind, containers);
    return this.#sendContainers(kind, containers);
  }

  prepare(): void {
    this.#opened().catch(() => {});
  }

  #opened(): Promise<Link> {
    this.#opening ??= this.#open().finally(() => {
      this.#opening = undefined;
    });
    return this.#opening;
  }

  async listen(desired: DesiredDataPlane): Promise<readonly string[]> {
    try {
      if (desired.networks.length === 0) {
        await this.end();
        return [];
      }
      return await this.#listen(await this.#opened(), desired);
    } catch (error) {
      return [`DNS queries are not answered: ${messageOf(error)}`];
    }
  }

  async #listen(link: Link, desired: DesiredDataPlane): Promise<readonly string[]> {
    const networks = desired.networks.map((network) => ({ ...network, peers: [], containers: [] }));
    const problems = await within(
      this.#options.clock,
      listenTimeoutMs,
      link.ask({ kind: 'listen', networks }),
    );
    return problems ?? ['DNS queries may not be answered: the process shoal-names is busy or hangs'];
  }

  /** Whether there is a DNS process that answers no message. */
  async isSilent(): Promise<boolean> {
    if (!this.#link) return (await this.#pid()) !== undefined;
    // This message changes nothing, and doesn't grow with the cluster.
    const [listed] = this.#containers;
    if (!listed) return false;
    const answer = this.#link
      .ask({ kind: 'containers', of: listed[0], containers: listed[1] })
      .catch(() => []);
    return !(await within(this.#options.clock, helloTimeoutMs, answer));
  }

  /** Kills the DNS process if it is silent and computes nothing. Resolves with whether it was killed. */
  async killIfHung(): Promise<boolean> {
    const pid = await this.#pid();
    return (await this.isSilent()) && killUnlessBusy(pid, this.#options.clock);
  }

  async #pid(): Promise<number | undefined> {
    if (this.#link) return this.#link.pid;
    return this.#silentSocket ? findProcess('shoal-names', this.#silentSocket) : undefined;
  }

  stop(): void {
    this.#isStopped = true;
    this.#link?.close();
    this.#link = undefined;
  }

  async end(): Promise<void> {
    const link = this.#link;
    this.#link = undefined;
    for (const one of link === undefined ? await this.#runningProcesses() : [link]) await one.end();
  }

  async #sendState(update: EndpointsUpdate | undefined): Promise<void> {
    const link = this.#link;
    if (link === undefined) return;
    const desired = this.#desired;
    link.sentState = desired;
    const message =
      update === undefined ? ({ kind: 'state', desired } as const) : ({ kind: 'update', update } as const);
    // Ignore errors: if the DNS process has exited, `listen` sends the whole state to a new process.
    await within(this.#options.clock, stateTimeoutMs, link.ask(message)).catch(() => {});
  }

  async #sendContainers(of: ContainerKind, containers: readonly LocalContainer[]): Promise<void> {
    const sent = this.#link?.ask({ kind: 'containers', of, containers });
    // Ignore errors: if the DNS process has exited, `listen` sends the containers to a new process.
    if (sent !== undefined) await within(this.#options.clock, listenTimeoutMs, sent).catch(() => {});
  }

  /**
   * Returns a link to a DNS process that has the newest state. It reuses the current link or a running process, or else starts a
   * process.
   */
  async #open(): Promise<Link> {
    if (this.#link !== undefined) return this.#link;
    const { version, log, onLost } = this.#options;
    const running = await this.#runningProcesses();
    const reusable = running.find((one) => one.version === version);
    const link = reusable ?? (await this.#start());
    this.#link = link;
    for (const [kind, containers] of this.#containers) void this.#sendContainers(kind, containers);
    await this.#sendState(undefined);
    void link.closed.then(() => {
      if (this.#link !== link || this.#isStopped) return;
      this.#link = undefined;
      log.warn({}, 'the DNS process has exited; starting a new process');
      onLost();
    });
    // Other processes hold the port. They go on answering if the agent has stopped meanwhile.
    for (const other of running.filter((candidate) => candidate !== link)) {
      if (this.#isStopped) other.close();
      else await other.end();
    }
    return link;
  }

  /** Connects to all running DNS processes, and removes the socket files of processes that have exited. */
  async #runningProcesses(): Promise<Link[]> {
    const links: Link[] = [];
    for (const name of await this.#sockets()) {
      const path = join(this.#options.folder, name);
      const link = await this.#connect(path);
      if (link === undefined) await rm(path, { force: true });
      else links.push(link);
    }
    return links;
  }

  async #sockets(): Promise<string[]> {
    const names = await readdir(this.#options.folder).catch(() => []);
    return names.filter((name) => socketName.test(name)).sort();
  }

  async #start(): Promise<Link> {
    const { program, folder, version, clock, log } = this.#options;
    await mkdir(folder, { recursive: true, mode: 0o700 });
    const taken = new Set(await this.#sockets());
    let number = 1;
    while (taken.has(`names-${number}.sock`)) number += 1;
    const path = join(folder, `names-${number}.sock`);
    const { connection } = await startDetached(
      [...program, '--socket', path, '--version', version],
      clock,
      () => this.#connect(path),
      (reason) => new ShoalError('unavailable', `the DNS process ${reason}`),
    );
    log.info({ process: connection.pid }, 'DNS process started');
    return connection;
  }

  /** Resolves with undefined when no process is listening. Throws 'unavailable' when a process is listening but does not answer. */
  async #connect(path: string): Promise<Link | undefined> {
    const socket = await connected(path);
    if (socket === undefined) return undefined;
    const link = new Link(socket, this.#options.clock, this.#options.log);
    const outcome = await within(
      this.#options.clock,
      helloTimeoutMs,
      Promise.race([link.ready, link.closed]),
    );
    this.#silentSocket = outcome === undefined ? path : undefined;
    // The process was already exiting when the connection was opened.
    if (outcome === 'ended') return undefined;
    if (outcome === undefined) {
      link.close();
      throw new ShoalError('unavailable', `the process at ${path} does not answer`);
    }
    return link;
  }
}

/** A connection to a DNS process. */
class Link {
  version = '';
  pid = 0;
  sentState: DesiredDataPlane | undefined;
  readonly ready: Promise<'ready'>;
  readonly closed: Promise<'ended'>;
  readonly #socket: Socket;
  readonly #clock: Clock;
  readonly #pending = new Map<
    number,
    { resolve(problems: readonly string[]): void; reject(error: Error): void }
  >();
  #lastId = 0;

  constructor(socket: Socket, clock: Clock, log: Log) {
    this.#socket = socket;
    this.#clock = clock;
    // The connection must not keep the daemon running.
    this.closed = new Promise((resolve) => socket.once('close', () => resolve('ended')));
    socket.on('error', () => socket.destroy());
    void this.closed.then(() => {
      const error = new ShoalError('unavailable', 'the DNS process has exited');
      for (const { reject } of this.#pending.values()) reject(error);
      this.#pending.clear();
    });
    this.ready = new Promise((resolve) => {
      onLines<ProcessMessage>(socket, (message) => {
        switch (message.kind) {
          case 'hello':
            this.version = message.version;
            this.pid = message.pid;
            resolve('ready');
            break;
          case 'done':
            this.#pending.get(message.id)?.resolve(message.problems);
            this.#pending.delete(message.id);
            break;
          case 'warn':
            log.warn(message.fields, message.message);
            break;
          default:
            break; // Of another version: it is about to be replaced.
        }
      });
    });
  }

  /** Sends a request, and resolves with a message for each failure. Rejects with 'unavailable' when the process exits first. */
  ask(request: Request): Promise<readonly string[]> {
    if (this.#socket.destroyed) {
      return Promise.reject(new ShoalError('unavailable', 'the DNS process has exited'));
    }
    this.#lastId += 1;
    const id = this.#lastId;
    return new Promise((resolve, reject) => {
      this.#pending.set(id, { resolve, reject });
      sendLine(this.#socket, { ...request, id } as SupervisorMessage);
    });
  }

  /** Stops the process, with a signal if it does not respond. Resolves when it no longer answers queries. */
  async end(): Promise<void> {
    sendLine(this.#socket, { kind: 'end' });
    const isClosed = await within(this.#clock, endTimeoutMs, this.closed);
    if (isClosed || this.pid === 0) return;
    sendSignal(this.pid, 'SIGKILL');
    await within(this.#clock, endTimeoutMs, this.closed);
  }

  close(): void {
    this.#socket.destroy();
  }
}
