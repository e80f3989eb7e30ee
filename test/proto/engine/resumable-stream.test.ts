/** Tests the stream that outlives its connections. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Duplex, Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { setImmediate as turn } from 'node:timers/promises';
import { ResumableStream } from '../../../proto/engine/resumable-stream.ts';
import { seededRandom } from '../../simulation/effects/random.ts';

/** Connects two streams. The connection breaks, also within a message, when `limit` bytes have passed. */
async function connect(left: ResumableStream, right: ResumableStream, limit = Number.POSITIVE_INFINITY) {
  let remaining = limit;
  const ends: Duplex[] = [1, 0].map(
    (other) =>
      new Duplex({
        read() {},
        write(chunk: Buffer, _encoding, done) {
          ends[other]!.push(chunk.subarray(0, Math.max(0, Math.min(remaining, chunk.length))));
          remaining -= chunk.length;
          setImmediate(() => (remaining < 0 ? this.destroy(new Error('broken')) : done()));
        },
        destroy(error, done) {
          ends[other]!.destroy();
          done(error);
        },
      }),
  );
  await Promise.all([left.carryOn(ends[0]!), right.carryOn(ends[1]!)]);
}

const chunks = (bytes: Buffer, size = 50_000) =>
  Array.from({ length: Math.ceil(bytes.length / size) }, (_, at) =>
    bytes.subarray(at * size, (at + 1) * size),
  );

describe('a resumable stream', function () {
  this.timeout(60_000);

  it('delivers each byte once in both directions, and the outcome last, wherever its connections break', async () => {
    const random = seededRandom(1);
    const sent = Buffer.from(Uint32Array.from({ length: 3_000_000 }, (_, at) => at).buffer);
    const client = new ResumableStream();
    const program = new ResumableStream();
    program.once('end', () => {
      program.outcome = { exitCode: 3 };
    });
    Readable.from(chunks(sent)).pipe(client);
    program.pipe(program);
    const received = buffer(client).finally(() => client.destroy());
    let connections = 0;
    for (; !client.destroyed; connections += 1)
      await connect(client, program, Math.floor(random.float() * 2e6));
    assert.ok((await received).equals(sent));
    assert.deepEqual(client.outcome, { exitCode: 3 });
    assert.ok(connections > 20, `${connections} connections`);
  });

  it('makes the writer wait for a reader that has stopped', async () => {
    const writer = new ResumableStream();
    const reader = new ResumableStream();
    void connect(writer, reader);
    const sent = Buffer.alloc(20_000_000);
    for (const chunk of chunks(sent)) writer.write(chunk);
    writer.end();
    for (let turns = 0; turns < 2_000; turns += 1) await turn();
    assert.ok(reader.readableLength < 5_000_000, `${reader.readableLength} bytes`);
    assert.equal((await buffer(reader)).length, sent.length);
  });

  it('fails instead of skipping what another reader has confirmed', async () => {
    const writer = new ResumableStream();
    void connect(writer, new ResumableStream().resume());
    for (const chunk of chunks(Buffer.alloc(6_000_000))) writer.write(chunk);
    await once(writer.end(), 'finish');
    const late = new ResumableStream();
    void connect(writer, late);
    await assert.rejects(buffer(late), { code: 'corrupted' });
  });
});
