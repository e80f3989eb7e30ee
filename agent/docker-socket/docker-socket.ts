/**
 * Provides the Docker socket for a node's tasks. In: tasks that mount the engine's socket. Out: the same tasks with a replacement socket. shoald serves
 * that socket, and a relay (relay.ts) keeps it open. The relay runs as long as any task uses the socket. A restarted shoald reconnects to the running
 * relay.
 */
import { chmodSync, chownSync, existsSync, mkdirSync, rmSync, statSync } from 'node:fs';
import type { Socket } from 'node:net';
import pLimit from 'p-limit';
import { connected, startDetached } from '../../proto/runtime/detached-process.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { type ClockAndLog, within } from '../../proto/runtime/runtime.ts';
import { plainShoal } from '../../proto/syntax/recommended-commands.ts';
import { currentEnginePath } from '../engine/docker/connection.ts';
import type { WireTask } from '../message-conversion.ts';
import { relaySockets } from './relay.ts';
import { wantedSocket, withSocket } from './socket-mounts.ts';

const endTimeoutMs = 3_000;
const socketMode = 0o660;

export interface DockerSocketOptions extends ClockAndLog {
  /** The relay's program and its first parameters; `--directory PATH` is appended. */
  readonly program: readonly string[];
  /** The directory of the relay's sockets; only this daemon uses it. */
  readonly directory: string;
  /** The engine's socket. */
  readonly enginePath: string;
}

export class DockerSocket {
  readonly #options: DockerSocketOptions;
  readonly #sockets: ReturnType<typeof relaySockets>;
  /** Task id → the task's service, for each task that uses the socket. */
  readonly #users = new Map<string, string>();
  /** The control connection to the relay. It closes when the relay exits. */
  #relay: Socket | undefined;
  /** Serializes starting, finding and stopping the relay. */
  readonly #inTurn = pLimit(1);

  constructor(options: DockerSocketOptions) {
    this.#options = options;
    this.#sockets = relaySockets(options.directory);
  }

  /**
   * Returns the task with its socket mount replaced, or undefined when the task needs no replacement. Rejects when the socket
   * can't be opened.
   */
  async attach(task: WireTask): Promise<WireTask | undefined> {
    const { enginePath } = this.#options;
    const wanted = wantedSocket(task, enginePath);
    if (wanted === undefined) return undefined;
    if (wanted === 'engine') {
      const path = currentEnginePath(enginePath);
      return path === enginePath ? undefined : withSocket(task, enginePath, path);
    }
    this.#use(task);
    await this.#inTurn(() => this.#open());
    return withSocket(task, enginePath, this.#sockets.task);
  }

  /** Registers a task whose container already exists. */
  adopt(task: WireTask): void {
    if (wantedSocket(task, this.#options.enginePath) !== 'cluster') return;
    this.#use(task);
    void this.#inTurn(() => this.#find());
  }

  /** To be called when a task's container is gone. */
  release(task: WireTask): void {
    if (wantedSocket(task, this.#options.enginePath) !== 'cluster') return;
    this.#users.delete(task.id ?? '');
    void this.#inTurn(() => this.#endUnused());
  }

  /** To be called when the daemon exits. The relay keeps running. */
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

  /** Finds the relay that an earlier shoald started. No relay exists if the tasks were created by a release without relays. */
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
    // Remove the socket files, so that a container that starts later does not mount a dead socket.
    this.#removeSockets();
    if (this.#users.size === 0) return;
    const services = [...new Set(this.#users.values())].sort();
    this.#options.log.error(
      { services },
      `shoal-relay has exited: running tasks of the listed services can no longer use their mounted Docker socket; replace the tasks with "${plainShoal} service update --force NAME"`,
    );
  }

  #removeSockets(): void {
    for (const path of [this.#sockets.control, this.#sockets.task]) rmSync(path, { force: true });
  }

  /** Gives the socket the same access permissions as the engine's socket. */
  #protect(): void {
    const { enginePath } = this.#options;
    try {
      chownSync(this.#sockets.task, -1, statSync(enginePath).gid);
      chmodSync(this.#sockets.task, socketMode);
    } catch (error) {
      throw new ShoalError(
        'unavailable',
        `can't determine the group that owns ${enginePath}: ${messageOf(error)}`,
      );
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
    log.info({ process: pid }, 'shoal-relay started for tasks that mount the Docker socket');
    return connection;
  }
}
