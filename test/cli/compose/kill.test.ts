import assert from 'node:assert/strict';
import type { ClusterClient } from '../../../cli/client/cluster-client.ts';
import { kill } from '../../../cli/commands/compose/lifecycle.ts';
import type { ServiceState } from '../../../cli/commands/compose/stack-state.ts';
import { realClock } from '../../../cli/runtime.ts';
import { type ErrorCode, ShoalError } from '../../../proto/runtime/errors.ts';

describe('shoal compose kill', () => {
  const state = {
    service: { ID: 'service', Spec: { Name: 'shop_web', Mode: { Replicated: { Replicas: 1 } } } },
    tasks: [{ ID: 'task', Slot: 1, DesiredState: 'running', Status: { State: 'running' } }],
    nodes: [],
  } as unknown as ServiceState;

  /** Returns the paths that the command posts to, when the request to kill fails with `code`. */
  async function postsAfter(code: ErrorCode, Labels = {}): Promise<string[]> {
    const paths: string[] = [];
    const post = async (path: string) => {
      paths.push(path);
      if (path.endsWith('/kill')) throw new ShoalError(code, 'the engine has refused');
    };
    const client = { post, get: async () => [] } as unknown as ClusterClient;
    const service = { ...state.service, Spec: { ...state.service.Spec, Labels } };
    await kill({ client: () => client, clock: realClock }, [{ ...state, service }], 'SIGKILL');
    return paths;
  }

  it('stops a service whose container has just exited', async () => {
    assert.deepEqual(await postsAfter('conflict'), ['/containers/task/kill', '/services/service/stop']);
  });

  it('ends the run of a scheduled job, and leaves its schedule on', async () => {
    const paths = await postsAfter('conflict', { 'shoal.cron': '@daily' });
    assert.deepEqual(paths, ['/services/service/end-runs', '/containers/task/kill']);
  });

  it('fails if the container may still run', () =>
    assert.rejects(postsAfter('unavailable'), { code: 'unavailable' }));
});
