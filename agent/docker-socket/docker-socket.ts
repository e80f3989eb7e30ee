/**
 * The Docker socket of a node's tasks. In: tasks that mount the engine's socket. Out: the same tasks with a socket on
 * which the node's shoald answers, kept open by a relay (relay.ts). The first such task starts the relay, and the last
 * one ends it; a restarted shoald finds it again.
 */
import { chmodSync, chownSync, existsSync, mkdirSync, rmSync, statSync } from 'node:fs';
import type { Socket } from 'node:net';
import pLimit from 'p-limit';
import { connected, startDetached } from '../../proto/runtime/detached-process.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, type Log, within } from '../../proto/runtime/runtime.ts';
import type { WireTask } from '../message-conversion.ts';
import { relaySockets } from './relay.ts';
import { wantsClusterSocket, withClusterSocket } from './socket-mounts.ts';

const endTimeoutMs = 3_000;
const socketMode = 0o660;

export interface DockerSocketOptions {
  /** The relay's program and its first parameters; `--directory PATH` is appended. */
  readonly program: readonly string[];
  /** The directory of the relay's sockets; only this daemon uses it. */
  readonly directory: string;
  /** The engine's socket. */
  readonly enginePath: string;
  readonly clock: Clock;
  readonly log: Log;
}

export class DockerSocket {
  readonly #options: DockerSocketOptions;
  readonly #sockets: ReturnType<typeof relaySockets>;
  /** The services of the tasks that use the socket, by task id. */
  readonly #users = new Map<string, string>();
  /** Closes when the relay ends. */
  #relay: Socket | undefined;
  /** The relay is started, found and ended in the order of the calls. */
  readonly #inTurn = pLimit(1);

  constructor(options: DockerSocketOptions) {
    this.#options = options;
    this.#sockets = relaySockets(options.directory);
  }

  /**
   * The task as its container is to be created; undefined when it is not concerned. Rejects when the socket can't be
   * opened.
   */
  async attach(task: WireTask): Promise<WireTask | undefined> {
    const { enginePath } = this.#options;
    if (!wantsClusterSocket(task, enginePath)) return undefined;
    this.#use(task);
    await this.#inTurn(() => this.#open());
    return withClusterSocket(task, enginePath, this.#sockets.task);
  }

  /** To be called for a task that has a container already. */
  adopt(task: WireTask): void {
    if (!wantsClusterSocket(task, this.#options.enginePath)) return;
    this.#use(task);
    void this.#inTurn(() => this.#find());
  }

  /** To be called when a task's container is gone. */
  release(task: WireTask): void {
    if (!wantsClusterSocket(task, this.#options.enginePath)) return;
    this.#users.delete(task.id ?? '');
    void this.#inTurn(() => this.#endUnused());
  }

  /** To be called when this process ends; the relay keeps running. */
  stop(): void {
    const relay = this.#relay;
    this.#relay = undefined;
    relay?.destroy();
  }

  #use(task: WireTask): void {
    this.#users.set(task.id ?? '', task.service_annotations?.name ?? '');
  }

  async #open(): Promise<void> {
    if (this.#relay === undefined) {
      this.#watch((await connected(this.#sockets.control)) ?? (await this.#start()));
    }
    this.#protect();
  }

  /** Finds the relay that an earlier shoald started. Tasks that are older than this feature have none. */
  async #find(): Promise<void> {
    if (this.#relay !== undefined || !existsSync(this.#sockets.control)) return;
    const relay = await connected(this.#sockets.control);
    if (relay === undefined) this.#onLost();
    else this.#watch(relay);
  }

  async #endUnused(): Promise<void> {
    if (this.#users.size > 0) return;
    const relay = this.#relay ?? (await connected(this.#sockets.control));
    this.#relay = undefined;
    if (relay === undefined) return;
    const ended = new Promise((resolve) => relay.once('close', resolve));
    relay.write('end');
    await within(this.#options.clock, endTimeoutMs, ended);
    this.#removeSockets();
  }

  #watch(relay: Socket): void {
    this.#relay = relay;
    relay.once('close', () => {
      if (this.#relay !== relay) return;
      this.#relay = undefined;
      this.#onLost();
    });
  }

  #onLost(): void {
    // A container that is started later must not get a socket that nobody serves.
    this.#removeSockets();
    if (this.#users.size === 0) return;
    const services = [...new Set(this.#users.values())].sort();
    this.#options.log.error(
      { services },
      'shoal-relay has exited: running tasks of these services can no longer use the Docker socket that they mount; replace them with "shoal service update --force NAME"',
    );
  }

  #removeSockets(): void {
    for (const path of [this.#sockets.control, this.#sockets.task]) rmSync(path, { force: true });
  }

  /** Lets those use the socket who can use the engine's. */
  #protect(): void {
    const { enginePath } = this.#options;
    try {
      chownSync(this.#sockets.task, -1, statSync(enginePath).gid);
      chmodSync(this.#sockets.task, socketMode);
    } catch (error) {
      throw new ShoalError('unavailable', `the group of ${enginePath} is not known: ${messageOf(error)}`);
    }
  }

  async #start(): Promise<Socket> {
    const { program, directory, clock, log } = this.#options;
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    this.#removeSockets();
    const { connection, pid } = await startDetached(
      [...program, '--directory', directory],
      clock,
      () => connected(this.#sockets.control),
      (reason) => new ShoalError('internal', `no Docker socket for the container: shoal-relay ${reason}`),
    );
    log.info({ process: pid }, 'shoal-relay started, for tasks that mount the Docker socket');
    return connection;
  }
}
