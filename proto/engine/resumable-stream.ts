/**
 * A stream of bytes in both directions that outlives its connections. The client of a one-off container is at one end, and shoal-hold at the other.
 * Each end keeps what it has sent until the other end confirms it, and sends it again on the next connection. The receiver skips what it already has.
 *
 * A message is a frame (stream-frames.ts) whose data begins with a position, which is the total size of the messages before it.
 */
import { Duplex } from 'node:stream';
import { ShoalError } from '../runtime/errors.ts';
import { frame, frames } from './stream-frames.ts';

/** A receipt has only a position, and confirms all messages before that position. */
const kinds = { data: 1, end: 2, receipt: 3 } as const;
const positionBytes = 6;
/** Writing waits while this much is unconfirmed. An end always reads its connection, so a receipt never waits behind data. */
const windowBytes = 4 * 1024 * 1024;
const receiptEveryBytes = windowBytes / 16;

/** Follows the last byte of a program's output. With `problem`, the output may be incomplete. */
export type Outcome = { readonly exitCode: number } | { readonly problem: string };

export class ResumableStream extends Duplex {
  /** The writer sets this before it ends the stream, and the reader has it when the stream has ended. */
  outcome: Outcome | undefined;
  #connection: Duplex | undefined;
  #unconfirmed: { readonly position: number; readonly bytes: Buffer }[] = [];
  #sent = 0;
  #received = 0;
  #lastReceipt = 0;
  #resumeWriting: (() => void) | undefined;

  constructor() {
    // The last messages may have to be sent again after both directions have ended.
    super({ autoDestroy: false });
  }

  /** Continues on `connection`, and closes the previous one. Resolves when `connection` has ended, for any reason. */
  async carryOn(connection: Duplex): Promise<void> {
    connection.on('error', () => connection.destroy());
    if (this.destroyed) return void connection.destroy();
    this.#connection?.destroy();
    this.#connection = connection;
    this.#transmit(message(kinds.receipt, this.#lastReceipt));
    for (const { bytes } of this.#unconfirmed) this.#transmit(bytes);
    try {
      for await (const { stream: kind, data } of frames(connection)) this.#receive(kind, data);
    } catch {
      // The next connection repeats what this one has lost.
    } finally {
      connection.destroy();
    }
  }

  override _write(chunk: Buffer, _encoding: BufferEncoding, done: () => void): void {
    this.#send(kinds.data, chunk);
    this.#resumeWriting = done;
    this.#resumeIfRoom();
  }

  override _final(done: () => void): void {
    this.#send(kinds.end, Buffer.from(JSON.stringify({ outcome: this.outcome })));
    done();
  }

  /** Receipts follow the reader, so a slow reader slows down the other end's writer. */
  override _read(): void {
    if (this.#received - this.#lastReceipt < receiptEveryBytes) return;
    this.#lastReceipt = this.#received;
    this.#transmit(message(kinds.receipt, this.#received));
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#connection?.destroy();
    done(error);
  }

  #send(kind: number, payload: Buffer): void {
    const bytes = message(kind, this.#sent, payload);
    this.#unconfirmed.push({ position: this.#sent, bytes });
    this.#sent += positionBytes + payload.length;
    this.#transmit(bytes);
  }

  #transmit(bytes: Buffer): void {
    if (this.#connection?.writable) this.#connection.write(bytes);
  }

  #receive(kind: number, data: Buffer): void {
    const position = data.readUIntBE(0, positionBytes);
    const payload = data.subarray(positionBytes);
    if (kind === kinds.receipt) {
      this.#unconfirmed = this.#unconfirmed.filter((kept) => kept.position >= position);
      this.#resumeIfRoom();
    } else if (position > this.#received) {
      this.destroy(new ShoalError('corrupted', 'another client has received a part of the stream'));
    } else if (position === this.#received) {
      this.#received += data.length;
      if (kind === kinds.end) this.outcome ??= JSON.parse(payload.toString()).outcome;
      this.push(kind === kinds.end ? null : payload);
    }
  }

  #resumeIfRoom(): void {
    const oldest = this.#unconfirmed[0]?.position ?? this.#sent;
    if (this.#sent - oldest >= windowBytes) return;
    const resume = this.#resumeWriting;
    this.#resumeWriting = undefined;
    resume?.();
  }
}

function message(kind: number, position: number, payload: Buffer = Buffer.alloc(0)): Buffer {
  const start = Buffer.alloc(positionBytes);
  start.writeUIntBE(position, 0, positionBytes);
  return frame(kind, Buffer.concat([start, payload]));
}
