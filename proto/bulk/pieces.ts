/** Reads a stream of bulk data with constant memory, and gives up on a sender that has stopped. */
import type { Readable } from 'node:stream';
import { countDeadBytes } from '../runtime/dead-buffers.ts';
import { ShoalError } from '../runtime/errors.ts';
import { type Clock, within } from '../runtime/runtime.ts';

const silenceMs = 60_000;

/** Yields the stream's chunks, and leaves the stream open. Time spent by the consumer doesn't count towards the timeout. */
export async function* readPieces(stream: Readable, clock: Clock): AsyncGenerator<Buffer> {
  const pieces: AsyncIterator<Buffer> = stream.iterator({ destroyOnReturn: false });
  try {
    for (;;) {
      const next = await within(clock, silenceMs, pieces.next());
      if (!next) throw new ShoalError('timeout', `no data has arrived for ${silenceMs / 1000} s`);
      if (next.done) return;
      countDeadBytes(next.value.length);
      yield next.value;
    }
  } finally {
    // Don't await this call, because it waits for a read that is still in progress.
    pieces.return?.().catch(() => {});
  }
}
