import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import { Admission, isClosedByPeer } from '../../../proto/rpc/connection-admission.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import { waitFor } from '../../agent/wait.ts';

const boundMs = 10_000;

describe('admission of connections', () => {
  let server: Server;
  let admission: Admission;
  let nowMs: number;
  let turns: (() => void)[];
  let timers: (() => void)[];
  let admitted: string[];
  let clients: Socket[];

  beforeEach(async () => {
    nowMs = 0;
    turns = [];
    timers = [];
    admitted = [];
    clients = [];
    const clock: Clock = {
      now: () => nowMs,
      monotonicMs: () => nowMs,
      after: (_delayMs, action) => {
        timers.push(action);
        return { cancel: () => {} };
      },
      soon: (action) => turns.push(action),
    };
    server = createServer((socket) => {
      socket.once('data', (bytes) => admitted.push(bytes.toString()));
    });
    admission = new Admission(clock);
    admission.guard(server);
    server.listen(0, '127.0.0.1');
    await once(server, 'listening');
  });

  afterEach(() => {
    admission.close();
    for (const client of clients) client.destroy();
    server.close();
  });

  /** Opens a connection, and returns its client and server sockets. */
  const enter = async (name: string): Promise<{ client: Socket; socket: Socket }> => {
    const accepted = once(server, 'connection');
    const client = connect((server.address() as AddressInfo).port, '127.0.0.1');
    clients.push(client);
    client.on('error', () => {});
    client.write(name);
    const [socket] = await accepted;
    return { client, socket };
  };
  const turn = async (expected: readonly string[]): Promise<void> => {
    for (const action of turns.splice(0)) action();
    await waitFor(() => admitted.length >= expected.length, boundMs, `${expected} admitted`);
    assert.deepEqual(admitted.splice(0).sort(), [...expected].sort());
  };

  it('accepts the first connection at once, and then accepts the four newest connections in each turn of the event loop', async () => {
    for (const name of ['1', '2', '3', '4', '5', '6']) await enter(name);
    await turn(['1', '3', '4', '5', '6']);
    await turn(['2']);
    await turn([]);
    await enter('7');
    await turn(['7']);
  });

  it('accepts only two connections at a time while event loop turns are slow', async () => {
    await enter('1');
    nowMs = 100;
    admission.newcomers = () => 2;
    await turn(['1']);
    await enter('2');
    await turn([]);
    admission.newcomers = () => 1;
    server.emit('secureConnection');
    for (const action of timers.splice(0)) action();
    await turn(['2']);
  });

  it('drops closed connections, and reports when connections have waited too long', async () => {
    await enter('1');
    const gone = await enter('2');
    assert.equal(admission.isBehind(), false);
    nowMs = 1_000;
    assert.equal(admission.isBehind(), true);
    gone.client.end();
    await waitFor(() => isClosedByPeer(gone.socket), boundMs, 'the end of the connection to arrive');
    await enter('3');
    server.emit('secureConnection');
    await turn(['1', '3']);
    assert.ok(gone.socket.destroyed);
    assert.equal(admission.isBehind(), false);
  });
});
