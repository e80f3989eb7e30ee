import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type Server, type ServerResponse } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { ApiClient } from '../../../cli/client/api-client.ts';
import { realClock } from '../../../cli/runtime.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';

describe('the client, while a request has no response', () => {
  let folder: string;
  let server: Server;
  let client: ApiClient;
  let printed: string[];
  /** Emits an event for each request. The event's name is the request's path, and its argument is the response object. */
  const requests = new EventEmitter();
  const timers = new Set<() => void>();
  const clock: Clock = {
    ...realClock,
    after(_delayMs, action) {
      timers.add(action);
      return { cancel: () => void timers.delete(action) };
    },
  };
  const fireTimers = () => {
    for (const action of [...timers]) if (timers.delete(action)) action();
  };
  const next = async (path: string) => (await once(requests, path))[0] as ServerResponse;

  beforeEach(async () => {
    folder = mkdtempSync(join(tmpdir(), 'shoal-silent-'));
    const path = join(folder, 'api.sock');
    server = createServer((request, response) => requests.emit(request.url!, response)).listen(path);
    await once(server, 'listening');
    printed = [];
    client = new ApiClient({ kind: 'unix', path }, '', { clock, print: (line) => printed.push(line) });
  });
  afterEach(() => {
    server.close().closeAllConnections();
    rmSync(folder, { recursive: true });
  });

  it('reports that it is waiting when a ping also gets no response, and keeps waiting', async () => {
    const result = client.get('/nodes');
    const response = await next('/nodes');
    fireTimers();
    const ping = await next('/_ping');
    fireTimers();
    assert.match(
      printed.join('\n'),
      /^Waiting for the Shoal daemon at \S+api\.sock, which does not answer\..*$/,
    );
    response.end('[]');
    assert.deepEqual(await result, []);
    // An open ping would keep the program from exiting.
    await once(ping, 'close');
  });

  it('says nothing when the daemon answers a ping', async () => {
    const result = client.get('/nodes');
    const response = await next('/nodes');
    fireTimers();
    const ping = await next('/_ping');
    const closed = once(ping.socket!, 'close');
    ping.end('OK');
    await closed;
    fireTimers();
    response.end('[]');
    await result;
    assert.deepEqual(printed, []);
  });

  it('leaves no timer behind after a response or an error', async () => {
    const answered = client.get('/nodes');
    (await next('/nodes')).end('[]');
    await answered;
    assert.equal(timers.size, 0);
    const failed = client.get('/nodes');
    (await next('/nodes')).destroy();
    // The first attempt used the keep-alive connection, so the client retries the read.
    (await next('/nodes')).destroy();
    await assert.rejects(failed, /cannot connect/);
    assert.equal(timers.size, 0);
  });
});
