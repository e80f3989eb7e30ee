import assert from 'node:assert/strict';
import { get, type IncomingMessage } from 'node:http';
import { jsonLines } from '../../../../proto/api/follow-progress.ts';
import type { Progress } from '../../../../proto/api/progress.ts';
import type { Task } from '../../../../proto/objects/objects.ts';
import { routeLabel } from '../../../../proto/routes/route.ts';
import { overlayLabels } from '../../dispatcher/endpoint-objects.ts';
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

  /** Returns how long the wait goes on after the health check has passed, which it does a second after the container's start. */
  async function heldMs({ confirmed = '2', Labels = {}, restarts = false } = {}): Promise<number> {
    const { host } = cluster;
    const { ID, Spec } = cluster.service('shop_web');
    const task = healthy(host.store.find('task', 'service', ID)[0]!);
    const ContainerStatus = { ContainerID: 'c', PID: 7, ExitCode: 0 };
    const report = (Status: Partial<Task['Status']>) =>
      host.apply([
        {
          op: 'merge',
          kind: 'task',
          id: task.ID,
          fields: { Status: { ...task.Status, ContainerStatus, ...Status } },
        },
      ]);
    const { Description } = host.store.get('node', host.nodeId)!;
    const Engine = { ...Description.Engine, Labels: overlayLabels };
    host.apply([
      { op: 'merge', kind: 'node', id: host.nodeId, fields: { Description: { ...Description, Engine } } },
      {
        op: 'merge',
        kind: 'service',
        id: ID,
        fields: { Spec: { ...Spec, Labels: { ...Spec.Labels, ...Labels } } },
      },
      { op: 'remove', kind: 'task', id: task.ID },
    ]);
    host.apply([
      {
        op: 'create',
        kind: 'task',
        object: { ...task, Status: { ...task.Status, ContainerStatus, State: 'starting' } },
      },
    ]);
    host.programmed = { nodes: [{ node_id: host.nodeId, watches: true, network: '2', confirmed }] };
    const stream = await follow(`services=${ID}&goal=healthy`);
    await stream.next();
    host.clock.advance(1_000);
    report({ State: 'running', ...(restarts && { Setbacks: 1 }) });
    const passedAtMs = host.clock.monotonicMs();
    assert.equal((await Array.fromAsync(stream)).at(-1)?.State, 'ready');
    return host.clock.monotonicMs() - passedAtMs;
  }

  it('counts the hold from the start of the container', async () => {
    assert.ok((await heldMs()) < 1_000);
  });

  for (const [reason, options] of [
    ['a node has not confirmed the task', { confirmed: '1' }],
    ['the service has a route', { Labels: { [routeLabel]: 'shop.example:80' } }],
    ['the container has started again', { restarts: true }],
  ] as const)
    it(`holds on after the health check if ${reason}`, async () => {
      assert.ok((await heldMs(options)) >= 1_000);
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
