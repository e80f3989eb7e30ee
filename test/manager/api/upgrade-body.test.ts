import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { bytesAfterHead } from '../../../manager/api/http/upgrade-body.ts';

describe('the body of a request with an upgrade', () => {
  const head =
    'POST / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 4\r\n\r\n';

  for (const early of [0, 2, 4, 6]) {
    it(`and the input after it are complete if ${early} bytes arrive with the head`, async () => {
      const server = createServer().listen(0, '127.0.0.1').unref();
      await once(server, 'listening');
      const client = connect((server.address() as AddressInfo).port, '127.0.0.1');
      const read = new Promise<Buffer>((resolve) => {
        server.on('upgrade', (request, stream, rest) => {
          resolve(bytesAfterHead(request, stream, rest));
          client.write('body, '.slice(early));
        });
      });
      client.write(head + 'body, '.slice(0, early));
      const [socket] = await once(server, 'connection');
      const first = await read;
      client.end('input');
      assert.equal(first + (await text(socket)), 'body, input');
      client.destroy();
      server.close();
    });
  }
});
