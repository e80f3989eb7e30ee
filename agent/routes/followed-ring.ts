/**
 * Reads one worker's ring as HAProxy writes it. In: a connection on which the worker sends the ring. Out: batches of lines. If the reader is too slow,
 * HAProxy drops new lines, and never delays a request. A replaced worker does not exit while the connection is open.
 */
import type { Socket } from 'node:net';
import { type Clock, delay, within } from '../../proto/runtime/runtime.ts';

/** Lines gather for this long. A read returns about 64 kB, so this also bounds what a flood of errors costs shoald. */
const pauseMs = 100;
/** A read of this size shows that more lines are waiting. */
const backlogLength = 32_768;
const closeTimeoutMs = 2_000;

export interface FollowedRingOptions {
  readonly clock: Clock;
  /** Whether to read without pauses while lines are waiting. */
  readonly keepsUp: boolean;
  readonly onLines: (lines: string[]) => void;
}

export class FollowedRing {
  readonly #socket: Socket;
  readonly #options: FollowedRingOptions;
  readonly #ended: Promise<void>;

  constructor(socket: Socket, options: FollowedRingOptions) {
    this.#socket = socket;
    this.#options = options;
    // The connection fails when its worker dies, which the next check of HAProxy reports.
    this.#ended = this.#read().catch(() => {});
  }

  get isOpen(): boolean {
    return !this.#socket.destroyed;
  }

  /** HAProxy answers a half-close with the remaining lines. After any input, HAProxy 2.6 would keep the connection open for ever. */
  async close(): Promise<void> {
    if (this.isOpen) this.#socket.end();
    await within(this.#options.clock, closeTimeoutMs, this.#ended);
    this.#socket.destroy();
  }

  async #read(): Promise<void> {
    const { clock, keepsUp, onLines } = this.#options;
    let rest = '';
    for await (const text of this.#socket.setEncoding('utf8')) {
      const lines = (rest + text).split('\n');
      rest = lines.pop()!;
      onLines(lines);
      const isUrgent = this.#socket.writableEnded || (keepsUp && text.length >= backlogLength);
      if (!isUrgent) await delay(clock, pauseMs);
    }
  }
}
