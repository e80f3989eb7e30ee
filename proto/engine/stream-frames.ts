/**
 * Docker's format for the output of logs and commands without a terminal. A frame has a header of 8 bytes (the
 * stream's number, three zeros, the length), and then the data.
 */
import type { Writable } from 'node:stream';
import { waitForDrain } from '../rpc/backpressure.ts';

const headerBytes = 8;

/** The stream `system` carries errors of the daemon. */
export const streamNumbers = { stdout: 1, stderr: 2, system: 3 } as const;

export function frame(stream: number, data: Uint8Array): Buffer {
  const header = Buffer.alloc(headerBytes);
  header.writeUInt8(stream, 0);
  header.writeUInt32BE(data.length, 4);
  return Buffer.concat([header, data]);
}

/** Yields the frames in `chunks`. A chunk may end in the middle of a frame. As in Docker, an incomplete last frame is dropped. */
export async function* frames(
  chunks: AsyncIterable<Uint8Array>,
): AsyncGenerator<{ readonly stream: number; readonly data: Buffer }> {
  let rest: Buffer = Buffer.alloc(0);
  for await (const chunk of chunks) {
    rest = Buffer.concat([rest, chunk]);
    while (rest.length >= headerBytes) {
      const end = headerBytes + rest.readUInt32BE(4);
      if (rest.length < end) break;
      yield { stream: rest[0]!, data: rest.subarray(headerBytes, end) };
      rest = rest.subarray(end);
    }
  }
}

/** Writes the data of each frame to the stream that it names, with backpressure. Frames of the daemon are skipped. */
export async function demultiplex(
  chunks: AsyncIterable<Uint8Array>,
  stdout: Writable,
  stderr: Writable,
): Promise<void> {
  for await (const { stream, data } of frames(chunks)) {
    if (stream === streamNumbers.system) continue;
    const target = stream === streamNumbers.stdout ? stdout : stderr;
    if (!target.destroyed && !target.write(data)) await waitForDrain(target);
  }
}
