/**
 * A link carries frames of bytes in both directions over a separate TLS connection to the cluster's port. Its application protocol (ALPN) distinguishes
 * it from gRPC and contains the protocol's version. Managers use links for their frequent messages, because a message on a gRPC stream costs several
 * times as much CPU time.
 *
 * In: frames, a connected socket. Out: each frame once and in order, and finally the reason why the link closed. On the wire a frame is its length (4
 * bytes, little-endian) and its bytes. An empty frame is a keepalive, which the accepting side answers with a keepalive. The link has no notion of
 * identities.
 */
import type { TLSSocket } from 'node:tls';
import { messageOf } from '../runtime/errors.ts';
import type { Clock, Timer } from '../runtime/runtime.ts';
import { parseLinkVersion } from './link-version.ts';

const headBytes = 4;
/** The largest accepted frame. Callers already reject messages above 64 MiB. */
const maxFrameBytes = 80 * 2 ** 20;
/** Frames up to this size are copied behind their header, so that both are sent in one TLS record. */
const maxCopiedBytes = 64 * 1024;
/** After a timeout, a busy event loop gets this much time to read pending data before the link is closed. */
const readMs = 100;
const keepaliveFrame = Buffer.alloc(headBytes);

/** Why a link closed: nothing listens at the address, the two sides have no common version, or any other reason. */
export type LinkEnd = 'not-listening' | 'no-common-version' | 'lost';

export interface LinkHandlers {
  /** Called when the first data from the other side has arrived. */
  opened?(): void;
  frame(bytes: Buffer): void;
  /** Called when frames can be sent: once both sides have agreed on a version, and again after each write() that returned false. */
  drained?(): void;
  /** Called when the other side has stopped sending but may still receive. Without this handler, the link then closes. */
  ended?(): void;
  /** Called once, after all other handlers. `problem` is a message for users. */
  closed(problem: string, end: LinkEnd): void;
}

export interface LinkTiming {
  readonly clock: Clock;
  /** A keepalive is sent after this time without data. The link is closed if no data arrives for another `timeoutMs`. */
  readonly timeMs: number;
  readonly timeoutMs: number;
  /** Returns the current multiplier for how long the other side may be silent. Defaults to 1. */
  readonly timeoutFactor?: (() => number) | undefined;
}

/** A link over a socket. `side` says whether this process opened or accepted the connection. */
export class Link {
  readonly #socket: TLSSocket;
  readonly #side: 'opening' | 'accepting';
  readonly #timing: LinkTiming;
  #version: number | undefined;
  #handlers: LinkHandlers | undefined;
  #timer: Timer | undefined;
  #receivedAtMs: number;
  #hasReceived = false;
  #isClosed = false;
  #problem: string | undefined;
  #end: LinkEnd = 'lost';
  /** The received parts of an incomplete frame. */
  #pieces: Buffer[] = [];
  #pieceBytes = 0;
  #neededBytes = headBytes;

  constructor(socket: TLSSocket, side: 'opening' | 'accepting', timing: LinkTiming) {
    this.#socket = socket;
    this.#side = side;
    this.#timing = timing;
    this.#receivedAtMs = timing.clock.monotonicMs();
    this.#version = parseLinkVersion(socket.alpnProtocol);
    socket.setNoDelay(true);
  }

  /** The protocol's version (link-version.ts); undefined until both sides have agreed. */
  get version(): number | undefined {
    return this.#version;
  }

  /** Call this once, before any data can arrive. */
  start(handlers: LinkHandlers): void {
    this.#handlers = handlers;
    const socket = this.#socket;
    socket.on('secureConnect', () => {
      this.#version = parseLinkVersion(socket.alpnProtocol);
      handlers.drained?.();
    });
    socket.on('data', (bytes: Buffer) => this.#received(bytes));
    socket.on('drain', () => handlers.drained?.());
    socket.on('error', (error: NodeJS.ErrnoException) => {
      if (error.code === 'ECONNREFUSED') this.#end = 'not-listening';
      if (error.code === 'ERR_SSL_TLSV1_ALERT_NO_APPLICATION_PROTOCOL') this.#end = 'no-common-version';
      this.#problem ??= messageOf(error);
    });
    // Node reads this property when the other side stops sending, so it can still be set here.
    if (handlers.ended !== undefined) (socket as { allowHalfOpen: boolean }).allowHalfOpen = true;
    socket.on('end', () => {
      if (handlers.ended === undefined) socket.end();
      else handlers.ended();
    });
    socket.on('close', () => this.#closed());
    this.#timer = this.#timing.clock.after(this.#timing.timeMs, () => this.#checkSilence());
    // An early keepalive shows the other side that the link is open before any data is sent.
    if (this.#side === 'accepting') this.#sendKeepalive();
  }

  /**
   * Sends a frame. If this returns false, the frame is still sent, but the caller should wait for drained() before the next
   * write. Does nothing on a closed link.
   */
  write(frame: Uint8Array): boolean {
    const socket = this.#socket;
    if (!socket.writable || frame.length === 0) return true;
    if (frame.length <= maxCopiedBytes) {
      const bytes = Buffer.allocUnsafe(headBytes + frame.length);
      bytes.writeUInt32LE(frame.length, 0);
      bytes.set(frame, headBytes);
      return socket.write(bytes);
    }
    const head = Buffer.allocUnsafe(headBytes);
    head.writeUInt32LE(frame.length, 0);
    socket.write(head);
    return socket.write(frame);
  }

  /** Sends what was written, then closes. */
  end(): void {
    this.#socket.end();
  }

  /** Closes at once. */
  destroy(): void {
    this.#socket.destroy();
  }

  #received(bytes: Buffer): void {
    this.#receivedAtMs = this.#timing.clock.monotonicMs();
    if (!this.#hasReceived) {
      this.#hasReceived = true;
      this.#handlers?.opened?.();
    }
    let rest = bytes;
    if (this.#pieceBytes > 0) {
      this.#pieces.push(bytes);
      this.#pieceBytes += bytes.length;
      if (this.#pieceBytes < this.#neededBytes) return;
      rest = Buffer.concat(this.#pieces, this.#pieceBytes);
      this.#pieces = [];
      this.#pieceBytes = 0;
    }
    this.#readFrames(rest);
  }

  /** Passes on the complete frames in `bytes` and keeps the rest. */
  #readFrames(bytes: Buffer): void {
    let at = 0;
    while (!this.#isClosed) {
      const has = bytes.length - at;
      const length = has < headBytes ? 0 : bytes.readUInt32LE(at);
      if (length > maxFrameBytes) {
        this.#fail(`a frame of ${length} bytes exceeds the size limit`);
        return;
      }
      this.#neededBytes = headBytes + length;
      if (has < this.#neededBytes) break;
      at += this.#neededBytes;
      if (length > 0) this.#handlers?.frame(bytes.subarray(at - length, at));
      else if (this.#side === 'accepting') this.#sendKeepalive();
    }
    if (at >= bytes.length) return;
    this.#pieces = [at === 0 ? bytes : bytes.subarray(at)];
    this.#pieceBytes = bytes.length - at;
  }

  #checkSilence(): void {
    if (this.#isClosed) return;
    const { clock, timeMs, timeoutMs, timeoutFactor } = this.#timing;
    const silentMs = clock.monotonicMs() - this.#receivedAtMs;
    // After this side has ended the link, it sends no keepalives and only receives the remaining answers. The link's owner
    // decides how long to wait for them.
    const hasEnded = this.#side === 'opening' && this.#socket.writableEnded;
    if (silentMs > (timeMs + timeoutMs) * (timeoutFactor?.() ?? 1) && !hasEnded) {
      const receivedAtMs = this.#receivedAtMs;
      this.#timer = clock.after(readMs, () => {
        if (this.#receivedAtMs === receivedAtMs) this.#fail(`no data for ${Math.round(silentMs)} ms`);
        else this.#checkSilence();
      });
      return;
    }
    if (this.#side === 'opening' && this.#hasReceived) this.#sendKeepalive();
    this.#timer = clock.after(timeMs, () => this.#checkSilence());
  }

  #sendKeepalive(): void {
    if (this.#socket.writable) this.#socket.write(keepaliveFrame);
  }

  #fail(problem: string): void {
    this.#problem ??= problem;
    this.#socket.destroy();
  }

  #closed(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#timer?.cancel();
    this.#handlers?.closed(this.#problem ?? 'the other side closed the connection', this.#end);
  }
}
