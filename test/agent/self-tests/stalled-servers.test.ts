import assert from 'node:assert/strict';
import type { HaproxyProcess } from '../../../agent/routes/haproxy-process.ts';
import type { Backend } from '../../../agent/routes/route-table.ts';
import { StalledServers } from '../../../agent/routes/stalled-servers.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';

type Look = readonly [connections: number, requests: number, responses: number];

describe('suspecting a route’s task', () => {
  const servers = new Map(['a', 'b'].map((server) => [server, 1]));
  const backends = [{ name: 'web', servers } as Partial<Backend> as Backend];
  const parse = (looks: string) =>
    looks.split(', ').map((look) => look.split(' ').map(Number) as unknown as Look);

  const cases: [title: string, looks: string, suspectedAt: number[]][] = [
    ['a busy task that answers', '1 5 4, 1 9 8, 1 12 11', []],
    ['a task that leaves further requests unanswered', '1 5 4, 2 6 4, 3 7 4', [1, 2]],
    ['a task whose client has given up', '1 5 4, 0 5 4, 0 5 4', [1]],
    ['a task with one long request', '1 5 4, 1 5 4, 1 5 4', [1]],
  ];
  for (const [title, looks, suspectedAt] of cases) {
    it(title, async () => {
      const clock = new VirtualClock();
      let look: Look;
      const ask = async (command: string) =>
        command === 'show servers conn'
          ? `web/a - - - - - ${look[0]}\n`
          : `# pxname,svname,stot,hrsp_1xx,hrsp_2xx,hrsp_3xx\nweb,a,${look[1]},0,${look[2]},0\n`;
      const stalled = new StalledServers({ ask } as Partial<HaproxyProcess> as HaproxyProcess, clock);
      const found = [];
      for (const [at, next] of parse(looks).entries()) {
        look = next;
        if ((await stalled.find(backends)).length > 0) found.push(at);
        await clock.run(3_000);
      }
      assert.deepEqual(found, suspectedAt);
    });
  }
});
