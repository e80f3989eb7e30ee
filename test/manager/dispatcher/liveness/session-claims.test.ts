import assert from 'node:assert/strict';
import { Dispatcher } from '../../../../manager/dispatcher/dispatcher.ts';
import { SessionClaims } from '../../../../manager/dispatcher/liveness/session-claims.ts';
import { asId, type NodeId } from '../../../../proto/objects/ids.ts';
import { isDuplicateNode } from '../../../../proto/rpc/duplicate-node.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { settle } from '../../../simulation/effects/clock.ts';
import { seededRandom } from '../../../simulation/effects/random.ts';
import { makeCluster, makeNode, TestBed, TestSink } from '../cluster.ts';

const nodeId = asId<NodeId>('node1');

describe('a session request for a node that already has a session', () => {
  // In `events`, a letter is a session request from that address, and a dot is a heartbeat of the open session from `a`.
  for (const [title, events, verdict] of [
    ['replaces it from the same address', '..a', 'replace'],
    ['waits when it is the first from another address', '...b', 'wait'],
    ['waits while the open session is silent', 'bbb', 'wait'],
    ['waits after one heartbeat, which may have been under way', 'b.b', 'wait'],
    ['is a duplicate after two heartbeats', 'b.b.b', 'duplicate'],
    ['needs new heartbeats for a second refusal', 'b..bb', 'wait'],
    ['is not judged by the requests of a third address', 'b..c', 'wait'],
  ] as const) {
    it(title, () => {
      const claims = new SessionClaims('a');
      const verdicts = [...events].map((event) =>
        event === '.' ? claims.onHeartbeat() : claims.claim(event),
      );
      assert.equal(verdicts.at(-1), verdict);
    });
  }

  let bed: TestBed;
  let dispatcher: Dispatcher;

  beforeEach(() => {
    bed = new TestBed();
    bed.commit(
      { op: 'create', kind: 'cluster', object: makeCluster() },
      { op: 'create', kind: 'node', object: makeNode(nodeId) },
    );
    const { store, propose, clock } = bed;
    dispatcher = new Dispatcher({ store, propose, clock, random: seededRandom(1), log: silentLog });
    dispatcher.start();
  });

  afterEach(() => dispatcher.stop());

  const register = (address: string) =>
    dispatcher.session({ nodeId, role: 'worker', address }, {}, new TestSink());

  it('is refused and recorded when it comes from a cloned host, and the original host keeps its session', async () => {
    const { sessionId } = await register('10.0.0.1');
    await assert.rejects(register('10.0.0.2'), { code: 'unavailable' });
    for (let count = 0; count < 2; count += 1) dispatcher.heartbeat(nodeId, sessionId);
    await assert.rejects(register('10.0.0.2'), isDuplicateNode);
    await settle();
    dispatcher.heartbeat(nodeId, sessionId);
    assert.deepEqual(
      [bed.node(nodeId).Status.Addr, bed.node(nodeId).Duplicate?.Addr],
      ['10.0.0.1', '10.0.0.2'],
    );
  });

  it('succeeds at once from a new address after the daemon has exited', async () => {
    (await register('10.0.0.1')).close();
    await register('10.0.0.2');
    assert.deepEqual(bed.node(nodeId).Status, { State: 'ready', Addr: '10.0.0.2' });
  });

  it('succeeds from a new address once the session from before a power cut has timed out', async () => {
    await register('10.0.0.1');
    await assert.rejects(register('10.0.0.2'), { code: 'unavailable' });
    await bed.clock.run(3_300);
    await register('10.0.0.2');
    assert.deepEqual(bed.node(nodeId).Status, { State: 'ready', Addr: '10.0.0.2' });
    assert.equal(bed.node(nodeId).Duplicate, undefined);
  });
});
