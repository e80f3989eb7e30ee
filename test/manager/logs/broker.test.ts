import assert from 'node:assert/strict';
import { LogBroker, nodeTimeoutMs } from '../../../manager/logs/broker.ts';
import { type LogOptions, wireLogOptions } from '../../../manager/logs/message-conversion.ts';
import type { SubscribeLogsMessage__Output } from '../../../proto/generated/docker/swarmkit/v1/SubscribeLogsMessage.ts';
import type { SubscriptionMessage__Output } from '../../../proto/generated/docker/swarmkit/v1/SubscriptionMessage.ts';
import type { Timestamp__Output as WireTimestamp } from '../../../proto/generated/google/protobuf/Timestamp.ts';
import { asId, type NodeId, type TaskId } from '../../../proto/objects/ids.ts';
import { millisecondsOf, wireTime } from '../../../proto/rpc/wire-values.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { settle } from '../../simulation/effects/clock.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { makeNode, makeTask, TestBed, TestSink } from '../dispatcher/cluster.ts';

const all: LogOptions = { follow: false, stdout: true, stderr: true };
const node1 = asId<NodeId>('node1');
const node2 = asId<NodeId>('node2');

function line(text: string, seconds = '1', task_id = 'a') {
  return { context: { task_id }, timestamp: { seconds }, data: Buffer.from(text) };
}

function texts(sink: TestSink<SubscribeLogsMessage__Output>): string[] {
  return sink.messages.flatMap((message) => (message.messages ?? []).map((item) => `${item.data}`));
}

describe('logs/broker', () => {
  let bed: TestBed;
  let broker: LogBroker;

  beforeEach(() => {
    bed = new TestBed();
    const description = { ...makeNode('x').Description, Hostname: 'beta' };
    bed.commit(
      { op: 'create', kind: 'node', object: makeNode('node1') },
      { op: 'create', kind: 'node', object: makeNode('node2', { Description: description }) },
      { op: 'create', kind: 'task', object: makeTask('a', 'node1', 'running') },
      { op: 'create', kind: 'task', object: makeTask('b', 'node2', 'running') },
    );
    broker = new LogBroker({ store: bed.store, clock: bed.clock, random: seededRandom(1) });
    broker.start();
  });

  afterEach(() => broker.stop());

  function listen(nodeId: NodeId) {
    const sink = new TestSink<SubscriptionMessage__Output>();
    const handle = broker.listen(nodeId, sink);
    return { sink, handle };
  }

  function read(
    selector: { service_ids?: string[]; task_ids?: string[] },
    options: Partial<LogOptions> = {},
  ) {
    const sink = new TestSink<SubscribeLogsMessage__Output>();
    const request = { selector, options: wireLogOptions({ ...all, ...options }) };
    return { sink, subscription: broker.subscribe(request, sink) };
  }

  it('requests lines from a service’s nodes, forwards them, and ends when every node has finished', async () => {
    const [one, two] = [listen(node1), listen(node2)];
    const { sink } = read({ service_ids: ['service1'] }, { tail: 10 });
    const asked = one.sink.messages[0]!;
    assert.deepEqual(asked.selector, { service_ids: ['service1'] });
    assert.equal(asked.options?.tail, '-11');
    assert.equal(two.sink.messages[0]?.id, asked.id);
    const publishers = [broker.publisher(node1), broker.publisher(node2)];
    const subscription_id = asked.id ?? '';
    await publishers[0]!.publish({ subscription_id, messages: [line('one')] });
    await publishers[1]!.publish({
      subscription_id,
      messages: [line('two', '1', 'b'), line('of another node’s task')],
    });
    await publishers[0]!.publish({ subscription_id, close: true });
    assert.equal(sink.ended === undefined, true);
    await publishers[1]!.publish({ subscription_id, close: true });
    assert.deepEqual(sink.ended, { error: undefined });
    assert.deepEqual(texts(sink), ['one', 'two']);
    assert.equal(sink.messages[1]?.messages?.[0]?.context?.node_id, 'node2');
  });

  it('queries the node of a starting task, but not the node of a task whose container has not started', () => {
    for (const [id, state] of [
      ['node3', 'starting'],
      ['node4', 'ready'],
    ] as const) {
      bed.commit(
        { op: 'create', kind: 'node', object: makeNode(id) },
        { op: 'create', kind: 'task', object: makeTask(state, id, state) },
      );
    }
    const [starting, ready] = [listen(asId<NodeId>('node3')), listen(asId<NodeId>('node4'))];
    read({ service_ids: ['service1'] });
    assert.equal(starting.sink.messages.length, 1);
    assert.equal(ready.sink.messages.length, 0);
  });

  it('reports a node that is down at once, and does not wait for it', async () => {
    bed.commit({
      op: 'merge',
      kind: 'node',
      id: node2,
      fields: { Status: { State: 'down', Addr: '' } },
    });
    const one = listen(node1);
    const { sink } = read({ service_ids: ['service1'] });
    const subscription_id = one.sink.messages[0]?.id ?? '';
    await broker.publisher(node1).publish({ subscription_id, messages: [line('one')], close: true });
    assert.match(sink.ended?.error?.message ?? '', /incomplete log stream.*node beta is not available$/);
    assert.deepEqual(texts(sink), ['one']);
    const nobody = read({ task_ids: ['b'] });
    assert.match(nobody.sink.ended?.error?.message ?? '', /node beta is not available/);
    // The connection of a host without power stays open for some time.
    listen(node2);
    assert.match(read({ task_ids: ['b'] }).sink.ended?.error?.message ?? '', /node beta is not available/);
  });

  it('leaves a removed node out of a service’s logs, and names the removal for a task of that node', async () => {
    bed.commit({ op: 'remove', kind: 'node', id: node2 });
    const one = listen(node1);
    const { sink } = read({ service_ids: ['service1'] });
    const subscription_id = one.sink.messages[0]?.id ?? '';
    await broker.publisher(node1).publish({ subscription_id, messages: [line('one')], close: true });
    assert.deepEqual([texts(sink), sink.ended], [['one'], { error: undefined }]);
    assert.match(read({ task_ids: ['b'] }).sink.ended?.error?.message ?? '', /node node2 was removed from/);

    const service = read({ service_ids: ['service1'] }, { follow: true });
    const task = read({ task_ids: ['b'] }, { follow: true });
    bed.commit({ op: 'merge', kind: 'task', id: asId<TaskId>('b'), fields: { DesiredState: 'shutdown' } });
    await bed.clock.run(nodeTimeoutMs);
    assert.deepEqual(texts(service.sink), []);
    assert.deepEqual(texts(task.sink), ['warning: node node2 was removed from the cluster\n']);
  });

  it('gives a node that is up some time to connect, for example after a change of leader', async () => {
    const { sink } = read({ task_ids: ['b'] });
    assert.equal(sink.ended === undefined, true);
    const two = listen(node2);
    const subscription_id = two.sink.messages[0]?.id ?? '';
    await broker
      .publisher(node2)
      .publish({ subscription_id, messages: [line('two', '1', 'b')], close: true });
    assert.deepEqual(sink.ended, { error: undefined });
    two.handle.close();
    const late = read({ task_ids: ['b'] });
    await bed.clock.run(nodeTimeoutMs);
    assert.match(late.sink.ended?.error?.message ?? '', /node beta is not available/);
  });

  it('reports a node that does not respond within its time limit, and cancels the request', async () => {
    const [one, two] = [listen(node1), listen(node2)];
    const { sink } = read({ service_ids: ['service1'] });
    const subscription_id = one.sink.messages[0]?.id ?? '';
    await broker.publisher(node1).publish({ subscription_id, messages: [line('one')] });
    await bed.clock.run(nodeTimeoutMs / 2);
    await broker.publisher(node1).publish({ subscription_id, messages: [line('more')], close: true });
    assert.equal(sink.ended === undefined, true);
    await bed.clock.run(nodeTimeoutMs / 2);
    assert.match(sink.ended?.error?.message ?? '', /reasons: node beta did not answer within 10 s$/);
    assert.deepEqual(texts(sink), ['one', 'more']);
    assert.deepEqual([two.sink.messages[1]?.id, two.sink.messages[1]?.close], [subscription_id, true]);
  });

  it('does not count time spent waiting for a slow reader against a node’s time limit', async () => {
    const one = listen(node1);
    const { sink } = read({ task_ids: ['a'] });
    sink.isBlocked = true;
    const subscription_id = one.sink.messages[0]?.id ?? '';
    const publishing = broker.publisher(node1).publish({ subscription_id, messages: [line('one')] });
    await settle();
    await bed.clock.run(10 * nodeTimeoutMs);
    sink.unblock();
    await publishing;
    assert.equal(sink.ended === undefined, true);
  });

  it('with --follow, reports a missing node in a log line of that node’s task', async () => {
    const { sink } = read({ task_ids: ['b'] }, { follow: true });
    await bed.clock.run(nodeTimeoutMs);
    const [notice] = sink.messages[0]?.messages ?? [];
    assert.equal(
      `${notice?.data}`,
      'warning: node beta is not available; its logs will follow when it is available again\n',
    );
    assert.deepEqual([notice?.stream, notice?.context?.task_id], ['LOG_STREAM_STDERR', 'b']);
    assert.equal(sink.ended === undefined, true);
    assert.equal(listen(node2).sink.messages.length, 1);
    await bed.clock.run(10 * nodeTimeoutMs);
    assert.equal(sink.messages.length, 1);
  });

  it('reports a node that disconnects, and a task that was never assigned to a node', async () => {
    bed.commit({ op: 'create', kind: 'task', object: makeTask('c', undefined, 'pending') });
    const one = listen(node1);
    const { sink } = read({ task_ids: ['a', 'c'] });
    const publisher = broker.publisher(node1);
    await publisher.publish({ subscription_id: one.sink.messages[0]?.id ?? '', messages: [line('one')] });
    publisher.end();
    one.handle.close();
    assert.match(
      sink.ended?.error?.message ?? '',
      /reasons: node node1 disconnected unexpectedly, task c has not been scheduled$/,
    );
  });

  it('with --follow, also requests logs from nodes on which the service’s tasks start later', async () => {
    const three = asId<NodeId>('node3');
    bed.commit({ op: 'create', kind: 'node', object: makeNode(three) });
    listen(node1);
    listen(node2);
    const late = listen(three);
    const { sink } = read({ service_ids: ['service1'] }, { follow: true });
    assert.equal(late.sink.messages.length, 0);
    bed.commit({ op: 'create', kind: 'task', object: makeTask('c', 'node3') });
    bed.commit({ op: 'create', kind: 'task', object: makeTask('d', 'node3') });
    assert.equal(late.sink.messages.length, 1);
    const subscription_id = late.sink.messages[0]?.id ?? '';
    await broker.publisher(three).publish({ subscription_id, messages: [line('late', '1', 'c')] });
    assert.deepEqual(texts(sink), ['late']);
  });

  describe('a node that reconnects while a reader follows the logs', () => {
    const at = (ms: number) => wireTime(bed.clock.now() + ms);
    const of = (task: string, text: string, time: WireTimestamp) => ({
      ...line(text),
      context: { task_id: task },
      timestamp: time,
    });

    it('resumes after the last line that it sent for each task', async () => {
      bed.commit({ op: 'create', kind: 'task', object: makeTask('a2', 'node1', 'running') });
      const first = listen(node1);
      listen(node2);
      const { sink } = read({ service_ids: ['service1'] }, { follow: true, tail: 5 });
      const subscription_id = first.sink.messages[0]?.id ?? '';
      await bed.clock.run(100_000);
      const sent = [of('a', 'a1', at(-90)), of('a2', 'b1', at(-80)), of('a', 'a2', at(-10))];
      await broker.publisher(node1).publish({ subscription_id, messages: sent });
      // Task a2 wrote another line earlier, and that line has not arrived yet.
      const late = of('a2', 'b2', at(-50));
      await bed.clock.run(5_000);
      first.handle.close();
      const second = listen(node1);
      const { since, tail } = second.sink.messages[0]?.options ?? {};
      assert.equal(tail, '0');
      assert.ok(millisecondsOf(since) < millisecondsOf(late.timestamp), 'it is asked for what is missing');
      const again = [...sent, late, of('a', 'a3', sent[2]!.timestamp), of('a', 'a4', at(0))];
      await broker.publisher(node1).publish({ subscription_id, messages: again });
      assert.deepEqual(texts(sink), ['a1', 'b1', 'a2', 'b2', 'a3', 'a4']);
      assert.equal(sink.ended === undefined, true);
    });

    it('drops the repeated lines of a message with joined lines', async () => {
      const first = listen(node1);
      const { sink } = read({ task_ids: ['a'] }, { follow: true });
      const subscription_id = first.sink.messages[0]?.id ?? '';
      const joined = (text: string) => ({
        subscription_id,
        messages: [{ ...line(text), line_bytes: [...text].map(() => 1), line_nanos: [...text].map(Number) }],
      });
      await broker.publisher(node1).publish(joined('12'));
      first.handle.close();
      listen(node1);
      await broker.publisher(node1).publish(joined('1234'));
      assert.deepEqual(texts(sink), ['1', '2', '3', '4']);
    });

    it('starts again from the beginning when it had not yet sent all past lines', async () => {
      const first = listen(node1);
      const { sink } = read({ task_ids: ['a'] }, { follow: true });
      const subscription_id = first.sink.messages[0]?.id ?? '';
      const messages = [of('a', 'one', at(-9_000_000)), of('a', 'two', at(-8_000_000))];
      await broker.publisher(node1).publish({ subscription_id, messages: messages.slice(0, 1) });
      first.handle.close();
      const second = listen(node1);
      assert.deepEqual(second.sink.messages[0]?.options, first.sink.messages[0]?.options);
      await broker.publisher(node1).publish({ subscription_id, messages });
      assert.deepEqual(texts(sink), ['one', 'two']);
    });

    it('is not asked for lines from before the reader’s start time', async () => {
      const first = listen(node1);
      await bed.clock.run(100_000);
      const since = at(0);
      read({ task_ids: ['a'] }, { follow: true, sinceMs: bed.clock.now() });
      const subscription_id = first.sink.messages[0]?.id ?? '';
      await broker.publisher(node1).publish({ subscription_id, messages: [of('a', 'one', at(1))] });
      await bed.clock.run(5_000);
      first.handle.close();
      assert.deepEqual(listen(node1).sink.messages[0]?.options?.since, since);
    });
  });

  it('notifies the nodes when the reader disconnects, and refuses lines that the nodes send afterwards', async () => {
    const one = listen(node1);
    const { subscription } = read({ task_ids: ['a'] }, { follow: true });
    const subscription_id = one.sink.messages[0]?.id ?? '';
    subscription.close();
    assert.deepEqual([one.sink.messages[1]?.id, one.sink.messages[1]?.close], [subscription_id, true]);
    const publisher = broker.publisher(node1);
    await assert.rejects(publisher.publish({ subscription_id, messages: [line('x')] }), (error) =>
      isShoalError(error, 'not-found'),
    );
    await publisher.publish({ subscription_id, close: true });
  });

  it('applies backpressure to a publisher', async () => {
    const one = listen(node1);
    const { sink } = read({ task_ids: ['a'] });
    sink.isBlocked = true;
    let published = false;
    const subscription_id = one.sink.messages[0]?.id ?? '';
    const publishing = broker.publisher(node1).publish({ subscription_id, messages: [line('one')] });
    void publishing.then(() => {
      published = true;
    });
    await settle();
    assert.equal(published, false);
    sink.unblock();
    await publishing;
  });

  it('refuses empty requests, and lines from nodes that were not asked for logs', async () => {
    const one = listen(node1);
    read({ task_ids: ['a'] });
    const subscription_id = one.sink.messages[0]?.id ?? '';
    await assert.rejects(
      broker.publisher(node2).publish({ subscription_id, messages: [line('forged')] }),
      (error) => isShoalError(error, 'permission-denied'),
    );
    assert.throws(
      () => read({}),
      (error) => isShoalError(error, 'invalid-argument'),
    );
  });

  it('closes all streams with the leader’s address when it stops', () => {
    const one = listen(node1);
    const { sink } = read({ task_ids: ['a'] }, { follow: true });
    broker.stop('10.0.0.9:2377');
    assert.equal(sink.ended?.error?.details.leader, '10.0.0.9:2377');
    assert.ok(isShoalError(one.sink.ended?.error, 'not-leader'));
  });

  it('encodes the tail option as SwarmKit does', () => {
    assert.deepEqual(
      [undefined, 0, 1, 10].map((tail) => wireLogOptions({ ...all, tail }).tail),
      ['0', '-1', '-2', '-11'],
    );
  });
});
