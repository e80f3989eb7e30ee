import assert from 'node:assert/strict';
import type { ClusterClient } from '../../../cli/client/cluster-client.ts';
import { waitUntilStopped } from '../../../cli/commands/service/stopping-tasks.ts';
import type { ListedTask } from '../../../cli/output/task-table.ts';
import { realClock } from '../../../cli/runtime.ts';

describe('waiting for the containers of removed services', () => {
  it('ends when the node of a stopping task goes down', async () => {
    const task = { ID: 'task', NodeID: 'node', Status: { State: 'running' } } as ListedTask;
    const states = ['ready', 'down'];
    let polls = 0;
    const get = async (path: string) => {
      if (path === '/nodes/node')
        return { Description: { Hostname: 'h2' }, Status: { State: states.shift() } };
      assert.ok(++polls <= 2, 'it keeps waiting');
      return task;
    };
    await waitUntilStopped({ client: () => ({ get }) as unknown as ClusterClient, clock: realClock }, [task]);
    assert.deepEqual(states, []);
  });
});
