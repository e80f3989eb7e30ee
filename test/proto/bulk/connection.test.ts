import assert from 'node:assert/strict';
import { Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { realClock } from '../../../cli/runtime.ts';
import { type Line, serveConnection } from '../../../proto/bulk/connection.ts';

describe('a connection for bulk data', () => {
  it('reads a first line whose pieces arrive together, and leaves the bytes after it', async () => {
    const socket = new Socket();
    let served: [Line, string] | undefined;
    const serving = serveConnection(
      socket,
      realClock,
      () => 'node',
      async (request) => {
        socket.push(null);
        served = [request, await text(socket)];
      },
    );
    for (const piece of ['{"volume"', ':"db"', '}\nfirst', ', second']) socket.push(piece);
    await serving;
    assert.deepEqual(served, [{ volume: 'db' }, 'first, second']);
  });
});
