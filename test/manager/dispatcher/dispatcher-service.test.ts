import assert from 'node:assert/strict';
import type { Metadata } from '@grpc/grpc-js';
import { type DispatcherClient, grpcDispatcher } from '../../../agent/dispatcher-client.ts';
import { HeartbeatStream } from '../../../agent/heartbeat-stream.ts';
import { Dispatcher } from '../../../manager/dispatcher/dispatcher.ts';
import { registerDispatcher } from '../../../manager/dispatcher/dispatcher-service.ts';
import type { AssignmentsMessage__Output } from '../../../proto/generated/docker/swarmkit/v1/AssignmentsMessage.ts';
import type { SessionMessage__Output } from '../../../proto/generated/docker/swarmkit/v1/SessionMessage.ts';
import { asId } from '../../../proto/objects/ids.ts';
import { createChannel, type RpcChannel } from '../../../proto/rpc/grpc.ts';
import { createRpcServer, type RpcServer } from '../../../proto/rpc/grpc-server.ts';
import { fromGrpcError, managerHeader } from '../../../proto/rpc/grpc-status.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { makeRoot, type TestRoot } from '../../proto/certificates.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { makeCluster, makeNode, makeRevision, makeTask, TestBed } from './cluster.ts';

const nodeId = 'node1';

describe('dispatcher over gRPC', () => {
  let root: TestRoot;
  let bed: TestBed;
  let dispatcher: Dispatcher;
  let leads: boolean;
  let server: RpcServer;
  let channel: RpcChannel;

  before(async () => {
    root = await makeRoot();
  });

  beforeEach(async () => {
    bed = new TestBed();
    bed.commit(
      { op: 'create', kind: 'cluster', object: makeCluster() },
      { op: 'create', kind: 'revision', object: makeRevision('revision1') },
      { op: 'create', kind: 'node', object: makeNode(nodeId) },
      { op: 'create', kind: 'task', object: makeTask('a', nodeId) },
    );
    leads = true;
    const { store, propose, clock } = bed;
    dispatcher = new Dispatcher({ store, propose, clock, random: seededRandom(1), log: silentLog });
    dispatcher.start();
    const clusterId = 'cluster';
    server = createRpcServer({
      credentials: await root.issue({ nodeId: 'manager1', role: 'manager', clusterId }),
    });
    registerDispatcher(server, {
      dispatcher: () => (leads ? dispatcher : undefined),
      leader: () => ({ nodeId: 'manager2', address: '10.0.0.2:2377' }),
      managers: () => [1, 2, 3].map((at) => ({ nodeId: `manager${at}`, address: `10.0.0.${at}:2377` })),
    });
    const port = await server.listen('127.0.0.1:0');
    channel = createChannel(`127.0.0.1:${port}`, {
      identity: await root.issue({ nodeId, role: 'worker', clusterId }),
      roots: root.pem,
      serverName: 'swarm-manager',
    });
  });

  afterEach(async () => {
    channel.close();
    dispatcher.stop();
    await server.close();
  });

  it('handles a session, its assignments, heartbeats and reports', async () => {
    const session = channel.client('Dispatcher').Session({ description: { hostname: 'alpha' } });
    const head = new Promise<Metadata>((resolve) => session.once('metadata', resolve));
    const first = await next<SessionMessage__Output>(session);
    const session_id = first.session_id ?? '';
    assert.deepEqual((await head).get(managerHeader), [packageVersion()], 'by which our agents know us');
    assert.equal(bed.node(nodeId).Status.Addr, '127.0.0.1');
    const beat = await channel.call('Dispatcher', 'Heartbeat', { session_id });
    assert.equal(beat.period?.seconds, '1');
    const assignments = channel.client('Dispatcher').Assignments({ session_id });
    const complete = await next<AssignmentsMessage__Output>(assignments);
    assert.equal(complete.changes?.[0]?.assignment?.task?.spec?.container?.image, 'nginx');
    await channel.call('Dispatcher', 'UpdateTaskStatus', {
      session_id,
      updates: [{ task_id: 'a', status: { state: 'RUNNING', container: { container_id: 'c', pid: 7 } } }],
    });
    assert.deepEqual(bed.task('a').Status.ContainerStatus, { ContainerID: 'c', PID: 7, ExitCode: 0 });
    const ended = failure(session);
    failure(assignments);
    bed.commit({ op: 'remove', kind: 'node', id: asId(nodeId) });
    assert.ok(isShoalError(await ended, 'not-found'));
  });

  it('notifies the dispatcher when an agent ends its session', async () => {
    const session = channel.client('Dispatcher').Session({});
    await next(session);
    const cancelled = failure(session);
    session.cancel();
    await cancelled;
    // This call uses the same connection, so the server handles it after the cancellation.
    await assert.rejects(channel.call('Dispatcher', 'Heartbeat', { session_id: 'wrong' }));
    await bed.clock.run(10_000);
    assert.match(bed.node(nodeId).Status.Message ?? '', /connection ended/);
  });

  it('a follower returns the leader’s address in a form that stock Docker Engines also understand', async () => {
    leads = false;
    const session = channel.client('Dispatcher').Session({});
    const error = failure(session);
    const message = await next<SessionMessage__Output>(session);
    assert.deepEqual(message.managers, [
      { peer: { node_id: 'manager2', addr: '10.0.0.2:2377' }, weight: '10' },
      // The list includes the other managers. Otherwise the engine would keep retrying a leader that has just failed.
      { peer: { node_id: 'manager1', addr: '10.0.0.1:2377' }, weight: '1' },
      { peer: { node_id: 'manager3', addr: '10.0.0.3:2377' }, weight: '1' },
    ]);
    const failures = [await error];
    failures.push(
      await channel.call('Dispatcher', 'Heartbeat', { session_id: 'x' }).then(
        () => assert.fail('a follower answered a heartbeat'),
        (refusal: unknown) => fromGrpcError(refusal),
      ),
    );
    for (const refusal of failures) {
      assert.ok(isShoalError(refusal, 'not-leader'));
      assert.equal(refusal.details.leader, '10.0.0.2:2377');
    }
  });

  describe('heartbeats on a stream', () => {
    const timeoutMs = 20_000;
    let client: DispatcherClient;
    let sessionId: string;

    beforeEach(async () => {
      const identity = await root.issue({ nodeId, role: 'worker', clusterId: 'cluster' });
      client = grpcDispatcher(bed.clock)(channel.address, identity);
      sessionId = await new Promise((resolve, onEnd) => {
        client.session(
          {},
          { onManagerKind() {}, onMessage: ({ session_id = '' }) => resolve(session_id), onEnd },
        );
      });
      assert.equal(await client.heartbeat(sessionId, timeoutMs), 1_000);
    });

    afterEach(() => client.close());

    it('keep the node ready, while an open stream without heartbeats does not', async () => {
      for (let second = 0; second < 30; second += 1) {
        await bed.clock.run(1_000);
        await client.heartbeat(sessionId, timeoutMs);
      }
      assert.equal(bed.node(nodeId).Status.State, 'ready');
      await bed.clock.run(4_000);
      assert.equal(bed.node(nodeId).Status.State, 'down');
      await assert.rejects(client.heartbeat(sessionId, timeoutMs), { code: 'not-found' });
    });

    it('are all answered when many are sent at once', async () => {
      const periods = await Promise.all(
        Array.from({ length: 200 }, () => client.heartbeat(sessionId, timeoutMs)),
      );
      assert.deepEqual(new Set(periods), new Set([1_000]));
    });

    it('fail with the leader’s address once another manager leads', async () => {
      leads = false;
      const refusal = { code: 'not-leader', details: { leader: '10.0.0.2:2377' } };
      await assert.rejects(client.heartbeat(sessionId, timeoutMs), refusal);
    });

    it('fail for a wrong session id, and all later heartbeats on the stream fail too', async () => {
      for (const id of ['other', sessionId]) {
        await assert.rejects(client.heartbeat(id, timeoutMs), { code: 'invalid-argument' });
      }
    });

    it('fail once the node is removed', async () => {
      bed.commit({ op: 'remove', kind: 'node', id: asId(nodeId) });
      await assert.rejects(client.heartbeat(sessionId, timeoutMs), { code: 'not-found' });
    });

    it('fail when the manager stops', async () => {
      dispatcher.stop();
      await assert.rejects(client.heartbeat(sessionId, timeoutMs), { code: 'not-leader' });
    });

    it('fail when the manager’s response is late', async () => {
      let expire = (): void => {};
      const after = (_delayMs: number, action: () => void) => {
        expire = action;
        return { cancel() {} };
      };
      const sent = new HeartbeatStream(channel, { now: () => 0, monotonicMs: () => 0, after }).send(
        sessionId,
        timeoutMs,
      );
      expire();
      await assert.rejects(sent, { code: 'timeout' });
    });

    it('are refused without a client certificate', async () => {
      const anonymous = createChannel(channel.address, { roots: root.pem, serverName: 'swarm-manager' });
      const sent = new HeartbeatStream(anonymous, bed.clock).send(sessionId, timeoutMs);
      await assert.rejects(
        sent.finally(() => anonymous.close()),
        { code: 'permission-denied' },
      );
    });
  });
});

interface Stream {
  once(event: 'data', listener: (message: unknown) => void): unknown;
  once(event: 'error', listener: (error: unknown) => void): unknown;
  on(event: 'error', listener: (error: unknown) => void): unknown;
}

/** Resolves with the stream's next message, or rejects if the stream fails first. */
function next<Message>(stream: Stream): Promise<Message> {
  return new Promise((resolve, reject) => {
    stream.once('data', (message) => resolve(message as Message));
    stream.once('error', (error) => reject(fromGrpcError(error)));
  });
}

/** Resolves with the error that ends the stream. */
function failure(stream: Stream): Promise<Error> {
  return new Promise((resolve) => {
    stream.on('error', (error) => resolve(fromGrpcError(error)));
  });
}
