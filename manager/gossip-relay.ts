/**
 * Lets Docker Engine workers find each other. They expect to gossip about overlay networks on port 7946 of the managers, but
 * Shoal's managers don't gossip. A manager therefore forwards such a connection to another Docker Engine worker. After that the
 * engines know each other's addresses and communicate directly. The relay listens only while there are such workers, and does not
 * read the data, which is encrypted with the cluster's network keys.
 */

import { createConnection, createServer, type Server, type Socket } from 'node:net';
import { dataPlaneOf } from '../proto/networks/data-plane.ts';
import { gossipPort } from '../proto/options/ports.ts';
import { messageOf } from '../proto/runtime/errors.ts';
import type { ClockAndLog, Timer } from '../proto/runtime/runtime.ts';
import { peerAddress } from '../proto/syntax/host-port.ts';
import type { StoreEvent } from './model/store-event.ts';
import type { Store } from './store/store.ts';

const connectTimeoutMs = 3_000;
const retryListenMs = 30_000;

export interface GossipRelayOptions extends ClockAndLog {
  readonly store: Store;
  /** Address to listen on, without a port. */
  readonly host: string;
  readonly port?: number;
  /** Overrides Docker's gossip port for connections to workers. Only tests set it. */
  readonly workerPort?: number;
}

function concernsStockEngine(event: StoreEvent): boolean {
  return (
    event.kind === 'node' &&
    [event.object, event.previous].some((node) => node && dataPlaneOf(node).kind === 'docker')
  );
}

export class GossipRelay {
  readonly #options: GossipRelayOptions;
  readonly #sockets = new Set<Socket>();
  readonly #stopWatching: () => void;
  #server: Server | undefined;
  #retry: Timer | undefined;
  #nextWorker = 0;
  #isStopped = false;

  constructor(options: GossipRelayOptions) {
    this.#options = options;
    this.#stopWatching = options.store.onCommit((commit) => {
      if (commit.kind === 'restored' || commit.events.some(concernsStockEngine)) this.#update();
    });
    this.#update();
  }

  /** Closes everything. Resolves when the port is free. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#stopWatching();
    this.#retry?.cancel();
    await this.#close();
  }

  /** Returns the addresses of the Docker Engine workers that are up, except `source`. */
  #workers(source: string): string[] {
    return this.#options.store
      .list('node')
      .filter((node) => node.Status.State === 'ready' && dataPlaneOf(node).kind === 'docker')
      .map((node) => node.Status.Addr)
      .filter((address) => address !== '' && address !== source);
  }

  #update(): void {
    if (this.#isStopped) return;
    const isNeeded = this.#workers('').length > 0;
    if (isNeeded && !this.#server && !this.#retry) this.#listen();
    if (!isNeeded && this.#server) void this.#close();
  }

  #listen(): void {
    const { host, port = gossipPort, log, clock } = this.#options;
    const server = createServer((socket) => this.#accept(socket));
    this.#server = server;
    server.on('error', (error) => {
      log.warn(
        { address: `${host}:${port}`, error: messageOf(error) },
        'can’t listen on the gossip port, which stock engines need to find each other for their overlay networks',
      );
      this.#server = undefined;
      this.#retry = clock.after(retryListenMs, () => {
        this.#retry = undefined;
        this.#update();
      });
    });
    server.listen(port, host);
  }

  async #close(): Promise<void> {
    const server = this.#server;
    this.#server = undefined;
    for (const socket of this.#sockets) socket.destroy();
    if (server?.listening) await new Promise<void>((resolve) => server.close(() => resolve()));
  }

  #accept(socket: Socket): void {
    this.#track(socket);
    const source = peerAddress(socket.remoteAddress ?? '');
    const workers = this.#workers(source);
    this.#nextWorker += 1;
    const ordered = workers.map((_, at) => workers[(this.#nextWorker + at) % workers.length]!);
    socket.pause();
    this.#forward(socket, ordered);
  }

  /** Connects `socket` to the first of `workers` that responds. */
  #forward(socket: Socket, workers: readonly string[]): void {
    const [address, ...others] = workers;
    if (address === undefined || socket.destroyed) {
      socket.destroy();
      return;
    }
    const { clock, workerPort = gossipPort } = this.#options;
    const outgoing = createConnection({ host: address, port: workerPort });
    this.#track(outgoing);
    const limit = clock.after(connectTimeoutMs, () => outgoing.destroy(new Error('no answer')));
    const next = () => {
      limit.cancel();
      this.#forward(socket, others);
    };
    outgoing.once('error', next);
    outgoing.once('connect', () => {
      limit.cancel();
      outgoing.off('error', next);
      socket.pipe(outgoing).pipe(socket);
      socket.once('close', () => outgoing.destroy());
      outgoing.once('close', () => socket.destroy());
    });
  }

  #track(socket: Socket): void {
    this.#sockets.add(socket);
    socket.on('error', () => socket.destroy());
    socket.once('close', () => this.#sockets.delete(socket));
  }
}
