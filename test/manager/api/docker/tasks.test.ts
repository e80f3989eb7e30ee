/** Tests restart and rebalance requests that change a task at the same time as the managers. */
import assert from 'node:assert/strict';
import { newId, type TaskId } from '../../../../proto/objects/ids.ts';
import type { Task } from '../../../../proto/objects/objects.ts';
import { serviceSpec, succeeds, TwoStacks } from '../access/two-stacks.ts';
import { testNode, testTask } from '../host.ts';

describe('api: restart and rebalance requests during concurrent task changes', () => {
  let cluster: TwoStacks;
  beforeEach(async () => {
    cluster = await TwoStacks.start();
  });
  afterEach(() => cluster.close());

  const stored = (id: TaskId) => cluster.host.store.get('task', id)!;

  function createTask(service: string, fields: Partial<Task>): TaskId {
    const object = testTask(cluster.host, cluster.service(service).ID, fields);
    cluster.host.apply([{ op: 'create', kind: 'task', object }]);
    return object.ID;
  }

  const endedTask = () =>
    createTask('shop_web', { Status: { Timestamp: '', State: 'complete', Message: 'finished' } });

  it('a restart request does not overwrite a change that was applied to the task just before', async () => {
    const { host } = cluster;
    const id = endedTask();
    const user = await cluster.user({ Stacks: ['shop'] });
    host.beforeNextCommit(() =>
      host.apply([{ op: 'merge', kind: 'task', id, fields: { DesiredState: 'shutdown' } }]),
    );
    await succeeds(user.post(`/tasks/${id}/restart`));
    const { IsRestartRequested, History } = stored(id).Private;
    assert.equal(IsRestartRequested, true);
    assert.deepEqual(
      History?.map(({ Desired }) => Desired),
      ['running', 'shutdown'],
    );
  });

  it('a restart request gets 404 when the task is removed concurrently', async () => {
    const id = endedTask();
    cluster.host.beforeNextCommit(() => cluster.host.apply([{ op: 'remove', kind: 'task', id }]));
    assert.equal((await cluster.local.post(`/tasks/${id}/restart`)).status, 404);
  });

  it('a rebalance does not overwrite changes that were applied to the tasks just before', async () => {
    const { host, local } = cluster;
    await succeeds(
      local.post('/services/create', {
        ...serviceSpec('web', undefined),
        Mode: { Replicated: { Replicas: 2 } },
      }),
    );
    const ids = [1, 2].map((Slot) => createTask('web', { Slot }));
    host.apply([{ op: 'create', kind: 'node', object: testNode(newId(host.random), 'w1', 'worker') }]);
    const Status = { ...stored(ids[0]!).Status, Message: 'files renewed' };
    host.beforeNextCommit(() =>
      host.apply(ids.map((id) => ({ op: 'merge', kind: 'task', id, fields: { Status } }))),
    );
    const [{ TaskID }] = (await succeeds(local.post('/services/web/rebalance'))).json.Moves;
    const { Move, History } = stored(TaskID).Private;
    assert.ok(Move);
    assert.equal(History?.at(-1)?.Text, 'files renewed');
  });
});
