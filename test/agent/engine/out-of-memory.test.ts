/** Simulates an engine that records an out-of-memory kill shortly after the container has exited. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { appendFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { InspectAnswer } from '../../../agent/engine/docker/container-state.ts';
import { DockerEngine } from '../../../agent/engine/docker/docker-engine.ts';
import { NodeKills, victimOf } from '../../../agent/engine/docker/out-of-memory.ts';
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

describe('Docker Engine: the cause of a kill', () => {
  const [id, hostId] = ['a'.repeat(64), 'b'.repeat(64)];
  const record = (constraint: string, groups: string, priority = 6) =>
    `${priority},812,5204711,-;oom-kill:constraint=CONSTRAINT_${constraint},nodemask=(null),cpuset=/,mems_allowed=0,${groups},task=app,pid=7,uid=0\n`;
  const ofHost = `global_oom,task_memcg=/system.slice/docker-${id}.scope`;

  const records: [title: string, record: string, victim?: string][] = [
    ['the host’s memory', record('NONE', ofHost), id],
    ['the limit of all tasks', record('MEMCG', `oom_memcg=/tasks,task_memcg=/tasks/${id}`), id],
    [
      'a container that is the node',
      record('MEMCG', `oom_memcg=/${hostId},task_memcg=/${hostId}/docker/${id}`),
      id,
    ],
    ['the container’s own limit', record('MEMCG', `oom_memcg=/docker/${id},task_memcg=/docker/${id}/child`)],
    ['a program of the host', record('NONE', 'global_oom,task_memcg=/system.slice/cron.service')],
    ['a line that a program has written', record('NONE', ofHost, 14)],
  ];
  for (const [title, text, victim] of records)
    it(`is ${victim ? '' : 'not '}the node for ${title}`, () => assert.equal(victimOf(text), victim));

  const answer = (State: object, Memory = 0) => ({ Id: id, HostConfig: { Memory }, State }) as InspectAnswer;
  const at = (offsetMs: number) => new Date(realClock.now() + offsetMs).toISOString();

  it('counts for the run in which the kernel has logged it, also if the container has a limit', () => {
    const folder = mkdtempSync(join(tmpdir(), 'shoal-kills-'));
    const [log, stop] = [join(folder, 'kmsg'), new AbortController()];
    try {
      const kills = new NodeKills(realClock);
      const run = answer({ StartedAt: at(-60_000) }, 2 ** 30);
      writeFileSync(log, record('NONE', ofHost));
      kills.follow(stop.signal, log);
      assert.equal(kills.hasHit(run), false, 'a record of unknown age');
      assert.equal(kills.hasHit(answer({ StartedAt: '0001-01-01T00:00:00Z' })), false, 'not started yet');
      assert.equal(kills.lastKillAt(run), undefined);
      appendFileSync(log, record('MEMCG', `oom_memcg=/docker/${id},task_memcg=/docker/${id}`));
      assert.deepEqual([kills.hasHit(run), typeof kills.lastKillAt(run)], [false, 'number'], 'its own limit');
      assert.equal(kills.lastKillAt(answer({ StartedAt: at(60_000) })), undefined, 'the next run');
      appendFileSync(log, record('NONE', ofHost));
      assert.equal(kills.hasHit(run), true);
      assert.equal(kills.hasHit(answer({ StartedAt: at(60_000) })), false, 'the next run');
    } finally {
      stop.abort();
      rmSync(folder, { recursive: true });
    }
  });

  it('is the node for a container without a limit, even without the kernel’s log', () => {
    const kills = new NodeKills(realClock);
    const killed = { StartedAt: at(-60_000), FinishedAt: at(0), OOMKilled: true, ExitCode: 137 };
    assert.deepEqual([kills.hasHit(answer(killed, 2 ** 30)), kills.hasHit(answer(killed))], [false, true]);
    assert.deepEqual([...kills.all().keys()], [id]);
  });
});
