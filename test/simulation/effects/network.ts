/**
 * Simulates the network between the machines of a cluster. Datagrams may be lost, duplicated or reordered. Calls and streams keep their order, as over
 * TCP, and fail when their path is cut for longer than the keepalive timeout. Each direction can be cut separately.
 */
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Random } from '../../../proto/runtime/runtime.ts';
import type { VirtualClock } from './clock.ts';
import type { SimulatedProcess } from './process.ts';

/** How long a connection survives after its network path is cut. */
const keepaliveMs = 2_000;
const retransmitMs = 200;

export interface Weather {
  /** The minimum and maximum delay in one direction. */
  readonly delayMs: readonly [number, number];
  readonly lossRate: number;
  readonly duplicateRate: number;
  /** The fraction of datagrams that are overtaken by later datagrams. */
  readonly reorderRate: number;
}

export const calm: Weather = { delayMs: [0.2, 1], lossRate: 0, duplicateRate: 0, reorderRate: 0 };

/** A process on a machine, as one end of a connection. */
export interface Endpoint {
  readonly machine: string;
  readonly process: SimulatedProcess;
}

export class Network {
  weather: Weather = calm;
  readonly #clock: VirtualClock;
  readonly #random: Random;
  /** When each path was cut, keyed by `from>to`. */
  readonly #cuts = new Map<string, number>();
  /** When each path was last repaired, keyed by `from>to`. */
  readonly #healed = new Map<string, number>();
  readonly #streams = new Set<StreamPipe<never>>();

  constructor(clock: VirtualClock, random: Random) {
    this.#clock = clock;
    this.#random = random;
  }

  isCut(from: string, to: string): boolean {
    return from !== to && this.#cuts.has(`${from}>${to}`);
  }

  /** Cuts the direction from `from` to `to`. */
  cut(from: string, to: string): void {
    const way = `${from}>${to}`;
    if (this.#cuts.has(way)) return;
    const sinceMs = this.#clock.monotonicMs();
    this.#cuts.set(way, sinceMs);
    this.#clock.after(keepaliveMs, () => {
      if (this.#cuts.get(way) !== sinceMs) return;
      for (const stream of [...this.#streams]) if (stream.uses(from, to)) stream.breakDown();
    });
  }

  heal(from: string, to: string): void {
    const way = `${from}>${to}`;
    if (this.#cuts.delete(way)) this.#healed.set(way, this.#clock.monotonicMs());
  }

  healAll(): void {
    for (const way of this.#cuts.keys()) this.#healed.set(way, this.#clock.monotonicMs());
    this.#cuts.clear();
  }

  /** Whether the path from `from` to `to` is cut or was repaired very recently. Messages on it may still be waiting for a keepalive timeout. */
  isUnsettled(from: string, to: string): boolean {
    const healedAtMs = this.#healed.get(`${from}>${to}`) ?? Number.NEGATIVE_INFINITY;
    return this.isCut(from, to) || this.#clock.monotonicMs() - healedAtMs <= keepaliveMs;
  }

  /** Sends a datagram. Returns false when it is lost. */
  datagram(from: string, to: string, arrive: () => void): boolean {
    const { lossRate, duplicateRate, reorderRate } = this.weather;
    if (this.isCut(from, to) || this.#random.float() < lossRate) return false;
    const copies = this.#random.float() < duplicateRate ? 2 : 1;
    for (let copy = 0; copy < copies; copy += 1) {
      const late = this.#random.float() < reorderRate ? this.#random.float() * 50 : 0;
      this.#clock.after(this.delayMs(from, to) + late, () => {
        if (!this.isCut(from, to)) arrive();
      });
    }
    return true;
  }

  /** Delivers a message over an established connection by calling `arrive`, or calls `lost` if the connection breaks. */
  carry(from: string, to: string, arrive: () => void, lost: () => void): void {
    const again = this.#random.float() < this.weather.lossRate ? retransmitMs : 0;
    this.#clock.after(this.delayMs(from, to) + again, () => {
      if (!this.isCut(from, to)) arrive();
      else this.#clock.after(keepaliveMs, lost);
    });
  }

  delayMs(from: string, to: string): number {
    const [least, most] = from === to ? calm.delayMs : this.weather.delayMs;
    return least + this.#random.float() * (most - least);
  }

  /**
   * Calls the process that `serverAt` finds on machine `to`. Rejects with 'unavailable' when there is no such process or the connection breaks, and with
   * 'timeout' after `timeoutMs`.
   */
  call<Server extends Endpoint, T>(
    client: Endpoint,
    to: string,
    serverAt: () => Server | undefined,
    timeoutMs: number,
    work: (server: Server) => T | Promise<T>,
  ): Promise<T> {
    return new Promise((resolve, reject) => {
      const { process, machine } = client;
      let isOver = false;
      const finish = (settle: () => void): void =>
        process.run(() => {
          if (isOver) return;
          isOver = true;
          timer.cancel();
          settle();
        });
      const broken = (): void => finish(() => reject(connectionBroke()));
      const timer = process.after(timeoutMs, () =>
        finish(() => reject(new ShoalError('timeout', 'deadline exceeded'))),
      );
      const answer = (settle: () => void): void => this.carry(to, machine, () => finish(settle), broken);
      const connected = serverAt();
      this.carry(
        machine,
        to,
        () => {
          const server = serverAt();
          if (server === undefined) {
            answer(() => reject(connectionRefused()));
            return;
          }
          // The server was restarted meanwhile, so the connection to it is gone.
          if (connected !== undefined && server !== connected) {
            answer(() => reject(connectionBroke()));
            return;
          }
          server.process.onDeath(() => answer(() => reject(connectionBroke())));
          server.process.run(() => {
            Promise.resolve()
              .then(() => work(server))
              .then(
                (value) => answer(() => resolve(value)),
                (error: unknown) => answer(() => reject(error)),
              );
          });
        },
        broken,
      );
    });
  }

  track(stream: StreamPipe<never>): void {
    this.#streams.add(stream);
  }

  forget(stream: StreamPipe<never>): void {
    this.#streams.delete(stream);
  }

  get clock(): VirtualClock {
    return this.#clock;
  }
}

export interface PipeEvents<Message> {
  onMessage(message: Message): void;
  onEnd(error: ShoalError | undefined): void;
}

/** A stream that delivers a server's messages to a client in order, until either side ends it or the connection breaks. */
export class StreamPipe<Message> {
  readonly #network: Network;
  readonly #client: Endpoint;
  readonly #to: string;
  readonly #events: PipeEvents<Message>;
  #lastArrivalMs = 0;
  #isOverForClient = false;
  #isOverForServer = false;
  #closeServer: (() => void) | undefined;

  constructor(network: Network, client: Endpoint, to: string, events: PipeEvents<Message>) {
    this.#network = network;
    this.#client = client;
    this.#to = to;
    this.#events = events;
    network.track(this as StreamPipe<never>);
    client.process.onDeath(() => this.cancel());
  }

  uses(from: string, to: string): boolean {
    const { machine } = this.#client;
    return (from === machine && to === this.#to) || (from === this.#to && to === machine);
  }

  /** Called by the server. `close` is called when the client has ended the stream or the connection broke. */
  accept(server: Endpoint, close: () => void): void {
    if (this.#isOverForServer) {
      close();
      return;
    }
    this.#closeServer = () => server.process.run(close);
    server.process.onDeath(() => {
      this.#isOverForServer = true;
      this.#network.carry(
        this.#to,
        this.#client.machine,
        () => this.#endClient(connectionBroke()),
        () => {},
      );
    });
  }

  /** Called by the server. Resolves when the server may send more. */
  send(message: Message): Promise<void> {
    return new Promise((resolve) =>
      this.#inOrder(() => {
        resolve();
        this.#client.process.run(() => {
          if (!this.#isOverForClient) this.#events.onMessage(message);
        });
      }, resolve),
    );
  }

  /** Called by the server to end the stream. */
  end(error?: ShoalError): void {
    this.#isOverForServer = true;
    this.#inOrder(
      () => this.#endClient(error),
      () => {},
    );
  }

  /** Called by the client to end the stream. */
  cancel(): void {
    if (this.#isOverForClient) return;
    this.#isOverForClient = true;
    const { machine } = this.#client;
    this.#network.carry(
      machine,
      this.#to,
      () => this.#endServer(),
      () => this.#endServer(),
    );
  }

  /** Ends the stream on both sides with an error. */
  breakDown(): void {
    this.#endServer();
    this.#endClient(connectionBroke());
  }

  #inOrder(arrive: () => void, lost: () => void): void {
    const { clock } = this.#network;
    const nowMs = clock.monotonicMs();
    const arrivalMs = Math.max(
      this.#lastArrivalMs,
      nowMs + this.#network.delayMs(this.#to, this.#client.machine),
    );
    this.#lastArrivalMs = arrivalMs;
    clock.after(arrivalMs - nowMs, () => {
      if (!this.#network.isCut(this.#to, this.#client.machine)) arrive();
      else {
        lost();
        clock.after(keepaliveMs, () => this.breakDown());
      }
    });
  }

  #endClient(error: ShoalError | undefined): void {
    this.#network.forget(this as StreamPipe<never>);
    this.#client.process.run(() => {
      if (this.#isOverForClient) return;
      this.#isOverForClient = true;
      this.#events.onEnd(error);
    });
  }

  #endServer(): void {
    this.#network.forget(this as StreamPipe<never>);
    if (this.#isOverForServer) return;
    this.#isOverForServer = true;
    this.#closeServer?.();
  }
}

/** Keeps a client's messages on a stream in order. Delivery starts when the server has accepted the stream, and stops at the first lost message. */
export class OrderedReports<Message> {
  readonly #queue: { readonly message: Message; hasArrived: boolean }[] = [];
  #deliver: ((message: Message) => void) | undefined;

  /** Returns the function to call when the message arrives. */
  add(message: Message): () => void {
    const entry = { message, hasArrived: false };
    this.#queue.push(entry);
    return () => {
      entry.hasArrived = true;
      this.#flush();
    };
  }

  deliverTo(deliver: (message: Message) => void): void {
    this.#deliver = deliver;
    this.#flush();
  }

  #flush(): void {
    while (this.#deliver && this.#queue[0]?.hasArrived) this.#deliver(this.#queue.shift()!.message);
  }
}

export function connectionBroke(): ShoalError {
  return new ShoalError('unavailable', 'the connection broke');
}

export function connectionRefused(): ShoalError {
  return new ShoalError('unavailable', 'connection refused');
}
