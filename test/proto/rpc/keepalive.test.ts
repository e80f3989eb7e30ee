import assert from 'node:assert/strict';
import { once } from 'node:events';
import {
  type ClientHttp2Session,
  connect,
  createSecureServer,
  type Http2SecureServer,
  type Http2Session,
} from 'node:http2';
import type { AddressInfo } from 'node:net';
import { pingSilentClients } from '../../../proto/rpc/keepalive.ts';
import { secureContextOptions } from '../../../proto/rpc/tls-context.ts';
import { waitFor } from '../../agent/wait.ts';
import { makeRoot } from '../certificates.ts';

describe('pings to clients', () => {
  let server: Http2SecureServer;
  let client: ClientHttp2Session;
  let accepted: Http2Session;
  let pings: number;
  let nowMs = 0;
  let step: (() => void) | undefined;

  /** Advances the clock without letting the event loop read any data. */
  function passSeconds(count: number): void {
    for (let second = 0; second < count; second += 1) {
      nowMs += 1_000;
      step!();
    }
  }

  const sendData = () => new Promise((resolve) => client.ping(resolve));

  beforeEach(async () => {
    const root = await makeRoot();
    server = createSecureServer(
      secureContextOptions(await root.issue({ nodeId: 'm', role: 'manager', clusterId: 'c' })),
    );
    const after = (delayMs: number, action: () => void) => {
      assert.equal(delayMs, 1_000);
      step = action;
      return {
        cancel() {
          step = undefined;
        },
      };
    };
    const clock = { after, now: () => nowMs, monotonicMs: () => nowMs };
    server.on('session', pingSilentClients(clock));
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const { port } = server.address() as AddressInfo;
    client = connect(`https://127.0.0.1:${port}`, { ca: root.pem, servername: 'swarm-manager' });
    pings = 0;
    client.on('error', () => {}).on('ping', () => pings++);
    [[accepted]] = await Promise.all([once(server, 'session'), once(client, 'remoteSettings')]);
    await sendData();
    passSeconds(1);
  });

  afterEach(async () => {
    client.destroy();
    server.close();
    await waitFor(() => step === undefined, 10_000, 'the timer ends with the last connection');
  });

  it('close the connection of a client that has sent nothing for 15 s', () => {
    passSeconds(14);
    assert.equal(accepted.destroyed, false);
    passSeconds(1);
    assert.equal(accepted.destroyed, true);
  });

  it('keep an idle connection whose client answers', async () => {
    const { bytesRead } = accepted.socket;
    passSeconds(10);
    await waitFor(() => accepted.socket.bytesRead > bytesRead, 10_000, 'the answer');
    passSeconds(10);
    assert.deepEqual([pings, accepted.destroyed], [1, false]);
  });

  it('keep a connection when the client’s answer is still unread because the event loop was blocked', () => {
    passSeconds(10);
    nowMs += 60_000;
    passSeconds(1);
    assert.equal(accepted.destroyed, false);
  });

  it('are not sent to a client that sends data', async () => {
    for (let round = 0; round < 5; round += 1) {
      passSeconds(9);
      await sendData();
    }
    assert.deepEqual([pings, accepted.destroyed], [0, false]);
  });
});
