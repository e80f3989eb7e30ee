/** Passes the bytes of a transfer from one stream to another. */

import type { Readable, Writable } from 'node:stream';
import { countDeadBytes } from '../runtime/dead-buffers.ts';
import type { Clock } from '../runtime/runtime.ts';

const maxQueuedBytes = 1024 * 1024;

/**
 * Like `from.pipe(to)`, but everything that arrives in one turn of the event loop is written at once. TLS delivers pieces of 16
 * KiB, and a system call for each would take most of the CPU time. When `to` closes, the rest of `from` is dropped.
 */
export function forward(from: Readable, to: Writable, clock: Clock): void {
  const flush = (): void => to.uncork();
  from.on('data', (bytes: Buffer) => {
    countDeadBytes(bytes.length);
    if (!to.writable) return;
    if (clock.soon && !to.writableCorked) {
      to.cork();
      clock.soon(flush);
    }
    if (!to.write(bytes) && to.writableLength >= maxQueuedBytes) from.pause();
  });
  for (const event of ['drain', 'finish', 'close']) to.on(event, () => from.resume());
  for (const event of ['end', 'close']) from.on(event, () => to.end());
  from.resume();
}
