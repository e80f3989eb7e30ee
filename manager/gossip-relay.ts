/**
 * Lets stock engines find each other. They expect the gossip of Docker's overlay networks at the managers' addresses,
 * port 7946, but our managers don't take part in it. A manager therefore forwards such a connection to another stock
 * worker. After that the engines know each other's addresses and communicate directly. The relay listens only while
 * there are stock workers, and does not read the data, which is encrypted with the cluster's network keys.
 */

import { createConnection, createServer, type Server, type Socket } from 'node:net';
import { dataPlaneOf } from '../proto/networks/data-plane.ts';
import { gossipPort } from '../proto/options/ports.ts';
import { messageOf } from '../proto/runtime/errors.ts';
import type { Clock, Log, Timer } from '../proto/runtime/runtime.ts';
import { peerAddress } from '../proto/syntax/host-port.ts';
import type { StoreEvent } from './model/store-event.ts';
import type { Store } from './store/store.ts';

const connectTimeoutMs = 3_000;
const retryListenMs = 30_000;

export interface GossipRelayOptions {
  readonly store: Store;
  /** Address to listen on, without a port. */
  readonly host: string;
  readonly port?: number;
  /** The port of the workers' gossip when it is not Docker's (in tests). */
  readonly workerPort?: number;
  readonly clock: Clock;
  readonly log: Log;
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

  /** Addresses of the stock workers that are up, without `source`. */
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
        'stock engines can’t find each other through this manager: their overlay networks need this port',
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
