/** Tests the decoding of log streams in the format of Docker Engine 28. test/lab/comparison checks them with a real engine. */
import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { logLines } from '../../../agent/engine/stream-decoder.ts';

const time = '2026-01-02T03:04:05.000000006Z';
const part = 'x'.repeat(16 * 1024);

function frame(text: string): Buffer {
  const header = Buffer.from([1, 0, 0, 0, 0, 0, 0, 0]);
  header.writeUInt32BE(Buffer.byteLength(text), 4);
  return Buffer.concat([header, Buffer.from(text)]);
}

describe('engine/stream-decoder', () => {
  // The second part is longer than 16 KiB, because the engine replaces each half of a split character with U+FFFD.
  const texts = ['short\n', part, `\ufffd${part.slice(1)}`, `end ${time} \n`, part, '\n', 'last'];

  for (const isTerminal of [false, true]) {
    for (const hasDetails of [false, true]) {
      const title = `${isTerminal ? 'with' : 'without'} a terminal, ${hasDetails ? 'with' : 'without'} details`;
      it(`removes the prefix from each part of a long line: ${title}`, async () => {
        const messages = texts.map((text) => `${time} ${hasDetails ? 'tier=gold ' : ''}${text}`);
        const bytes = Buffer.concat(messages.map((text) => (isTerminal ? Buffer.from(text) : frame(text))));
        for (const size of [7, 5_000, bytes.length]) {
          const chunks = Array.from({ length: Math.ceil(bytes.length / size) }, (_, index) =>
            bytes.subarray(index * size, (index + 1) * size),
          );
          const found: string[] = [];
          for await (const line of logLines(Readable.from(chunks), { isTerminal, hasDetails })) {
            assert.equal(line.timestamp, time);
            assert.deepEqual(line.attributes, hasDetails ? { tier: 'gold' } : undefined);
            found.push(Buffer.from(line.data).toString());
          }
          assert.deepEqual(found, texts);
        }
      });
    }
  }
});
