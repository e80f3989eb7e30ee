/**
 * Manages the exec sessions that clients started at this manager, which need not be the leader. In: a client's command, and the agent that connects to
 * run it. Out: the command's data in both directions with backpressure, and its exit code. This module does not depend on an engine and does not
 * interpret the data. Sessions are lost when the manager stops, but their commands keep running, as in Docker.
 */

import { clusterExecPrefix, type ExecCommand } from '../../proto/engine/exec-command.ts';
import type { ExecOrder } from '../../proto/generated/shoal/v1/ExecOrder.ts';
import type { ExecReport__Output as ExecReport } from '../../proto/generated/shoal/v1/ExecReport.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import type { Sink } from '../../proto/rpc/grpc-stream.ts';
import { countDeadBytes } from '../../proto/runtime/dead-buffers.ts';
import { isErrorCode, isShoalError, ShoalError } from '../../proto/runtime/errors.ts';
import type { Runtime, Timer } from '../../proto/runtime/runtime.ts';
import type { ExecFacts, ExecHandle, ExecOutput, ExecTask, TaskExec } from './task-exec.ts';

/** How long the notified agent has to connect and create the command. */
const createTimeoutMs = 10_000;
/** How long a session is kept if it was never started or has ended. */
const retentionMs = 60_000;
/** As for the engine's exec sessions. */
const idLength = 64;

export interface ExecSessionsOptions extends Omit<Runtime, 'log'> {
  /** Tells the node's agent to connect to this manager; see dispatchThroughLeader. */
  readonly dispatch: (nodeId: NodeId, execId: string) => Promise<void>;
}

/** Like Promise.withResolvers, but a rejection that nobody waits for is not an error. */
function deferred<T>(): PromiseWithResolvers<T> {
  const resolvers = Promise.withResolvers<T>();
  resolvers.promise.catch(() => undefined);
  return resolvers;
}

interface Entry {
  readonly id: string;
  readonly task: ExecTask;
  readonly command: ExecCommand;
  readonly made: PromiseWithResolvers<string>;
  readonly started: PromiseWithResolvers<void>;
  readonly over: PromiseWithResolvers<void>;
  state: 'awaited' | 'made' | 'started' | 'over';
  containerId: string;
  agent?: Sink<ExecOrder>;
  output?: ExecOutput;
  isRunning: boolean;
  exitCode?: number | undefined;
  problem: string;
  timer?: Timer;
}

export class ExecSessions implements TaskExec {
  readonly #options: ExecSessionsOptions;
  readonly #entries = new Map<string, Entry>();
  /** Only the result of an ended session is kept, because its full entry would retain the buffers of both connections. */
  readonly #ended = new Map<string, { readonly facts: ExecFacts; readonly timer: Timer }>();

  constructor(options: ExecSessionsOptions) {
    this.#options = options;
  }

  /** Ends every connection. */
  stop(): void {
    const error = new ShoalError('unavailable', 'this manager is stopping; the command keeps running');
    for (const entry of [...this.#entries.values()]) this.#end(entry, error);
    for (const id of this.#ended.keys()) this.#forget(id);
  }

  /** Whether the session belongs to this manager. */
  has(id: string): boolean {
    return this.#entries.has(id) || this.#ended.has(id);
  }

  /** Creates a command in a task's container without starting it, and returns the command's id. Throws if creation fails. */
  async create(task: ExecTask, command: ExecCommand): Promise<string> {
    const entry: Entry = {
      id: `${clusterExecPrefix}${Buffer.from(this.#options.random.bytes(32)).toString('hex')}`.slice(
        0,
        idLength,
      ),
      task,
      command,
      made: deferred(),
      started: deferred(),
      over: deferred(),
      state: 'awaited',
      containerId: '',
      isRunning: false,
      problem: '',
    };
    this.#entries.set(entry.id, entry);
    entry.timer = this.#options.clock.after(createTimeoutMs, () =>
      entry.made.reject(
        new ShoalError('timeout', `node ${task.nodeName} did not answer within ${createTimeoutMs / 1000} s`),
      ),
    );
    try {
      await this.#options.dispatch(task.nodeId, entry.id);
      entry.containerId = await entry.made.promise;
    } catch (error) {
      this.#end(entry, isShoalError(error) ? error : connectionLost(entry));
      this.#forget(entry.id);
      throw error;
    }
    if (entry.state !== 'over') this.#limitWaitForStart(entry);
    return entry.id;
  }

  /**
   * Starts a created command. `output` receives the command's output and is then closed. Throws 'conflict' if the command was
   * already started, and passes on the engine's errors.
   */
  async start(id: string, output: ExecOutput, options: { readonly detach: boolean }): Promise<ExecHandle> {
    const entry = this.#get(id);
    if (entry?.state !== 'made' || entry.agent === undefined)
      throw new ShoalError('conflict', `exec ${id} has already been started`);
    entry.timer?.cancel();
    entry.state = 'started';
    entry.output = output;
    const { agent } = entry;
    await agent.send({ start: { detach: options.detach } });
    await entry.started.promise;
    return {
      over: entry.over.promise,
      input: (bytes) => {
        countDeadBytes(bytes.length);
        return agent.send({ input: Buffer.from(bytes) });
      },
      endInput: () => void agent.send({ input_end: {} }).catch(() => undefined),
      close: () =>
        this.#end(entry, new ShoalError('unavailable', 'the client disconnected'), entry.isRunning),
    };
  }

  /** Sets the size of a command's terminal, in characters. */
  async resize(id: string, height: number, width: number): Promise<void> {
    const entry = this.#get(id);
    if (entry?.state !== 'started' || entry.agent === undefined)
      throw new ShoalError('conflict', `exec ${id} is not running`);
    await entry.agent.send({ size: { height, width } });
  }

  /** Returns the state of a command. */
  inspect(id: string): ExecFacts {
    const { task, command, containerId, isRunning, exitCode, problem } =
      this.#get(id) ?? this.#ended.get(id)!.facts;
    return { task, command, containerId, isRunning, exitCode, problem };
  }

  /**
   * Handles one agent's stream until it ends. Throws 'not-found' when the agent was not notified for this session.
   */
  async serveAgent(nodeId: NodeId, reports: AsyncIterable<ExecReport>, sink: Sink<ExecOrder>): Promise<void> {
    let entry: Entry | undefined;
    try {
      for await (const report of reports) {
        if (entry === undefined) {
          entry = this.#acceptAgent(nodeId, report, sink);
          await sink.send(firstOrder(entry));
        } else if (await this.#handleReport(entry, report)) break;
      }
      if (entry !== undefined) this.#end(entry, connectionLost(entry));
    } catch (error) {
      if (entry === undefined) throw error;
      this.#end(entry, isShoalError(error) ? error : connectionLost(entry));
    }
  }

  #acceptAgent(nodeId: NodeId, report: ExecReport, sink: Sink<ExecOrder>): Entry {
    const entry = this.#entries.get(report.hello ?? '');
    if (entry?.state !== 'awaited' || entry.task.nodeId !== nodeId || entry.agent !== undefined)
      throw new ShoalError('not-found', 'this node was not asked to run this command');
    entry.agent = sink;
    return entry;
  }

  /** Returns whether `report` was the session's last report. */
  async #handleReport(entry: Entry, report: ExecReport): Promise<boolean> {
    switch (report.report) {
      case 'made':
        entry.state = 'made';
        entry.made.resolve(report.made?.container_id ?? '');
        return false;
      case 'started':
        entry.isRunning = true;
        entry.started.resolve();
        return false;
      case 'output':
        countDeadBytes(report.output?.length ?? 0);
        if (report.output) await entry.output?.write(report.output);
        return false;
      case 'over':
        entry.isRunning = report.over?.is_running === true;
        entry.exitCode = entry.isRunning ? undefined : (report.over?.exit_code ?? 0);
        this.#end(entry, undefined);
        return true;
      case 'failure':
        this.#end(entry, agentError(report));
        return true;
      default:
        // An unknown report of a newer agent can be ignored.
        return false;
    }
  }

  /** Ends the session; only the first call has an effect. `keepsRunning` means that only the client has disconnected. */
  #end(entry: Entry, error: ShoalError | undefined, keepsRunning = false): void {
    if (!this.#entries.has(entry.id)) return;
    entry.state = 'over';
    if (error) {
      entry.isRunning = keepsRunning;
      entry.problem = error.message;
      entry.made.reject(error);
      entry.started.reject(error);
      entry.over.reject(error);
    } else {
      entry.over.resolve();
    }
    entry.output?.end(error);
    entry.agent?.end();
    entry.timer?.cancel();
    this.#keepResult(entry.id);
  }

  #keepResult(id: string): void {
    const timer = this.#options.clock.after(retentionMs, () => this.#forget(id));
    this.#ended.set(id, { facts: this.inspect(id), timer });
    this.#entries.delete(id);
  }

  #limitWaitForStart(entry: Entry): void {
    entry.timer?.cancel();
    entry.timer = this.#options.clock.after(retentionMs, () => {
      this.#end(entry, new ShoalError('timeout', 'the command was not started in time'));
      this.#forget(entry.id);
    });
  }

  #forget(id: string): void {
    this.#ended.get(id)?.timer.cancel();
    this.#ended.delete(id);
  }

  /** Returns undefined when the session has ended. */
  #get(id: string): Entry | undefined {
    if (!this.has(id)) throw new ShoalError('not-found', `No such exec instance: ${id}`);
    return this.#entries.get(id);
  }
}

function firstOrder({ task, command }: Entry): ExecOrder {
  if (command.forwardedPort) return { forward: { task_id: task.id, port: command.forwardedPort } };
  const make = {
    task_id: task.id,
    command: [...command.command],
    env: [...command.env],
    user: command.user,
    working_dir: command.workingDir,
    tty: command.tty,
    stdin: command.stdin,
    stdout: command.stdout,
    stderr: command.stderr,
    detach_keys: command.detachKeys,
    privileged: command.privileged,
    ...(command.stream && { stream: command.stream }),
  };
  return { make };
}

function agentError({ failure }: ExecReport): ShoalError {
  const code = failure?.code ?? '';
  return new ShoalError(
    isErrorCode(code) ? code : 'internal',
    failure?.message ?? 'the agent gave no reason',
  );
}

function connectionLost({ task }: Entry): ShoalError {
  return new ShoalError(
    'unavailable',
    `the connection to node ${task.nodeName} was lost; the command may still be running there`,
  );
}
