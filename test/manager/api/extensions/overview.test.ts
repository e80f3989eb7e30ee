import assert from 'node:assert/strict';
import { ChangedRows } from '../../../../manager/api/extensions/overview/changed-rows.ts';
import { TwoStacks } from '../access/two-stacks.ts';
import { testTask } from '../host.ts';

describe('api: overview and usage', () => {
  let cluster: TwoStacks;
  beforeEach(async () => {
    cluster = await TwoStacks.start();
  });
  afterEach(() => cluster.close());

  it('the overview sends a changed task with its service, and sends the task again when its reason changes as time passes', () => {
    const { host } = cluster;
    const rows = new ChangedRows(host.store, () => []);
    host.store.onCommit((commit) => commit.kind === 'changed' && rows.note(commit));
    const changedAt = (now: number) => {
      rows.checkReasons(now);
      return [...rows.take(now)][0]!.Changed;
    };
    assert.equal(changedAt(0).service?.length, 2);
    const Status = { State: 'pending', Message: '', Timestamp: '' } as const;
    const object = testTask(host, cluster.service('shop_web').ID, {
      Slot: 2,
      Status,
      DesiredState: 'ready',
      Private: { StartAt: 10 },
    });
    host.apply([{ op: 'create', kind: 'task', object }]);
    const { service, task } = changedAt(1);
    assert.deepEqual(
      service?.map(({ Name }) => Name),
      ['shop_web'],
    );
    assert.match(task![0]!.Reason!, /restart delay/);
    assert.deepEqual(changedAt(2), {});
    assert.doesNotMatch(changedAt(11).task![0]!.Reason!, /restart delay/);
  });

  it('a user sees only the resource usage of their own services', async () => {
    const { host, local } = cluster;
    const [shop, bank] = [cluster.service('shop_web').ID, cluster.service('bank_web').ID];
    host.usage.report(
      host.nodeId,
      [
        { id: shop, nano_cpus: 1 },
        { id: bank, nano_cpus: 10 },
      ],
      host.clock.now(),
      0,
    );
    host.usage.record(host.clock.now(), 0);
    for (const [query, sum] of Object.entries({
      '': 11,
      'node=m1': 11,
      'stack=bank': 10,
      'service=shop_web': 1,
    })) {
      assert.equal((await local.get(`/swarm/usage?${query}`)).json.History[0].NanoCPUs, sum, query);
    }
    const user = await cluster.user({ Stacks: ['shop'] });
    const { History, Latest } = (await user.get('/swarm/usage')).json;
    assert.deepEqual(History, [{ Time: host.clock.now() / 1000, NanoCPUs: 1, MemoryBytes: 0 }]);
    assert.deepEqual(Object.keys(Latest), [host.nodeId, shop]);
    assert.equal((await user.get('/swarm/usage?service=bank_web')).status, 404);
  });
});
