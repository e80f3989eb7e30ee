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
  const bytes = Buffer.allocUnsafe(headerBytes + data.length);
  bytes.writeUInt32LE(stream, 0);
  bytes.writeUInt32BE(data.length, 4);
  bytes.set(data, headerBytes);
  return bytes;
}

/** Yields the frames in `chunks`. A chunk may end in the middle of a frame. As in Docker, an incomplete last frame is dropped. */
export async function* frames(
  chunks: AsyncIterable<Uint8Array>,
): AsyncGenerator<{ readonly stream: number; readonly data: Buffer }> {
  let rest: Buffer = Buffer.alloc(0);
  for await (const chunk of chunks) {
    const bytes = rest.length === 0 && Buffer.isBuffer(chunk) ? chunk : Buffer.concat([rest, chunk]);
    let start = 0;
    while (bytes.length - start >= headerBytes) {
      const end = start + headerBytes + bytes.readUInt32BE(start + 4);
      if (bytes.length < end) break;
      yield { stream: bytes[start]!, data: bytes.subarray(start + headerBytes, end) };
      start = end;
    }
    rest = bytes.subarray(start);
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
