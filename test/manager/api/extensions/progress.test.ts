import assert from 'node:assert/strict';
import { get, type IncomingMessage } from 'node:http';
import { jsonLines } from '../../../../proto/api/follow-progress.ts';
import type { Progress } from '../../../../proto/api/progress.ts';
import type { Task } from '../../../../proto/objects/objects.ts';
import { TwoStacks } from '../access/two-stacks.ts';
import { testTask } from '../host.ts';

const healthy = (task: Task): Task => ({ ...task, Status: { ...task.Status, HasHealthCheck: true } });

describe('api: /swarm/progress', () => {
  let cluster: TwoStacks;
  beforeEach(async () => {
    cluster = await TwoStacks.start();
    cluster.host.clock.runShortTimers();
  });
  afterEach(() => cluster.close());

  async function follow(query: string) {
    const request = { socketPath: cluster.local.socketPath, path: `/swarm/progress?follow=1&${query}` };
    return jsonLines<Progress>(await new Promise<IncomingMessage>((resolve) => get(request, resolve)));
  }

  it('pushes a change, and ends once the goal has lasted', async () => {
    const { host } = cluster;
    const { ID } = cluster.service('shop_web');
    host.apply(
      host.store.find('task', 'service', ID).map((task) => ({ op: 'remove', kind: 'task', id: task.ID })),
    );
    const seen: string[] = [];
    for await (const { State, Services } of await follow('stack=shop&goal=healthy')) {
      if (seen.length === 0)
        host.apply([{ op: 'create', kind: 'task', object: healthy(testTask(host, ID)) }]);
      seen.push(`${State} ${Services[0]!.Done}`);
    }
    assert.deepEqual([...new Set(seen)], ['waiting 0', 'waiting 1', 'ready 1']);
  });

  it('streams only the counts of a large service', async () => {
    const { host } = cluster;
    const service = cluster.service('shop_web');
    const Spec = { ...service.Spec, Mode: { Replicated: { Replicas: 3_000 } } };
    host.apply([{ op: 'update', kind: 'service', object: { ...service, Spec } }]);
    const stream = await follow(`services=${service.ID}`);
    const { value } = await stream.next();
    await stream.return(undefined);
    assert.deepEqual([value.Services[0].Total, value.Services[0].Replicas], [3_000, []]);
  });

  it('shows a limited user nothing of another stack', async () => {
    const user = await cluster.user({ Role: 'view', Stacks: ['shop'] });
    const shown = async (query: string) => {
      const { Services, Deployment }: Progress = (await user.get(`/swarm/progress?${query}`)).json;
      return [Services.map(({ Name, Total }) => `${Name} ${Total}`), Deployment?.Number];
    };
    assert.deepEqual(await shown('stack=shop'), [['shop_web 1'], 2]);
    assert.deepEqual(await shown('stack=bank'), [[], undefined]);
    assert.deepEqual(await shown(`services=${cluster.service('bank_web').ID}`), [[], undefined]);
  });

  for (const [query, status, message] of [
    ['', 400, /name a stack or services/],
    ['stack=shop&goal=up', 400, /goal must be one of started, /],
    ['stack=shop&since=then', 400, /since must be a time/],
    ['stack=shop&deployment=0', 400, /deployment must be a number/],
    ['services=a&goal=outcome', 400, /needs the parameter stack/],
    ['stack=shop&deployment=9&follow=1', 404, /stack shop has no deployment 9/],
  ] as const)
    it(`refuses "${query}"`, async () => {
      const answer = await cluster.local.get(`/swarm/progress?${query}`);
      assert.equal(answer.status, status);
      assert.match(answer.json.message, message);
    });
});
