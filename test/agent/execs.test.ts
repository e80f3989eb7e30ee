/** Tests running commands in tasks, from a manager to a node's engine, over TLS on loopback ports. */
import assert from 'node:assert/strict';
import { Agent } from '../../agent/agent.ts';
import { Dispatcher } from '../../manager/dispatcher/dispatcher.ts';
import { registerDispatcher } from '../../manager/dispatcher/dispatcher-service.ts';
import { ExecDispatcher } from '../../manager/exec/exec-dispatcher.ts';
import { dispatchThroughLeader, type ExecLeadership, registerExec } from '../../manager/exec/exec-service.ts';
import { ExecSessions } from '../../manager/exec/exec-sessions.ts';
import type { ExecOutput } from '../../manager/exec/task-exec.ts';
import type { ExecCommand } from '../../proto/engine/exec-command.ts';
import { asId, type NodeId, type TaskId } from '../../proto/objects/ids.ts';
import type { NodeIdentity } from '../../proto/rpc/grpc.ts';
import { createRpcServer, type RpcServer } from '../../proto/rpc/grpc-server.ts';
import { type ErrorCode, isShoalError } from '../../proto/runtime/errors.ts';
import { silentLog } from '../../proto/runtime/runtime.ts';
import { makeCluster, makeNode, makeRevision, makeTask, TestBed } from '../manager/dispatcher/cluster.ts';
import { makeRoot, type TestRoot } from '../proto/certificates.ts';
import { seededRandom } from '../simulation/effects/random.ts';
import { ControlledEngine } from './engine/controlled-engine.ts';
import { MemoryTaskFiles, MemoryTaskStore } from './memory-stores.ts';
import { realClock, waitFor } from './wait.ts';

const patienceMs = 10_000;
const isCode = (code: ErrorCode) => (error: unknown) => isShoalError(error, code);
const task = { id: asId<TaskId>('a'), nodeId: asId<NodeId>('node1'), nodeName: 'alpha' };
const echo: ExecCommand = {
  command: ['echo', 'hello'],
  env: [],
  user: '',
  workingDir: '',
  tty: true,
  stdin: false,
  stdout: true,
  stderr: true,
  detachKeys: '',
  privileged: false,
};

/** A command's output and exit status. */
class Output implements ExecOutput {
  text = '';
  ended: { readonly error: Error | undefined } | undefined;
  /** While this is set, the client stops reading output. */
  gate: Promise<void> | undefined;

  async write(bytes: Uint8Array): Promise<void> {
    await this.gate;
    this.text += Buffer.from(bytes).toString();
  }

  end(error: Error | undefined): void {
    this.ended = { error };
  }
}

describe('commands that are executed in tasks over gRPC', function () {
  this.timeout(120_000);
  const clock = realClock();
  let root: TestRoot;
  let bed: TestBed;
  let dispatcher: Dispatcher;
  let execDispatcher: ExecDispatcher;
  let servers: RpcServer[];
  let addresses: string[];
  let boards: ExecSessions[];
  let leader: number;
  let engine: ControlledEngine;
  let agent: Agent;

  before(async () => {
    root = await makeRoot();
  });

  beforeEach(async () => {
    bed = new TestBed();
    bed.commit(
      { op: 'create', kind: 'cluster', object: makeCluster() },
      {
        op: 'create',
        kind: 'revision',
        object: makeRevision('revision1', { ContainerSpec: { Image: 'web:1' } }),
      },
      { op: 'create', kind: 'node', object: makeNode('node1') },
      { op: 'create', kind: 'node', object: makeNode('stock') },
      { op: 'create', kind: 'task', object: makeTask('a', 'node1') },
    );
    const { store, propose } = bed;
    dispatcher = new Dispatcher({ store, propose, clock, random: seededRandom(1), log: silentLog });
    dispatcher.start();
    execDispatcher = new ExecDispatcher(store);
    leader = 0;
    servers = [];
    addresses = [];
    boards = [];
    for (const number of [0, 1]) await listen(number);
    engine = new ControlledEngine({ clock, random: seededRandom(3) });
    agent = await join();
    await waitFor(() => bed.task('a').Status.State === 'running', patienceMs, 'a running task');
  });

  afterEach(async () => {
    await agent.stop();
    for (const board of boards) board.stop();
    execDispatcher.stop();
    dispatcher.stop();
    for (const server of servers) await server.close();
  });

  async function listen(number: number): Promise<void> {
    const identity = await root.issue({ nodeId: `manager${number}`, role: 'manager', clusterId: 'cluster' });
    const server = createRpcServer({ credentials: identity });
    const leads = (): boolean => leader === number;
    const at = () => ({ nodeId: 'leader', address: addresses[leader]! });
    const leadership: ExecLeadership = {
      leading: () => (leads() ? { execDispatcher } : undefined),
      leaderMember: at,
    };
    const board = new ExecSessions({
      clock,
      random: seededRandom(10 + number),
      dispatch: (nodeId, execId) =>
        dispatchThroughLeader(leadership, () => identity, clock, {
          nodeId,
          execId,
          address: addresses[number]!,
        }),
    });
    registerDispatcher(server, {
      dispatcher: () => (leads() ? dispatcher : undefined),
      leader: at,
      managers: () => [],
    });
    registerExec(server, leadership, board);
    servers.push(server);
    boards.push(board);
    addresses.push(`127.0.0.1:${await server.listen('127.0.0.1:0')}`);
  }

  async function join(): Promise<Agent> {
    const identity: NodeIdentity = await root.issue({
      nodeId: 'node1',
      role: 'worker',
      clusterId: 'cluster',
    });
    const made = new Agent({
      identity: {
        current: () => ({ identity, certificate: { nodeId: 'node1' } }),
        tlsInfo: () => undefined,
        onChange: () => () => {},
      },
      engine,
      clock,
      random: seededRandom(4),
      log: silentLog,
      hostname: 'alpha',
      managers: addresses,
      dataDir: '/nowhere',
      runDir: '/nowhere',
      taskStore: new MemoryTaskStore(),
      files: new MemoryTaskFiles(),
    });
    await made.start();
    return made;
  }

  it('can be started through the leader or through any other manager', async () => {
    for (const board of boards) {
      const id = await board.create(task, echo);
      assert.equal(board.inspect(id).isRunning, false);
      const output = new Output();
      const handle = await board.start(id, output, { detach: false });
      await handle.over;
      assert.equal(output.text, 'hello\n');
      assert.deepEqual(output.ended, { error: undefined });
      const [container] = await engine.list({});
      assert.deepEqual(
        [board.inspect(id).exitCode, board.inspect(id).isRunning, board.inspect(id).containerId],
        [0, false, container!.id],
      );
      await assert.rejects(board.start(id, output, { detach: false }), isCode('conflict'));
    }
  });

  it('receive their input and terminal size, and survive a change of leader', async () => {
    const board = boards[1]!;
    const id = await board.create(task, { ...echo, command: ['cat'], stdin: true });
    const output = new Output();
    const handle = await board.start(id, output, { detach: false });
    await board.resize(id, 31, 101);
    await waitFor(() => engine.execs.sizes.length === 1, patienceMs, 'the size');
    assert.deepEqual(engine.execs.sizes, [{ height: 31, width: 101 }]);
    leader = 1;
    await servers[0]!.close();
    await waitFor(
      () => agent.session.kind === 'established' && agent.session.address === addresses[1],
      patienceMs,
      'a session with the next leader',
    );
    await handle.input(Buffer.from('still there'));
    await waitFor(() => output.text === 'still there', patienceMs, 'the echo');
    handle.endInput();
    await handle.over;
    assert.equal(board.inspect(id).exitCode, 0);
    const again = await board.create(task, echo);
    await (await board.start(again, new Output(), { detach: false })).over;
  });

  it('pause while the client does not read, and then deliver all output', async () => {
    const board = boards[0]!;
    const id = await board.create(task, { ...echo, command: ['cat'], stdin: true });
    const output = new Output();
    let open = (): void => {};
    output.gate = new Promise((resolve) => {
      open = resolve;
    });
    const handle = await board.start(id, output, { detach: false });
    await handle.input(Buffer.alloc(1_000_000, 'x'));
    handle.endInput();
    assert.equal(output.text, '');
    open();
    await handle.over;
    assert.equal(output.text.length, 1_000_000);
  });

  it('are not held up by another command on the same connection whose client does not read', async () => {
    const board = boards[0]!;
    const ids = await Promise.all(
      [1, 2].map(() => board.create(task, { ...echo, command: ['cat'], stdin: true })),
    );
    const [stalled, moving] = [new Output(), new Output()];
    const gate = Promise.withResolvers<void>();
    stalled.gate = gate.promise;
    const chunk = Buffer.alloc(64 * 1024, 'x');
    const copy = async (id: string, output: Output) => {
      const handle = await board.start(id, output, { detach: false });
      for (let sent = 0; sent < 128; sent += 1) await handle.input(chunk);
      handle.endInput();
      await handle.over;
    };
    const waiting = copy(ids[0]!, stalled);
    await copy(ids[1]!, moving);
    assert.deepEqual([stalled.text.length, moving.text.length], [0, 128 * chunk.length]);
    gate.resolve();
    await waiting;
    assert.equal(stalled.text.length, moving.text.length);
  });

  it('transfer large amounts of data without leaking listeners', async () => {
    const warnings: string[] = [];
    const onWarning = ({ name }: Error): number => warnings.push(name);
    process.on('warning', onWarning);
    try {
      const board = boards[0]!;
      const id = await board.create(task, { ...echo, command: ['cat'], stdin: true });
      const output = new Output();
      const handle = await board.start(id, output, { detach: false });
      const chunk = Buffer.alloc(64 * 1024, 'x');
      for (let sent = 0; sent < 256; sent += 1) await handle.input(chunk);
      handle.endInput();
      await handle.over;
      assert.equal(output.text.length, 256 * chunk.length);
      assert.deepEqual(warnings, []);
    } finally {
      process.off('warning', onWarning);
    }
  });

  it('keep running when they are detached', async () => {
    const board = boards[0]!;
    const detached = await board.create(task, { ...echo, command: ['cat'], stdin: true });
    await (await board.start(detached, new Output(), { detach: true })).over;
    assert.deepEqual(
      [board.inspect(detached).isRunning, board.inspect(detached).exitCode],
      [true, undefined],
    );
    const left = await board.create(task, { ...echo, command: ['cat'], stdin: true });
    const handle = await board.start(left, new Output(), { detach: false });
    handle.close();
    assert.equal(board.inspect(left).isRunning, true);
    await assert.rejects(handle.over, /client disconnected/);
  });

  it('are rejected with a reason when the task is missing, or the node is a stock Docker engine or is outside the cluster', async () => {
    const board = boards[1]!;
    await assert.rejects(
      board.create({ ...task, id: asId<TaskId>('b') }, echo),
      /task b has no running container on this node/,
    );
    const at = (nodeId: string) => ({ ...task, nodeId: asId<NodeId>(nodeId) });
    await assert.rejects(
      board.create(at('stock'), echo),
      /is a stock Docker Engine.*use docker exec on that node/,
    );
    await assert.rejects(board.create(at('nobody'), echo), isCode('not-found'));
    engine.crash('gone');
    await assert.rejects(board.create(task, echo), isCode('unavailable'));
  });

  it('accept a connection only from the node that runs the command', async () => {
    const reports = async function* () {
      yield { hello: 'guessed', report: 'hello' } as const;
    };
    const sink = { send: async () => {}, end: () => {} };
    await assert.rejects(boards[0]!.serveAgent(asId<NodeId>('node2'), reports(), sink), isCode('not-found'));
  });
});
