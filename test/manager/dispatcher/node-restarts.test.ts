import assert from 'node:assert/strict';
import { type AddressInfo, createServer, type Server } from 'node:net';
import { realClock } from '../../../cli/runtime.ts';
import { Dispatcher } from '../../../manager/dispatcher/dispatcher.ts';
import { tcpProbe } from '../../../manager/dispatcher/liveness/host-probe.ts';
import { isHostLost, noSigns, withProbe } from '../../../manager/dispatcher/liveness/host-signs.ts';
import { NodeRestarts } from '../../../manager/dispatcher/node-restarts.ts';
import type { SessionMessage__Output } from '../../../proto/generated/docker/swarmkit/v1/SessionMessage.ts';
import { asId, type NodeId } from '../../../proto/objects/ids.ts';
import { restartGraceLabel } from '../../../proto/options/cluster-settings.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { delay, silentLog } from '../../../proto/runtime/runtime.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { makeCluster, makeNode, TestBed, TestSink } from './cluster.ts';

const node1 = asId<NodeId>('node1');

/** A leader's dispatcher and restart tracker, and a host that responds to probes while `isUp` is true. */
class Harness extends TestBed {
  isUp = true;
  readonly probed: string[] = [];
  dispatcher!: Dispatcher;
  restarts!: NodeRestarts;

  constructor(grace = '90s') {
    super();
    const cluster = makeCluster();
    const manager = makeNode('manager1', {
      ManagerStatus: { Leader: true, Reachability: 'reachable', Addr: '10.0.0.9:2378' },
    });
    this.commit(
      {
        op: 'create',
        kind: 'cluster',
        object: { ...cluster, Spec: { ...cluster.Spec, Labels: { [restartGraceLabel]: grace } } },
      },
      { op: 'create', kind: 'node', object: manager },
      { op: 'create', kind: 'node', object: makeNode('node1') },
    );
    this.lead();
  }

  /** Starts another leader, which continues from the store's state. */
  lead(): void {
    this.restarts?.stop();
    this.dispatcher?.stop();
    const { store, propose, clock } = this;
    this.dispatcher = new Dispatcher({ store, propose, clock, random: seededRandom(1), log: silentLog });
    this.restarts = new NodeRestarts({
      ...{ store, propose, clock, log: silentLog, dispatcher: this.dispatcher, selfNodeId: 'manager1' },
      probeHost: async (host, port, timeoutMs) => {
        this.probed.push(`${host}:${port}`);
        await delay(clock, this.isUp ? 1 : timeoutMs);
        return this.isUp;
      },
    });
    this.dispatcher.start();
    this.restarts.start();
  }

  async register(): Promise<string> {
    const agent = { nodeId: node1, role: 'worker', address: '10.0.0.1' } as const;
    const sink = new TestSink<SessionMessage__Output>();
    const { sessionId } = await this.dispatcher.session(agent, { description: { hostname: 'alpha' } }, sink);
    return sessionId;
  }

  get state(): string {
    return this.node('node1').Status.State;
  }
}

describe('announced daemon restarts', () => {
  it('a node that leaves the swarm is marked as down at once, and its status says that it left', async () => {
    const bed = new Harness();
    assert.equal(await bed.restarts.announce(node1, await bed.register(), true, true), 0);
    assert.deepEqual(bed.node(node1).Status, {
      State: 'down',
      Message: 'it has left the swarm',
      Addr: '10.0.0.1',
      HasLeft: true,
    });
  });

  it('the leader waits for the node during the grace period, and then marks the node as down', async () => {
    const bed = new Harness();
    const graceMs = await bed.restarts.announce(node1, await bed.register(), false);
    assert.equal(graceMs, 90_000);
    const { State, RestartingUntil } = bed.node('node1').Status;
    assert.equal(State, 'disconnected');
    assert.equal(Date.parse(RestartingUntil ?? ''), bed.clock.now() + 90_000);
    await bed.clock.run(89_999);
    assert.equal(bed.state, 'disconnected');
    await bed.clock.run(1);
    assert.equal(bed.state, 'down');
    assert.match(bed.node('node1').Status.Message ?? '', /did not come back by 2026-/);
    assert.equal(bed.node('node1').Status.RestartingUntil, undefined);
  });

  it('a node is ready again when its daemon returns, and its heartbeats are checked again', async () => {
    const bed = new Harness();
    await bed.restarts.announce(node1, await bed.register(), false);
    await bed.clock.run(20_000);
    await bed.register();
    assert.deepEqual(bed.node('node1').Status, { State: 'ready', Addr: '10.0.0.1' });
    await bed.clock.run(3_249);
    assert.equal(bed.state, 'ready');
    await bed.clock.run(1);
    assert.equal(bed.state, 'down');
  });

  it('a node is marked as down within about 3 s when its host stops responding to probes', async () => {
    const bed = new Harness();
    await bed.restarts.announce(node1, await bed.register(), false);
    await bed.clock.run(10_000);
    assert.equal(bed.probed[0], '10.0.0.1:2378');
    bed.isUp = false;
    const beganMs = bed.clock.monotonicMs();
    await bed.clock.runUntil(() => bed.state === 'down', 90_000);
    assert.ok(bed.clock.monotonicMs() - beganMs <= 3_100);
    assert.match(bed.node('node1').Status.Message ?? '', /no longer answers/);
    const { length } = bed.probed;
    await bed.clock.run(10_000);
    assert.equal(bed.probed.length, length);
  });

  it('the leader keeps waiting for a host that has never responded to probes', async () => {
    const bed = new Harness();
    bed.isUp = false;
    await bed.restarts.announce(node1, await bed.register(), false);
    await bed.clock.run(89_000);
    assert.equal(bed.state, 'disconnected');
    assert.ok(bed.probed.length > 100);
  });

  it('a new leader continues the wait, and gives an overdue node some time to connect', async () => {
    const bed = new Harness();
    await bed.restarts.announce(node1, await bed.register(), false);
    await bed.clock.run(30_000);
    bed.lead();
    await bed.clock.run(59_999);
    assert.equal(bed.state, 'disconnected');
    bed.lead();
    await bed.clock.run(4_999);
    assert.equal(bed.state, 'disconnected');
    await bed.clock.run(1);
    assert.equal(bed.state, 'down');
  });

  it('tasks are replaced at once when their host shuts down', async () => {
    const bed = new Harness();
    assert.equal(await bed.restarts.announce(node1, await bed.register(), true), 0);
    assert.deepEqual(bed.node('node1').Status, {
      State: 'down',
      Message: 'its host was shut down',
      Addr: '10.0.0.1',
      HasShutDown: true,
    });
    await bed.clock.run(10_000);
    assert.equal(bed.state, 'down');
  });

  it('the leader does not wait when the grace period is 0', async () => {
    const bed = new Harness('0s');
    assert.equal(await bed.restarts.announce(node1, await bed.register(), false), 0);
    assert.equal(bed.state, 'ready');
    await bed.clock.run(3_250);
    assert.equal(bed.state, 'down');
  });

  it('heartbeats are checked as usual when the announcement could not be stored or belongs to an old session', async () => {
    const bed = new Harness();
    const sessionId = await bed.register();
    await assert.rejects(bed.restarts.announce(node1, 'another', false), (error) =>
      isShoalError(error, 'invalid-argument'),
    );
    bed.refusal = new ShoalError('no-quorum', 'no quorum');
    await assert.rejects(bed.restarts.announce(node1, sessionId, false), (error) =>
      isShoalError(error, 'no-quorum'),
    );
    bed.refusal = undefined;
    bed.dispatcher.heartbeat(node1, sessionId);
    await bed.clock.run(3_250);
    assert.equal(bed.state, 'down');
  });

  it('a node is ready when its daemon returns before the announcement has been stored', async () => {
    const bed = new Harness();
    const announced = bed.restarts.announce(node1, await bed.register(), false);
    const sessionId = await bed.register();
    await announced;
    await bed.clock.runUntil(() => bed.state === 'ready', 1_000);
    bed.dispatcher.heartbeat(node1, sessionId);
  });
});

describe('probe results of a host', () => {
  const isLostAfter = (...probes: boolean[]) => isHostLost(probes.reduce(withProbe, noSigns));

  it('a host counts as lost when it has responded once and then misses four probes in a row', () => {
    assert.equal(isLostAfter(true, false, false, false, false), true);
    assert.equal(isLostAfter(true, false, false, false), false);
    assert.equal(isLostAfter(true, false, false, true, false, false), false);
    assert.equal(isLostAfter(false, false, false, false, false), false);
  });
});

describe('probe of a host', () => {
  const probe = tcpProbe(realClock);
  let server: Server;
  let port: number;

  beforeEach(async () => {
    server = createServer((socket) => socket.on('error', () => {}));
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    port = (server.address() as AddressInfo).port;
  });

  afterEach(() => server.close());

  it('treats both an accepted and a refused connection as a response', async () => {
    assert.equal(await probe('127.0.0.1', port, 10_000), true);
    await new Promise((resolve) => server.close(resolve));
    assert.equal(await probe('127.0.0.1', port, 10_000), true);
  });

  it('accepts a response that arrived while this process was busy for longer than the timeout', async () => {
    const isAnswered = probe('127.0.0.1', port, 10);
    const endMs = realClock.monotonicMs() + 50;
    while (realClock.monotonicMs() < endMs);
    assert.equal(await isAnswered, true);
  });
});
