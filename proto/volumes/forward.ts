/** Passes the bytes of a transfer from one stream to another. */
import type { Readable, Writable } from 'node:stream';
import type { Clock } from '../runtime/runtime.ts';

const maxQueuedBytes = 1024 * 1024;

/**
 * Returns a function for pieces that were written, which frees a buffer once they have covered all of it. Sockets may
 * put several pieces into one buffer, also those of other sockets. V8 would let about 100 MB of dead buffers pile up, and
 * then collect the whole heap. Node 20 can't free them earlier.
 */
function releaser(): (piece: Buffer) => void {
  let last: (ArrayBufferLike & { transfer?(length: number): unknown }) | undefined;
  let coveredBytes = 0;
  return ({ buffer, length }) => {
    coveredBytes = (buffer === last ? coveredBytes : 0) + length;
    last = buffer;
    if (length > 0 && coveredBytes === buffer.byteLength) last.transfer?.(0);
  };
}

/**
 * As `from.pipe(to)`, but everything that arrives in one turn of the event loop is written at once. TLS delivers pieces
 * of 16 KiB, and a system call for each would take most of the CPU time. When `to` closes, the rest of `from` is dropped.
 * Other listeners of `from` must not keep its pieces.
 */
export function forward(from: Readable, to: Writable, clock: Clock): void {
  const release = releaser();
  const flush = (): void => to.uncork();
  from.on('data', (bytes: Buffer) => {
    if (!to.writable) return;
    if (clock.soon && !to.writableCorked) {
      to.cork();
      clock.soon(flush);
    }
    if (!to.write(bytes, (error) => error || release(bytes)) && to.writableLength >= maxQueuedBytes)
      from.pause();
  });
  for (const event of ['drain', 'finish', 'close']) to.on(event, () => from.resume());
  for (const event of ['end', 'close']) from.on(event, () => to.end());
  from.resume();
}
