/**
 * Limits how many new connections are accepted in each turn of the event loop, so that data on existing connections, such as
 * heartbeats, is read in between. A TLS handshake costs many times as much as a heartbeat. While the loop is busy, only a few
 * handshakes run at a time, because many at once would all exceed their clients' timeouts.
 *
 * In: accepted sockets. Out: the same sockets, for their TLS handshakes. The newest socket goes first, because older clients are
 * about to time out. Closed sockets are dropped.
 */
import type { Server, Socket } from 'node:net';
import type { Clock } from '../runtime/runtime.ts';

const maxPerTurn = 4;
/** If an event loop turn takes this long, the loop counts as busy for a while. */
const busyTurnMs = 50;
const busyForMs = 1_000;
const maxWhenBusy = 2;
const retryMs = 10;
/** A client that does not finish its handshake blocks other clients for at most this long. */
const longestHandshakeMs = 2_000;
/** If a connection waits longer than this, the process counts as overloaded. */
const behindMs = 250;

interface Waiting {
  readonly socket: Socket;
  readonly admit: () => void;
  readonly sinceMs: number;
}

export class Admission {
  readonly #clock: Clock;
  /** The waiting connections, in order of arrival. */
  readonly #waiting: Waiting[] = [];
  /** The start times of handshakes that are not complete. */
  #handshakes: number[] = [];
  #isTurnOver = true;
  #busyUntilMs = 0;
  /** The number of accepted clients that have not finished their first requests. */
  newcomers: () => number = () => 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Applies the admission limits to all future connections of `server`. */
  guard(server: Server): void {
    const listeners = server.listeners('connection');
    server.removeAllListeners('connection');
    server.on('connection', (socket: Socket) => {
      this.#enter(socket, () => {
        for (const listener of listeners) listener.call(server, socket);
      });
    });
    // These events mark the end of a handshake, whether it succeeded or failed.
    for (const event of ['secureConnection', 'tlsClientError']) {
      server.on(event, () => this.#handshakes.shift());
    }
  }

  /** Whether connections wait because this process is overloaded. */
  isBehind(): boolean {
    const first = this.#waiting[0];
    return first !== undefined && this.#clock.monotonicMs() - first.sinceMs > behindMs;
  }

  close(): void {
    for (const { socket } of this.#waiting.splice(0)) socket.destroy();
  }

  #enter(socket: Socket, admit: () => void): void {
    socket.on('error', dropError);
    this.#waiting.push({ socket, admit, sinceMs: this.#clock.monotonicMs() });
    if (this.#isTurnOver) this.#admitSome();
  }

  #admitSome(): void {
    this.#isTurnOver = false;
    const startedMs = this.#clock.monotonicMs();
    this.#handshakes = this.#handshakes.filter((sinceMs) => startedMs - sinceMs < longestHandshakeMs);
    for (let admitted = 0; admitted < maxPerTurn && this.#waiting.length > 0 && this.#canAdmit();) {
      const { socket, admit } = this.#waiting.pop()!;
      socket.off('error', dropError);
      if (isClosedByPeer(socket)) {
        socket.destroy();
        continue;
      }
      this.#handshakes.push(startedMs);
      admit();
      admitted += 1;
    }
    const next = (): void => {
      const nowMs = this.#clock.monotonicMs();
      if (nowMs - startedMs >= busyTurnMs) this.#busyUntilMs = nowMs + busyForMs;
      this.#isTurnOver = true;
      if (this.#waiting.length > 0) this.#admitSome();
    };
    if (this.#clock.soon && this.#canAdmit()) this.#clock.soon(next);
    else this.#clock.after(retryMs, next);
  }

  #canAdmit(): boolean {
    if (this.#clock.monotonicMs() >= this.#busyUntilMs) return true;
    return this.#handshakes.length + this.newcomers() < maxWhenBusy;
  }
}

function dropError(): void {}

/** Whether the peer has closed the socket. Node reports a close only after all data has been read, and TLS has not read the data yet. */
export function isClosedByPeer(socket: Socket): boolean {
  const { _readableState: state } = socket as unknown as { _readableState?: { ended?: boolean } };
  return socket.destroyed || state?.ended === true;
}
