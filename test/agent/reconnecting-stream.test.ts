import assert from 'node:assert/strict';
import {
  type DispatcherClient,
  grpcDispatcher,
  type ManagerKind,
  type Received,
  type StreamHandlers,
} from '../../agent/dispatcher-client.ts';
import { ReconnectingStream, type ReconnectingStreamHandlers } from '../../agent/reconnecting-stream.ts';
import { createRpcServer, type RpcServer } from '../../proto/rpc/grpc-server.ts';
import { duplexHandler, streamSink } from '../../proto/rpc/grpc-stream.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { delay, silentLog } from '../../proto/runtime/runtime.ts';
import { makeRoot } from '../proto/certificates.ts';
import { VirtualClock } from '../simulation/effects/clock.ts';
import { realClock, waitFor } from './wait.ts';

const method = 'Maintenance/Watch';
type Handlers = ReconnectingStreamHandlers<typeof method>;

/** One stream as the manager sees it. It delivers messages even after it was cancelled. */
interface Call extends StreamHandlers<Received<typeof method>> {
  readonly atMs: number;
  readonly sent: unknown[];
  isCancelled: boolean;
}

const unavailable = new ShoalError('unavailable', 'connection reset');
const hourMs = 3_600_000;

/** Returns a connected stream. `onCall` plays the role of the manager. */
function connected(
  onCall: (call: Call, index: number, clock: VirtualClock) => void = () => {},
  handlers: Partial<Handlers> = {},
  managers: ManagerKind = 'shoal',
) {
  const clock = new VirtualClock();
  const calls: Call[] = [];
  const events: string[] = [];
  const errors: unknown[] = [];
  const client = {
    openStream(_method: string, given: StreamHandlers<Received<typeof method>>) {
      const call: Call = { ...given, atMs: clock.monotonicMs(), sent: [], isCancelled: false };
      onCall(call, calls.push(call) - 1, clock);
      return {
        send: (message: unknown) => call.sent.push(message),
        cancel: () => {
          call.isCancelled = true;
        },
      };
    },
  } as unknown as DispatcherClient;
  const log = { ...silentLog, error: (fields: unknown) => errors.push(fields) };
  const stream = new ReconnectingStream(
    method,
    { clock, log },
    {
      onOpen: () => events.push('open'),
      onMessage: ({ id }) => events.push(`message ${id}`),
      onClose: () => events.push('close'),
      onSessionEnd: () => events.push('session ended'),
      onAgentStop: () => events.push('agent stopped'),
      ...handlers,
    },
  );
  stream.connect(client, managers);
  return {
    clock,
    calls,
    events,
    errors,
    client,
    stream,
    seconds: () => calls.map(({ atMs }) => atMs / 1000),
  };
}

describe('a reconnecting stream', () => {
  const backOffs: [title: string, lifetimes: number[], opensAt: number[]][] = [
    ['doubles its wait up to 8 s while attempts fail', [0, 0, 0, 0, 0], [0, 1, 3, 7, 15, 23]],
    ['waits 1 s again after a stream that lasted 8 s', [0, 0, 0, 8, 0], [0, 1, 3, 7, 16, 18]],
    ['keeps its back-off after a stream that lasted less', [0, 0, 7], [0, 1, 3, 14]],
  ];
  for (const [title, lifetimes, opensAt] of backOffs) {
    for (const error of [unavailable, undefined]) {
      it(`${title}, when the streams end ${error ? 'with' : 'without'} an error`, async () => {
        const { clock, seconds } = connected((call, index, time) => {
          if (index < lifetimes.length) time.after(lifetimes[index]! * 1000, () => call.onEnd(error));
        });
        await clock.run(hourMs);
        assert.deepEqual(seconds(), opensAt);
      });
    }
  }

  it('opens immediately in a new session, and resets the back-off', async () => {
    const { clock, client, stream, seconds } = connected((call) => call.onEnd(unavailable));
    await clock.run(10_000);
    stream.disconnect();
    stream.connect(client, 'shoal');
    await clock.run(6_000);
    assert.deepEqual(seconds(), [0, 1, 3, 7, 10, 11, 13]);
  });

  it('backs off when the stream can’t even be created', async () => {
    const { clock, seconds, errors } = connected((_call, index) => {
      if (index < 2) throw new Error('the channel is closed');
    });
    await clock.run(hourMs);
    assert.deepEqual(seconds(), [0, 1, 3]);
    assert.equal(errors.length, 2);
  });

  const phases: [phase: string, reach: (call: Call) => void, events: string[]][] = [
    ['connects', () => {}, ['open', 'close']],
    ['receives', (call) => call.onMessage({ id: 1 }), ['open', 'message 1', 'close']],
    ['waits for the next attempt', (call) => call.onEnd(unavailable), ['open', 'close']],
  ];
  const endings = { disconnect: ['session ended'], stop: ['session ended', 'agent stopped'] };
  for (const [phase, reach, before] of phases) {
    for (const ending of ['disconnect', 'stop'] as const) {
      it(`delivers no message and does not reconnect when ${ending}() is called while the stream ${phase}`, async () => {
        const { clock, calls, events, stream } = connected();
        const call = calls[0]!;
        reach(call);
        stream[ending]();
        call.onMessage({ id: 2 });
        call.onEnd(unavailable);
        await clock.run(hourMs);
        assert.deepEqual(events, [...before, ...endings[ending]]);
        assert.deepEqual([calls.length, call.isCancelled, stream.connection], [1, true, undefined]);
      });
    }
  }

  const peers: [title: string, ManagerKind, worksWithDocker: boolean, attempts: number][] = [
    ['asks a manager that lacks the method once a session', 'shoal', false, 1],
    ['does not ask a Docker Swarm manager for a method of Shoal', 'docker', false, 0],
    ['asks a Docker Swarm manager that lacks one of Docker’s methods once a session', 'docker', true, 1],
  ];
  for (const [title, managers, worksWithDocker, attempts] of peers) {
    it(title, async () => {
      const refuse = (call: Call) => call.onEnd(new ShoalError('not-supported', 'unknown service'));
      const { clock, calls, client, stream, errors } = connected(refuse, { worksWithDocker }, managers);
      await clock.run(hourMs);
      assert.deepEqual([calls.length, stream.connection, errors], [attempts, undefined, []]);
      stream.disconnect();
      stream.connect(client, 'shoal');
      assert.equal(calls.length, attempts + 1);
    });
  }

  const fail = (): never => {
    throw new Error('a bug');
  };
  const failures: [title: string, Partial<Handlers>][] = [
    ['onMessage throws', { onMessage: fail }],
    ['onMessage rejects', { onMessage: async () => fail() }],
    ['onOpen throws', { onOpen: fail }],
  ];
  for (const [title, handlers] of failures) {
    it(`logs the error and opens again with back-off when ${title}`, async () => {
      const { clock, calls, errors, seconds } = connected(
        (call, _index, time) => time.after(0, () => call.onMessage({ id: 1 })),
        handlers,
      );
      await clock.run(10_000);
      assert.deepEqual(seconds(), [0, 1, 3, 7]);
      assert.ok(calls.every(({ isCancelled }) => isCancelled));
      assert.deepEqual(errors, Array(4).fill({ stream: method, reason: 'a bug' }));
    });
  }

  it('ignores a late response or failure of a closed stream after the next stream has opened', async () => {
    const { clock, calls } = connected(undefined, {
      onMessage: async ({ id = 0 }, { send }) => {
        await delay(clock, 5_000);
        send({ id });
        if (id === 1) fail();
      },
    });
    calls[0]!.onMessage({ id: 1 });
    calls[0]!.onEnd(unavailable);
    await clock.run(2_000);
    calls[1]!.onMessage({ id: 2 });
    await clock.run(hourMs);
    assert.deepEqual(
      calls.map(({ sent }) => sent),
      [[], [{ id: 2 }]],
    );
  });
});

describe('a reconnecting stream over gRPC', () => {
  const clock = realClock();
  let server: RpcServer;
  let client: DispatcherClient;

  beforeEach(async () => {
    const root = await makeRoot();
    const issue = (role: 'manager' | 'worker') => root.issue({ nodeId: role, role, clusterId: 'cluster' });
    server = createRpcServer({ credentials: await issue('manager') });
    client = grpcDispatcher(clock)(`127.0.0.1:${await server.listen('127.0.0.1:0')}`, await issue('worker'));
  });

  afterEach(async () => {
    client.close();
    await server.close();
  });

  it('reconnects after a refusal, carries messages both ways, and closes the manager’s side when stopped', async () => {
    const seen: unknown[] = [];
    server.addService('Maintenance', {
      Watch: duplexHandler((call) => {
        if (seen.push('opened') === 1) throw unavailable;
        void streamSink(call).send({ id: 7 });
        return { report: ({ id }) => seen.push(id), close: () => seen.push('closed') };
      }),
    });
    const onMessage: Handlers['onMessage'] = ({ id = 0 }, { send }) => send({ id });
    const stream = new ReconnectingStream(method, { clock, log: silentLog }, { onMessage });
    stream.connect(client, 'shoal');
    await waitFor(() => seen.includes(7), 10_000, 'the response');
    stream.disconnect();
    await waitFor(() => seen.includes('closed'), 10_000, 'the end of the stream');
    assert.deepEqual(seen.slice(0, 4), ['opened', 'opened', 7, 'closed']);
  });

  for (const missing of ['Maintenance/Watch', 'Exec/Listen'] as const) {
    it(`does not retry ${missing} at a server without that service`, async () => {
      const virtual = new VirtualClock();
      let opened = 0;
      const handlers = { onOpen: () => opened++, onMessage: () => {} };
      const stream = new ReconnectingStream(missing, { clock: virtual, log: silentLog }, handlers);
      stream.connect(client, 'shoal');
      await waitFor(() => stream.connection === undefined, 10_000, 'the refusal');
      await virtual.run(hourMs);
      assert.equal(opened, 1);
    });
  }
});
