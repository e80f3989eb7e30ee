/**
 * Runs commands in this node's tasks at a manager's request. In: exec requests from the session's manager. Out: a stream with the command's input and
 * output, opened to the manager that the request names. Commands run only in started containers of this node's tasks. As with Docker Engine, a command
 * keeps running when the manager closes its connection.
 */

import type { Duplex } from 'node:stream';
import type { ContainerStream } from '../../proto/engine/exec-command.ts';
import type { ExecMake__Output as ExecMake } from '../../proto/generated/shoal/v1/ExecMake.ts';
import type { ExecOrder__Output as ExecOrder } from '../../proto/generated/shoal/v1/ExecOrder.ts';
import { waitForDrain } from '../../proto/rpc/backpressure.ts';
import type { NodeIdentity } from '../../proto/rpc/grpc.ts';
import { countDeadBytes } from '../../proto/runtime/dead-buffers.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { delay } from '../../proto/runtime/runtime.ts';
import type { Engine, EngineExecs } from '../engine/engine.ts';
import { type AgentStream, ReconnectingStream } from '../reconnecting-stream.ts';
import { ExecConnections, type ExecStream, failureReport } from './exec-client.ts';
import type { TaskSource } from './task-source.ts';

/** Resizing is retried, because an engine briefly rejects it right after starting the command. */
const resizeAttempts = 5;
const resizeAgainMs = 20;

export interface ExecRunnerOptions extends TaskSource {
  readonly engine: Pick<Engine, 'execs'>;
  readonly identity: () => NodeIdentity;
}

/** Commands keep running when a session ends. When the agent stops, their connections close but the commands still keep running. */
export function execRequestStream(options: ExecRunnerOptions): AgentStream {
  const streams = new Set<ExecStream>();
  const connections = new ExecConnections(options.clock);
  return new ReconnectingStream('Exec/Listen', options, {
    onMessage({ exec_id: id, address }) {
      if (id && address) void runCommand(options, connections, streams, id, address);
    },
    onAgentStop() {
      for (const stream of streams) stream.close();
      connections.stop();
    },
  });
}

async function runCommand(
  options: ExecRunnerOptions,
  connections: ExecConnections,
  streams: Set<ExecStream>,
  id: string,
  address: string,
): Promise<void> {
  let stream: ExecStream;
  try {
    stream = connections.open(address, options.identity());
  } catch (error) {
    options.log.warn(
      { manager: address, reason: messageOf(error) },
      'the manager that dispatched a command could not be contacted',
    );
    return;
  }
  streams.add(stream);
  const command = new RunningCommand(options, stream);
  try {
    await stream.send({ hello: id });
    for await (const order of stream) await command.execute(order);
  } catch (error) {
    options.log.debug(
      { manager: address, reason: messageOf(error) },
      'the connection to an exec session was lost',
    );
  } finally {
    command.leave();
    streams.delete(stream);
    stream.close();
  }
}

/** One command and its connection. */
class RunningCommand {
  readonly #options: ExecRunnerOptions;
  readonly #connection: ExecStream;
  #execs: EngineExecs;
  #execId = '';
  #isTerminal = false;
  #stream: Duplex | undefined;

  constructor(options: ExecRunnerOptions, stream: ExecStream) {
    this.#options = options;
    this.#connection = stream;
    this.#execs = options.engine.execs;
  }

  /** Executes an instruction from the manager. On an error, it reports the error and closes the connection. */
  async execute(order: ExecOrder): Promise<void> {
    try {
      await this.#execute(order);
    } catch (error) {
      await this.#connection.send(failureReport(error));
      this.#connection.close();
    }
  }

  /** To be called when the manager has disconnected. */
  leave(): void {
    this.#stream?.destroy();
  }

  async #execute(order: ExecOrder): Promise<void> {
    switch (order.order) {
      case 'make':
        return this.#create(order.make ?? {});
      case 'forward':
        return this.#create({ task_id: order.forward?.task_id ?? '' }, order.forward?.port ?? 0);
      case 'start':
        return this.#start(order.start?.detach === true);
      case 'input':
        return this.#input(order.input ?? Buffer.alloc(0));
      case 'input_end':
        this.#stream?.end();
        return;
      case 'size':
        return this.#resize(order.size?.height ?? 0, order.size?.width ?? 0);
      default:
        return;
    }
  }

  async #create(make: ExecMake, forwardedPort?: number): Promise<void> {
    const found = this.#options.tasks().find(({ task }) => task.id === make.task_id);
    const containerId = make.stream ? found?.createdId : found?.containerId;
    if (containerId === undefined)
      throw new ShoalError('conflict', `task ${make.task_id} has no running container on this node`);
    if (make.stream || forwardedPort !== undefined) {
      const execs =
        forwardedPort === undefined
          ? this.#execs.forStream?.(make.stream as ContainerStream)
          : this.#execs.forPort?.(forwardedPort);
      if (!execs) throw new ShoalError('not-supported', 'a simulated engine has no real containers');
      this.#execs = execs;
    }
    this.#isTerminal = make.tty === true;
    this.#execId = await this.#execs.create(containerId, {
      command: make.command ?? [],
      env: make.env ?? [],
      user: make.user ?? '',
      workingDir: make.working_dir ?? '',
      tty: this.#isTerminal,
      stdin: make.stdin === true,
      stdout: make.stdout === true,
      stderr: make.stderr === true,
      detachKeys: make.detach_keys ?? '',
      privileged: make.privileged === true,
    });
    await this.#connection.send({ made: { container_id: containerId } });
  }

  async #start(isDetached: boolean): Promise<void> {
    const execs = this.#execs;
    if (isDetached) {
      await execs.startDetached(this.#execId);
      await this.#connection.send({ started: {} });
      await this.#connection.send({ over: { is_running: true } });
      return;
    }
    const stream = await execs.start(this.#execId, this.#isTerminal);
    // An error ends the output in the same way as EOF.
    stream.on('error', () => stream.destroy());
    this.#stream = stream;
    await this.#connection.send({ started: {} });
    void this.#sendOutput(stream);
  }

  async #sendOutput(stream: Duplex): Promise<void> {
    try {
      for await (const chunk of stream.iterator({ destroyOnReturn: false })) {
        countDeadBytes((chunk as Buffer).length);
        await this.#connection.send({ output: chunk as Buffer });
      }
    } catch {
      // The connection broke; the engine reports the command's state.
    }
    try {
      const { isRunning, exitCode } = await this.#execs.inspect(this.#execId);
      await this.#connection.send({ over: { is_running: isRunning, exit_code: exitCode } });
    } catch (error) {
      await this.#connection.send(failureReport(error));
    }
  }

  async #input(bytes: Buffer): Promise<void> {
    countDeadBytes(bytes.length);
    const stream = this.#stream;
    if (stream === undefined || stream.destroyed || stream.writableEnded || stream.write(bytes)) return;
    await waitForDrain(stream);
  }

  async #resize(height: number, width: number): Promise<void> {
    if (height === 0 || width === 0) return;
    for (let attempt = 1; attempt <= resizeAttempts; attempt += 1) {
      try {
        return await this.#execs.resize(this.#execId, height, width);
      } catch (error) {
        this.#options.log.debug(
          { reason: messageOf(error) },
          'a terminal could not be resized: trying again',
        );
        await delay(this.#options.clock, resizeAgainMs);
      }
    }
  }
}
