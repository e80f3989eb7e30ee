import assert from 'node:assert/strict';
import { Dispatcher } from '../../../../manager/dispatcher/dispatcher.ts';
import { isOnlySlow } from '../../../../manager/dispatcher/liveness/slow-daemons.ts';
import { asId, type NodeId } from '../../../../proto/objects/ids.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { seededRandom } from '../../../simulation/effects/random.ts';
import { makeCluster, makeNode, TestBed, TestSink } from '../cluster.ts';

const nodeId = asId<NodeId>('node1');
const stepMs = 50;

describe('a daemon whose heartbeats are overdue', () => {
  for (const [condition, silentMs, hasDisconnected, hostSilentMs, isSlow] of [
    ['it is connected and its host answers', 14_999, false, 900, true],
    ['it has been silent for 15 s', 15_000, false, 0, false],
    ['its connection has ended', 4_000, true, 0, false],
    ['its host has never answered', 4_000, false, undefined, false],
    ['its host has stopped answering', 8_000, false, 3_000, false],
  ] as const) {
    it(`counts as ${isSlow ? 'only slow' : 'lost'} when ${condition}`, () => {
      assert.equal(isOnlySlow({ silentMs, hasDisconnected, hostSilentMs }), isSlow);
    });
  }

  let bed: TestBed;
  let dispatcher: Dispatcher;
  let port: 'accepts' | 'refuses' | 'silent';
  let probes: number;

  beforeEach(() => {
    [bed, port, probes] = [new TestBed(), 'refuses', 0];
    bed.commit(
      { op: 'create', kind: 'cluster', object: makeCluster() },
      { op: 'create', kind: 'node', object: makeNode(nodeId) },
    );
    const { store, propose, clock } = bed;
    dispatcher = new Dispatcher({
      ...{ store, propose, clock, random: seededRandom(1), log: silentLog },
      isHostUp: async (_nodeId, probed) => {
        probes += 1;
        return port === 'accepts' || (port === 'refuses' && probed !== 'daemon');
      },
    });
  });

  afterEach(() => dispatcher.stop());

  function register() {
    dispatcher.start();
    return dispatcher.session({ nodeId, role: 'worker', address: '10.0.0.1' }, {}, new TestSink());
  }

  async function secondsUntilDown(): Promise<number> {
    let waitedMs = 0;
    for (; bed.node(nodeId).Status.State !== 'down' && waitedMs < 20_000; waitedMs += stepMs)
      await bed.clock.run(stepMs);
    return waitedMs / 1000;
  }

  it('is marked as down after 15 s when its connection is open and its host responds', async () => {
    await register();
    assert.equal(await secondsUntilDown(), 15);
    assert.match(bed.node(nodeId).Status.Message ?? '', /marked as down after 15 s/);
  });

  it('is marked as down after 3.25 s when its host has lost power', async () => {
    port = 'silent';
    await register();
    assert.equal(await secondsUntilDown(), 3.25);
  });

  it('is marked as down after 3.25 s when the process was killed', async () => {
    (await register()).close();
    assert.equal(await secondsUntilDown(), 3.25);
  });

  it('is marked as down at once when it is killed while it already counts as slow', async () => {
    const session = await register();
    await bed.clock.run(6_000);
    session.close();
    assert.equal(await secondsUntilDown(), 0.25);
  });

  it('is marked as down within 3 s when its host loses power while the daemon counts as slow', async () => {
    await register();
    await bed.clock.run(6_000);
    port = 'silent';
    assert.equal(await secondsUntilDown(), 3);
  });

  it('keeps its session when heartbeats resume, and a later power loss is detected after 3.25 s', async () => {
    const { sessionId } = await register();
    await bed.clock.run(14_000);
    dispatcher.heartbeat(nodeId, sessionId);
    port = 'silent';
    assert.equal(await secondsUntilDown(), 3.25);
  });

  it('a daemon is not probed while its heartbeats arrive on time', async () => {
    const { sessionId } = await register();
    for (let count = 0; count < 10; count += 1) {
      await bed.clock.run(1_100);
      dispatcher.heartbeat(nodeId, sessionId);
    }
    assert.equal(probes, 0);
  });

  for (const [answer, seconds] of [
    ['accepts', 15],
    ['refuses', 3.25],
  ] as const) {
    it(`is marked as down after ${seconds} s when it was the leader and its port ${answer} connections`, async () => {
      port = answer;
      const { Description } = bed.node(nodeId);
      const fields = {
        Description: {
          ...Description,
          Engine: { ...Description.Engine, Labels: { 'shoal.engine.id': 'e' } },
        },
        Status: { State: 'ready', Addr: '10.0.0.1' },
        ManagerStatus: { Reachability: 'unreachable', Addr: '10.0.0.1:2377' },
      } as const;
      bed.commit({ op: 'merge', kind: 'node', id: nodeId, fields });
      dispatcher.start();
      assert.equal(await secondsUntilDown(), seconds);
    });
  }
});
