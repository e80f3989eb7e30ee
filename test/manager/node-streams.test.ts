import assert from 'node:assert/strict';
import { RequestStreams } from '../../manager/node-streams/request-streams.ts';
import { asId, type NodeId } from '../../proto/objects/ids.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { VirtualClock } from '../simulation/effects/clock.ts';
import { TestSink } from './dispatcher/cluster.ts';

describe('the leader’s streams to nodes', () => {
  const [one, two] = [asId<NodeId>('n1'), asId<NodeId>('n2')];

  function setUp() {
    const clock = new VirtualClock();
    const closed: NodeId[] = [];
    const streams = new RequestStreams<string, { text: string }>({
      clock,
      describe: (nodeId) => `node ${nodeId}`,
      cancellation: (id) => `cancel ${id}`,
      onClose: ({ nodeId }) => closed.push(nodeId),
    });
    const open = (nodeId: NodeId) => {
      const stream = { nodeId, sink: new TestSink<string>() };
      return Object.assign(stream, streams.open(stream));
    };
    const request = (options = {}) => streams.request(one, (id) => `request ${id}`, options);
    return { clock, closed, streams, open, request };
  }

  it('a node’s new stream stays open when the stream that it replaced closes later', () => {
    const { closed, streams, open } = setUp();
    const [old, next] = [open(one), open(one)];
    old.close();
    streams.notifyAll('hello');
    assert.deepEqual([old.sink.ended?.error?.code, old.sink.messages], ['conflict', []]);
    assert.deepEqual([next.sink.ended, next.sink.messages, closed], [undefined, ['hello'], [one]]);
  });

  it('every stream, request and wait ends when the leader’s term ends', async () => {
    const { closed, streams, open, request } = setUp();
    const { sink } = open(one);
    const [pending, waiting] = [request(), streams.awaitOpen(two, 3_000)];
    streams.stop(new ShoalError('not-leader', 'another manager leads'));
    await assert.rejects(pending, { code: 'unavailable', message: /node n1 and the leader ended/ });
    await waiting;
    assert.deepEqual(
      [sink.ended?.error?.code, closed, streams.notify(one, '')],
      ['not-leader', [one], false],
    );
  });

  it('pending requests fail when their stream is replaced, and a response must arrive on the same stream as its request', async () => {
    const { streams, open, request } = setUp();
    const [old, other] = [open(one), open(two)];
    const lost = request();
    const next = open(one);
    await assert.rejects(lost, { code: 'unavailable' });
    const pending = request();
    for (const stream of [old, other]) streams.onResponse(stream, 2, { text: 'wrong' });
    streams.onResponse(next, 2, { text: 'right' });
    assert.deepEqual([await pending, next.sink.messages], [{ text: 'right' }, ['request 2']]);
    assert.equal(streams.countRequests(next), 0);
  });

  it('a request is cancelled on the node when it times out or when its progress handler throws', async () => {
    const { clock, streams, open, request } = setUp();
    const stream = open(one);
    await assert.rejects(clock.runFor(request({ timeoutMs: 2_000 }), 5_000), {
      code: 'timeout',
      message: 'node n1 did not answer within 2 s',
    });
    const failing = request({ onProgress: () => assert.fail('no space') });
    streams.onProgress(stream, 2, { text: 'half' });
    await assert.rejects(failing, /no space/);
    assert.deepEqual(stream.sink.messages, ['request 1', 'cancel 1', 'request 2', 'cancel 2']);
  });

  it('a wait for a node’s stream ends as soon as the node opens the stream', async () => {
    const { clock, streams, open } = setUp();
    const startMs = clock.monotonicMs();
    clock.after(100, () => open(two));
    clock.after(500, () => open(one));
    const waited = streams.awaitOpen(one, 3_000).then(() => clock.monotonicMs() - startMs);
    assert.equal(await clock.runFor(waited, 5_000), 500);
  });
});
