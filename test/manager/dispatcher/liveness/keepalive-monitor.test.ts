/** Tests keepalives from Shoal's agent to a dispatcher with many nodes, over gRPC and in virtual time. */
import assert from 'node:assert/strict';
import { HeartbeatStream } from '../../../../agent/heartbeat-stream.ts';
import { Dispatcher } from '../../../../manager/dispatcher/dispatcher.ts';
import { registerDispatcher } from '../../../../manager/dispatcher/dispatcher-service.ts';
import { asId, type NodeId } from '../../../../proto/objects/ids.ts';
import { isolationLabel } from '../../../../proto/options/isolation.ts';
import { createChannel, type RpcChannel } from '../../../../proto/rpc/grpc.ts';
import { createRpcServer, type RpcServer } from '../../../../proto/rpc/grpc-server.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { waitFor } from '../../../agent/wait.ts';
import { makeRoot } from '../../../proto/certificates.ts';
import { VirtualClock } from '../../../simulation/effects/clock.ts';
import { seededRandom } from '../../../simulation/effects/random.ts';
import { makeCluster, makeNode, makeRevision, makeTask, TestBed, TestSink } from '../cluster.ts';

const nodeId = asId<NodeId>('node0');
const stepMs = 50;

describe('keepalives in a large cluster', () => {
  let bed: TestBed;
  let dispatcher: Dispatcher;
  let server: RpcServer;
  let channel: RpcChannel;
  /** The agent does nothing unless a test advances this clock. */
  let agentClock: VirtualClock;
  let isHostUp: boolean;
  /** The stream's events that the manager has seen. */
  let events: string[];

  beforeEach(async () => {
    [bed, agentClock, isHostUp, events] = [new TestBed(), new VirtualClock(), false, []];
    bed.commit({ op: 'create', kind: 'cluster', object: makeCluster() });
    const { store, propose, clock } = bed;
    dispatcher = new Dispatcher({
      store,
      propose,
      clock,
      random: seededRandom(1),
      log: silentLog,
      isHostUp: async () => {
        events.push('probe');
        return isHostUp;
      },
    });
    dispatcher.start();
    recordEvents();
    const root = await makeRoot();
    server = createRpcServer({
      credentials: await root.issue({ nodeId: 'm', role: 'manager', clusterId: 'c' }),
    });
    registerDispatcher(server, { dispatcher: () => dispatcher, leader: () => undefined, managers: () => [] });
    channel = createChannel(`127.0.0.1:${await server.listen('127.0.0.1:0')}`, {
      identity: await root.issue({ nodeId, role: 'worker', clusterId: 'c' }),
      roots: root.pem,
      serverName: 'swarm-manager',
      keepalive: { timeMs: 60_000, timeoutMs: 60_000 },
    });
  });

  afterEach(async () => {
    channel.close();
    dispatcher.stop();
    await server.close();
  });

  function recordEvents(): void {
    const watch = dispatcher.keepalives.watch.bind(dispatcher.keepalives);
    const seen = events;
    dispatcher.keepalives.watch = (id) => {
      const real = watch(id);
      const recorded = (name: 'onKeepalive' | 'close') => () => {
        seen.push(name);
        real[name]();
      };
      return { ...real, onKeepalive: recorded('onKeepalive'), close: recorded('close') };
    };
  }

  const arrival = (event: string) => waitFor(() => events.splice(0).includes(event), 10_000, event);
  const register = () =>
    dispatcher.session({ nodeId, role: 'worker', address: '10.0.0.1' }, {}, new TestSink());

  async function sessionAmong(nodes: number): Promise<string> {
    for (let at = 0; at < nodes; at += 1)
      bed.commit({ op: 'create', kind: 'node', object: makeNode(`node${at}`) });
    return (await register()).sessionId;
  }

  async function firstHeartbeat(nodes: number): Promise<HeartbeatStream> {
    const sessionId = await sessionAmong(nodes);
    const stream = new HeartbeatStream(channel, agentClock);
    await stream.send(sessionId, 20_000);
    return stream;
  }

  async function secondsUntilDown(): Promise<number> {
    let waitedMs = 0;
    for (; bed.node(nodeId).Status.State !== 'down' && waitedMs < 20_000; waitedMs += stepMs)
      await bed.clock.run(stepMs);
    return waitedMs / 1000;
  }

  for (const [nodes, seconds] of [
    [100, 3.25],
    [1_000, 3.75],
    [10_000, 7],
  ] as const) {
    it(`a host that loses power is detected after ${seconds} s in a cluster of ${nodes} nodes`, async () => {
      await firstHeartbeat(nodes);
      assert.equal(await secondsUntilDown(), seconds);
      assert.match(bed.node(nodeId).Status.Message ?? '', /marked as down after/);
    });
  }

  it('keep a node ready between heartbeats, but not when the heartbeats stop', async () => {
    await firstHeartbeat(1_000);
    for (let count = 0; count < 9; count += 1) {
      await bed.clock.run(1_400);
      await agentClock.run(1_400);
      await arrival('onKeepalive');
    }
    assert.equal(await secondsUntilDown(), 0.4);
  });

  it('no host is probed before its keepalive is overdue, even with a short heartbeat period', async () => {
    const { ID: id, Spec } = bed.store.cluster()!;
    bed.commit({
      op: 'merge',
      kind: 'cluster',
      id,
      fields: { Spec: { ...Spec, Dispatcher: { HeartbeatPeriod: 200e6 } } },
    });
    await firstHeartbeat(1_000);
    await bed.clock.run(600);
    assert.deepEqual(events, []);
    await bed.clock.run(250);
    assert.deepEqual(events, ['probe']);
  });

  it('a dead agent is detected while its host is still up', async () => {
    isHostUp = true;
    const session_id = await sessionAmong(1_000);
    const call = channel.client('Heartbeats').Exchange();
    call.on('data', () => call.cancel()).on('error', () => {});
    call.write({ session_id });
    await arrival('close');
    assert.equal(await secondsUntilDown(), 3.75);
  });

  it('a slow agent gets 15 s to respond while its host is up', async () => {
    isHostUp = true;
    await firstHeartbeat(1_000);
    assert.equal(await secondsUntilDown(), 15);
  });

  describe('the full timeout of 3.25 heartbeat periods', () => {
    it('applies to an agent that ends its session to open a new session', async () => {
      (await firstHeartbeat(1_000)).close();
      channel.close();
      await arrival('close');
      assert.equal(await secondsUntilDown(), 13);
    });

    it('applies to a newer session of the node', async () => {
      await firstHeartbeat(1_000);
      await register();
      assert.equal(await secondsUntilDown(), 13);
    });

    it('applies to a node with a task that must never run twice', async () => {
      await firstHeartbeat(1_000);
      const revision = makeRevision('revision1');
      const Spec = { ...revision.Spec, Labels: { [isolationLabel]: 'true' } };
      bed.commit(
        { op: 'create', kind: 'revision', object: { ...revision, Spec } },
        { op: 'create', kind: 'task', object: makeTask('a', nodeId, 'running') },
      );
      assert.equal(await secondsUntilDown(), 13);
    });
  });
});
