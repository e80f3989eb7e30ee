/** Simulates an engine that records an out-of-memory kill shortly after the container has exited. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { DockerEngine } from '../../../agent/engine/docker/docker-engine.ts';
import { realClock, realRandom } from '../../../cli/runtime.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';

describe('Docker Engine: a container that was killed', () => {
  async function asked(
    memoryBytes: number,
    endedMsAgo: number,
    recordedAtLook = 2,
  ): Promise<{ oomKilled: boolean; looks: number }> {
    let looks = 0;
    const server = createServer((request, response) => {
      if (!request.url?.includes('/containers/')) return response.end('{}');
      looks += 1;
      const State = {
        Status: 'exited',
        Pid: 0,
        ExitCode: 137,
        OOMKilled: looks >= recordedAtLook,
        FinishedAt: new Date(realClock.now() - endedMsAgo).toISOString(),
      };
      const HostConfig = { Memory: memoryBytes };
      response.setHeader('Content-Type', 'application/json');
      return response.end(JSON.stringify({ Id: 'hog', Name: '/hog', Config: {}, HostConfig, State }));
    }).listen(0, '127.0.0.1');
    await once(server, 'listening');
    const address = `tcp://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const engine = new DockerEngine({ address, clock: realClock, random: realRandom, log: silentLog });
    const { oomKilled } = await engine.inspect('hog');
    server.close();
    server.closeAllConnections();
    return { oomKilled, looks };
  }

  it('is inspected again when it has just exited and may have exceeded its memory limit', async () => {
    assert.deepEqual(await asked(16 * 2 ** 20, 0), { oomKilled: true, looks: 2 });
  });

  it('is inspected repeatedly for a second when a busy engine records the out-of-memory kill late', async () => {
    assert.deepEqual(await asked(16 * 2 ** 20, 0, 4), { oomKilled: true, looks: 4 });
  });

  it('is not inspected again when it had no memory limit, or exited long ago', async () => {
    assert.deepEqual(await asked(0, 0), { oomKilled: false, looks: 1 });
    assert.deepEqual(await asked(16 * 2 ** 20, 60_000), { oomKilled: false, looks: 1 });
  });
});
