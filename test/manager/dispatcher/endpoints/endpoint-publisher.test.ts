import assert from 'node:assert/strict';
import {
  drainTimeoutMs,
  EndpointDrains,
  settleMs,
} from '../../../../manager/dispatcher/endpoints/endpoint-draining.ts';
import {
  maxQueriesPerNode,
  queryTimeoutMs,
} from '../../../../manager/dispatcher/endpoints/endpoint-publisher.ts';
import { problemsGapMs } from '../../../../manager/dispatcher/endpoints/node-problems.ts';
import type { EndpointsUpdate } from '../../../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import { asId, type NodeId, type ServiceId } from '../../../../proto/objects/ids.ts';
import type { Task } from '../../../../proto/objects/objects.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { shoaldLabels } from '../../../shoald-labels.ts';
import { settle } from '../../../simulation/effects/clock.ts';
import { TestBed, type TestSink } from '../cluster.ts';
import { networkId, overlayTask } from '../endpoint-objects.ts';
import { gatheredMs, Harness } from './harness.ts';

const endpointsOf = (update: EndpointsUpdate | undefined) =>
  (update?.services ?? []).flatMap(({ endpoints }) =>
    (endpoints ?? []).map(({ task_id, is_draining }) => `${task_id}${is_draining ? ' draining' : ''}`),
  );

describe('endpoints', () => {
  it('the first message has the full state: all networks with their peers, and all services with their addresses and endpoints', async () => {
    const bed = new Harness();
    const { sink } = await bed.watcher('n1');
    const [first] = sink.messages;
    assert.equal(first?.complete, true);
    assert.deepEqual(
      first?.networks?.map(({ id, gateways, vxlan_id, peers }) => [
        id,
        gateways,
        vxlan_id,
        peers?.map((peer) => peer.underlay),
      ]),
      [[networkId, ['10.1.0.251/24'], 4097, ['192.0.2.2']]],
    );
    assert.deepEqual(first?.services?.[0]?.networks?.[0]?.virtual_addresses, ['10.1.0.2']);
    assert.deepEqual(endpointsOf(first), ['t1', 't2']);
  });

  it('later messages have only new changes: the endpoint of a stopping task drains, and is removed when the task has ended', async () => {
    const bed = new Harness();
    const { sink } = await bed.watcher('n1');
    await bed.stopTask('t2');
    assert.deepEqual(sink.messages.slice(1).map(endpointsOf), [['t1', 't2 draining']]);
    bed.commit({
      op: 'merge',
      kind: 'task',
      id: asId('t2'),
      fields: { Status: { ...bed.task('t2').Status, State: 'shutdown' } },
    });
    await bed.pass(gatheredMs);
    assert.deepEqual(endpointsOf(sink.messages.at(-1)), ['t1']);
    bed.commit({ op: 'merge', kind: 'task', id: asId('t2'), fields: { Labels: { a: 'b' } } });
    await bed.pass(gatheredMs);
    assert.equal(sink.messages.length, 3);
  });

  it('are omitted for a node that is down', async () => {
    const bed = new Harness();
    const { sink } = await bed.watcher('n1');
    const { Status } = bed.node('n2');
    bed.commit({
      op: 'merge',
      kind: 'node',
      id: asId('n2'),
      fields: { Status: { ...Status, State: 'down' } },
    });
    await bed.pass(gatheredMs);
    assert.deepEqual(endpointsOf(sink.messages.at(-1)), ['t1']);
  });

  it('stay for a down node whose host is up, if no other task gets traffic', async () => {
    const bed = new Harness();
    const { sink } = await bed.watcher('n1');
    const Status = { ...bed.node('n2').Status, State: 'down', IsHostUp: true } as const;
    bed.commit({ op: 'merge', kind: 'node', id: asId('n2'), fields: { Status } });
    await bed.pass(gatheredMs);
    assert.deepEqual(endpointsOf(sink.messages.at(-1)), ['t1']);
    await bed.stopTask('t1');
    assert.deepEqual(endpointsOf(sink.messages.at(-1)), ['t1 draining', 't2']);
  });

  it('simultaneous changes are sent in one message, and the newest state is sent after a blocked send has finished', async () => {
    const bed = new Harness();
    const { sink } = await bed.watcher('n1');
    sink.isBlocked = true;
    for (const number of [3, 4, 5]) {
      bed.commit({
        op: 'create',
        kind: 'task',
        object: overlayTask(`t${number}`, 'n2', `10.1.0.${10 + number}`),
      });
    }
    await bed.pass(gatheredMs);
    bed.commit({ op: 'create', kind: 'task', object: overlayTask('t6', 'n2', '10.1.0.16') });
    await bed.pass(gatheredMs);
    assert.equal(sink.messages.length, 2);
    sink.unblock();
    await bed.pass(gatheredMs);
    assert.equal(sink.messages.length, 3);
    assert.deepEqual(endpointsOf(sink.messages.at(-1)), ['t1', 't2', 't3', 't4', 't5', 't6']);
  });
});

describe('the list of nodes that have programmed an endpoint', () => {
  const published = (bed: Harness) => bed.dispatcher.endpoints.programmed(asId(networkId));
  /** Returns what each node has programmed of the network and the service. */
  const heldBy = (bed: Harness) =>
    (published(bed).nodes ?? []).map(({ node_id, watches, confirmed = '', network = '', services }) => {
      const holds = (revision = '') => revision !== '' && Number(confirmed) >= Number(revision);
      if (watches !== true) return `${node_id} silent`;
      return `${node_id}${holds(network) ? ' network' : ''}${holds(services?.service1) ? ' service' : ''}`;
    });

  it('is derived from the updates that each node received and confirmed', async () => {
    const bed = new Harness();
    assert.deepEqual(heldBy(bed), ['n1 silent', 'n2 silent']);
    const [one, two] = [await bed.watcher('n1'), await bed.watcher('n2')];
    assert.deepEqual(heldBy(bed), ['n1', 'n2']);
    await one.confirm();
    await two.confirm();
    assert.deepEqual(heldBy(bed), ['n1 network service', 'n2 network service']);
    assert.deepEqual(
      published(bed).services?.map(({ name, endpoints }) => [name, endpoints?.length]),
      [['web', 2]],
    );
    two.handle.close();
    assert.deepEqual(heldBy(bed), ['n1 network service', 'n2 silent']);
  });

  it('excludes a node after a change until the node confirms it, and ignores unrelated changes', async () => {
    const bed = new Harness();
    const [one, two] = [await bed.watcher('n1'), await bed.watcher('n2')];
    await one.confirm();
    await two.confirm();
    const stopping = bed.stopTask('t1');
    assert.deepEqual(heldBy(bed), ['n1 network', 'n2 network'], 'nobody was told yet');
    await stopping;
    await one.confirm();
    assert.deepEqual(heldBy(bed), ['n1 network service', 'n2 network']);
    await two.confirm();
    bed.commit({ op: 'merge', kind: 'task', id: asId('t2'), fields: { Labels: { a: 'b' } } });
    await bed.pass(gatheredMs);
    assert.deepEqual(heldBy(bed), ['n1 network service', 'n2 network service']);
  });
});

describe('the programming latency', () => {
  it('is measured from a change to each node’s confirmation, except for a node’s first update', async () => {
    const bed = new Harness();
    const [one, two] = [await bed.watcher('n1'), await bed.watcher('n2')];
    await one.confirm();
    await two.confirm();
    assert.deepEqual(bed.convergenceMs, []);
    const stopping = bed.stopTask('t1');
    await stopping;
    one.handle.report({ revision: one.sink.messages.at(-1)?.revision ?? '' });
    assert.deepEqual(bed.convergenceMs, [gatheredMs]);
    await bed.pass(100);
    two.handle.report({ revision: two.sink.messages.at(-1)?.revision ?? '' });
    two.handle.report({ revision: two.sink.messages.at(-1)?.revision ?? '' });
    assert.deepEqual(bed.convergenceMs, [gatheredMs, gatheredMs + 100]);
  });
});

describe('a query to a node’s data plane', () => {
  const ask = (bed: Harness, nodeId = 'n1') =>
    bed.dispatcher.endpoints.query(asId(nodeId), { difference: {} }).then(
      ({ operations }) => `answer ${operations?.join()}`,
      (error: Error) => error.message,
    );
  const questionsOf = ({ sink }: { sink: TestSink<EndpointsUpdate> }) =>
    sink.messages.flatMap(({ question }) => question ?? []);

  it('gets the response of the queried node, in whatever order responses arrive', async () => {
    const bed = new Harness();
    const [one, two] = [await bed.watcher('n1'), await bed.watcher('n2')];
    const answers = [ask(bed), ask(bed)];
    const [first, second] = questionsOf(one);
    assert.notEqual(first?.id, second?.id);
    two.handle.report({ answer: { question_id: first?.id, operations: ['forged'] } });
    one.handle.report({ answer: { question_id: second?.id, operations: ['2'] } });
    one.handle.report({ answer: { question_id: first?.id, operations: ['1'] } });
    one.handle.report({ answer: { question_id: first?.id, operations: ['again'] } });
    assert.deepEqual(await Promise.all(answers), ['answer 1', 'answer 2']);
  });

  it('fails with a reason when the node fails, times out, disconnects or was never connected', async () => {
    const bed = new Harness(3);
    const one = await bed.watcher('n1');
    assert.match(await ask(bed, 'n2'), /^can't query node h2: its agent is not connected/);
    bed.commit({
      op: 'merge',
      kind: 'node',
      id: asId('n3'),
      fields: { Status: { State: 'down', Addr: '' } },
    });
    assert.match(await ask(bed, 'n3'), /^can't query node h3: it is down/);
    const failing = ask(bed);
    one.handle.report({ answer: { question_id: questionsOf(one)[0]?.id, error: 'nft: broken' } });
    assert.equal(await failing, "can't query node h1: nft: broken");
    const silent = ask(bed);
    await bed.pass(queryTimeoutMs);
    assert.match(await silent, /^can't query node h1: its agent did not answer within 8 s/);
    const leaving = ask(bed);
    one.handle.close();
    assert.match(
      await leaving,
      /^can't query node h1: the connection between its agent and the leader ended/,
    );
  });

  it('is refused when too many queries are open', async () => {
    const bed = new Harness();
    const one = await bed.watcher('n1');
    const all = Array.from({ length: maxQueriesPerNode + 1 }, () => ask(bed));
    assert.match((await all.at(-1))!, /16 queries are waiting/);
    one.handle.close();
    await Promise.all(all);
  });
});

describe('the problems of a data plane', () => {
  const problem = { message: 'port 80/tcp is held by another program', service_id: 'service1' };
  const told = { revision: '1', problems_known: true, problems: [problem] };
  const wordsOf = (bed: Harness) => (bed.node('n1').Problems ?? []).map(({ Message }) => Message);

  it('are stored in the node’s record until they are resolved, even across agent restarts and leader changes', async () => {
    const bed = new Harness();
    const { handle } = await bed.watcher('n1');
    handle.report(told);
    await settle();
    assert.deepEqual(wordsOf(bed), [problem.message]);
    bed.changeLeader();
    const next = await bed.watcher('n1');
    // The restarted agent has not read its kernel's state yet.
    next.handle.report({ revision: '1' });
    await bed.pass(problemsGapMs);
    assert.deepEqual(wordsOf(bed), [problem.message]);
    next.handle.report({ ...told, problems: [] });
    await bed.pass(problemsGapMs);
    assert.deepEqual(wordsOf(bed), []);
  });

  it('are removed when a node comes back without a data plane', async () => {
    const bed = new Harness();
    const { handle } = await bed.watcher('n1');
    handle.report(told);
    await bed.pass(problemsGapMs);
    await bed.agent('n1');
    assert.deepEqual(wordsOf(bed), [problem.message]);
    await bed.agent('n1', shoaldLabels);
    assert.deepEqual(wordsOf(bed), []);
  });
});

describe('draining an endpoint', () => {
  it('ends shortly after the last node has confirmed the drain, and only then does the agent stop the task', async () => {
    const bed = new Harness();
    const agent = await bed.agent('n1');
    const [one, two] = [await bed.watcher('n1'), await bed.watcher('n2')];
    await bed.stopTask('t1');
    assert.deepEqual(agent.told(), ['t1 RUNNING']);
    await one.confirm();
    assert.ok(bed.isWithheld('t1'));
    two.handle.report({ revision: two.sink.messages.at(-1)?.revision ?? '' });
    await bed.pass(settleMs - 1);
    assert.ok(bed.isWithheld('t1'));
    await bed.pass(1);
    assert.deepEqual(agent.told(), ['t1 RUNNING', 't1 SHUTDOWN']);
  });

  it('is not confirmed when a node’s report refers to an earlier state', async () => {
    const bed = new Harness();
    const watchers = [await bed.watcher('n1'), await bed.watcher('n2')];
    const before = watchers.map(({ sink }) => sink.messages.at(-1));
    await bed.stopTask('t1');
    for (const [index, watcher] of watchers.entries()) await watcher.confirm(before[index]);
    assert.ok(bed.isWithheld('t1'));
    for (const watcher of watchers) await watcher.confirm();
    assert.ok(!bed.isWithheld('t1'));
  });

  it('waits for the nodes when a renamed service replaces the task’s service, which nodes learn in one update', async () => {
    const bed = new Harness();
    const watchers = [await bed.watcher('n1'), await bed.watcher('n2')];
    const old = bed.store.get('service', asId<ServiceId>('service1'))!;
    const Spec = { ...old.Spec, Name: 'renamed' };
    const Endpoint = { ...old.Endpoint, VirtualIPs: [] };
    bed.commit(
      { op: 'create', kind: 'service', object: { ...old, ID: asId('service2'), Spec, Endpoint } },
      { op: 'remove', kind: 'service', id: old.ID },
    );
    await bed.pass(gatheredMs);
    const { services, removed_services } = watchers[0]!.sink.messages.at(-1)!;
    assert.deepEqual([services?.map(({ id }) => id), removed_services], [['service2'], ['service1']]);
    await watchers[0]!.confirm();
    // The reaper stops the task in a later entry, which causes no further update.
    await bed.stopTask('t1');
    await bed.pass(settleMs);
    assert.ok(bed.isWithheld('t1'));
    await watchers[1]!.confirm();
    assert.ok(!bed.isWithheld('t1'));
    await bed.stopTask('t2');
    await bed.pass(settleMs);
    assert.ok(!bed.isWithheld('t2'), 'all nodes have confirmed the removal already');
  });

  it('has a time limit for nodes that do not respond', async () => {
    // The node must not be marked as down, because that would end the wait.
    const { clock } = new TestBed();
    const drained: string[] = [];
    const onDrained = ({ ID }: Task) => drained.push(ID);
    const drains = new EndpointDrains({ clock, log: silentLog, onDrained });
    const [one, two] = [asId<NodeId>('n1'), asId<NodeId>('n2')];
    drains.begin(overlayTask('t1', 'n1', '10.1.0.11'), [one, two], { addresses: [], graceMs: 0 });
    for (const node of [one, two]) drains.notified(node, 7);
    drains.confirmed(one, 7);
    await clock.run(drainTimeoutMs - 1);
    assert.deepEqual([drained, drains.isWithheld(asId('t1'))], [[], true]);
    await clock.run(1);
    assert.deepEqual([drained, drains.isWithheld(asId('t1'))], [['t1'], false]);
  });

  it('waits for a disconnected node until it has reconnected and confirmed', async () => {
    const bed = new Harness();
    const [one, two] = [await bed.watcher('n1'), await bed.watcher('n2')];
    await bed.stopTask('t1');
    await one.confirm();
    two.handle.close();
    await bed.pass(settleMs);
    assert.ok(bed.isWithheld('t1'));
    const again = await bed.watcher('n2');
    assert.deepEqual(endpointsOf(again.sink.messages[0]), ['t1 draining', 't2']);
    await again.confirm();
    assert.ok(!bed.isWithheld('t1'));
  });

  it('does not wait for a node that is down or removed', async () => {
    for (const how of ['down', 'removed'] as const) {
      const bed = new Harness(3);
      const watchers = [await bed.watcher('n1'), await bed.watcher('n2'), await bed.watcher('n3')];
      await bed.stopTask('t1');
      await watchers[0]?.confirm();
      await watchers[1]?.confirm();
      assert.ok(bed.isWithheld('t1'));
      if (how === 'removed') bed.commit({ op: 'remove', kind: 'node', id: asId('n3') });
      else {
        const { Status } = bed.node('n3');
        bed.commit({
          op: 'merge',
          kind: 'node',
          id: asId('n3'),
          fields: { Status: { ...Status, State: 'down' } },
        });
      }
      await bed.pass(settleMs);
      assert.ok(!bed.isWithheld('t1'), how);
    }
  });

  it('starts again under a new leader, and the agent is told to keep the task running until the drain ends', async () => {
    const bed = new Harness();
    await bed.watcher('n1');
    await bed.watcher('n2');
    await bed.stopTask('t1');
    bed.changeLeader();
    const agent = await bed.agent('n1');
    assert.deepEqual(agent.told(), ['t1 RUNNING']);
    const [one, two] = [await bed.watcher('n1'), await bed.watcher('n2')];
    await one.confirm();
    assert.deepEqual(agent.told(), ['t1 RUNNING']);
    await two.confirm();
    assert.deepEqual(agent.told(), ['t1 RUNNING', 't1 SHUTDOWN']);
  });

  it('has a time limit under a new leader, too', async () => {
    const bed = new Harness();
    await bed.stopTask('t1');
    bed.changeLeader();
    assert.ok(bed.isWithheld('t1'));
    // Nodes that do not connect to the new leader are marked as down.
    await bed.pass(10_000);
    assert.ok(!bed.isWithheld('t1'));
  });

  it('is skipped for a task that no node can reach', async () => {
    const bed = new Harness();
    const starting = { ...overlayTask('t9', 'n1', '10.1.0.19'), Status: { ...bed.task('t1').Status } };
    bed.commit({
      op: 'create',
      kind: 'task',
      object: { ...starting, Status: { ...starting.Status, State: 'starting' } },
    });
    await bed.stopTask('t9');
    assert.ok(!bed.isWithheld('t9'));
  });
});
