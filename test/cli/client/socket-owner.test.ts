import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { isOwnUser, peerUser } from '../../../cli/client/socket-owner.ts';

const nobody = 65_534;

describe('the owner of a connection', () => {
  for (const host of ['127.0.0.1', '::ffff:127.0.0.1']) {
    it(`is the user who connects to ${host}, and not root once that user has closed the socket`, async function () {
      if (process.getuid?.() !== 0) return this.skip();
      const server = createServer({ allowHalfOpen: true });
      await once(server.listen(0, '127.0.0.1'), 'listening');
      const script = `exec 3<>/dev/tcp/${host}/${(server.address() as AddressInfo).port}; read -r`;
      const client = spawn('bash', ['--norc', '-c', script], { uid: nobody, cwd: '/' });
      const [socket] = (await once(server, 'connection')) as [Socket];
      try {
        assert.equal(await peerUser(socket), nobody);
        client.stdin.end();
        await once(client, 'close');
        assert.equal(await peerUser(socket), undefined);
        assert.equal(await isOwnUser(socket), false);
      } finally {
        client.kill();
        socket.destroy();
        server.close();
      }
    });
  }
});
