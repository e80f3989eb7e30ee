/** Joins the small writes of one turn of the event loop, because a system call or an HTTP chunk costs more than all other work on a log line. */

/** The size of a pipe's buffer. The limit also lets the target report backpressure during a long turn. */
const largestWriteBytes = 64 * 1024;

export class JoinedWrites {
  readonly #target: { write(bytes: Buffer): unknown };
  #pieces: Uint8Array[] = [];
  #bytes = 0;

  constructor(target: { write(bytes: Buffer): unknown }) {
    this.#target = target;
  }

  write(piece: Uint8Array): void {
    if (this.#pieces.length === 0) process.nextTick(() => this.flush());
    this.#pieces.push(piece);
    this.#bytes += piece.length;
    if (this.#bytes >= largestWriteBytes) this.flush();
  }

  /** Call this before the target ends, and before other output that must come later. */
  flush(): void {
    if (this.#pieces.length === 0) return;
    const joined = Buffer.concat(this.#pieces, this.#bytes);
    this.#pieces = [];
    this.#bytes = 0;
    this.#target.write(joined);
  }
}
