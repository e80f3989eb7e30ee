/** Connects the client to its one-off container, and again whenever a restart of shoald or a fault of the network ends the connection. */
import type { Duplex } from 'node:stream';
import { type AttachSession, oneOffLeaseMs } from '../../../proto/api/services.ts';
import { ResumableStream } from '../../../proto/engine/resumable-stream.ts';
import { backoffMs } from '../../../proto/runtime/backoff.ts';
import { asShoalError, type ErrorCode, ShoalError } from '../../../proto/runtime/errors.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import { formatDurationMs } from '../../../proto/syntax/duration.ts';
import type { Context } from '../../client/command-context.ts';
import { printNote } from '../../output/output.ts';
import { enterRawMode, exitCodeOf, sendSize, startSession } from './task-exec.ts';

const firstRetryMs = 250;
/** Over ssh, each attempt may be a login, and servers limit their rate. */
const longestRetryMs = 5_000;
/** A daemon that stops or starts gives many kinds of errors, so only these end the attempts. */
const finalCodes: readonly ErrorCode[] = ['corrupted', 'permission-denied', 'unauthenticated'];

export interface RunConnection {
  /** Carries the container's input and output. It fails if either can't be delivered completely. */
  readonly stream: Duplex;
  /** Sends the size of the terminal. */
  resize(): void;
  /** Call this after the output has ended. */
  exitCode(): Promise<number>;
}

/** Attaches to a task that waits for its start. */
export async function connectToRun(context: Context, taskId: string, tty: boolean): Promise<RunConnection> {
  const client = context.client();
  const { Id, GraceMs } = await createSession(context, taskId);
  const stream = await startSession(client, Id, { tty });
  if (GraceMs !== undefined) {
    const resumed = new ResumedConnection(context, { taskId, tty, patienceMs: GraceMs + oneOffLeaseMs }, Id);
    void resumed.keep(stream);
    return resumed;
  }
  // The manager or the node runs the previous release. Delete this with the callers of isAgentUpgraded.
  return { stream, resize: () => sendSize(client, Id), exitCode: () => exitCodeOf(client, Id) };
}

function createSession(context: Context, taskId: string): Promise<AttachSession> {
  return context.client().post(`/tasks/${taskId}/attach`, undefined, { resumable: 'true' });
}

interface Run {
  readonly taskId: string;
  readonly tty: boolean;
  /** How long the container may be out of reach. */
  readonly patienceMs: number;
}

class ResumedConnection implements RunConnection {
  // The stream may fail before it has a reader, which then still gets the error.
  readonly stream = new ResumableStream().on('error', () => undefined);
  readonly #context: Context;
  readonly #run: Run;
  #sessionId: string;

  constructor(context: Context, run: Run, sessionId: string) {
    this.#context = context;
    this.#run = run;
    this.#sessionId = sessionId;
  }

  resize(): void {
    sendSize(this.#context.client(), this.#sessionId);
  }

  async exitCode(): Promise<number> {
    const { outcome = { problem: 'the connection was closed' } } = this.stream;
    if ('problem' in outcome) throw incomplete(outcome.problem);
    return outcome.exitCode;
  }

  /** Gives the stream one connection after another, until the program's outcome has arrived. */
  async keep(first: Duplex): Promise<void> {
    const { stream } = this;
    let connection: Duplex | undefined = first;
    while (connection) {
      await stream.carryOn(connection);
      if (stream.destroyed || stream.outcome) return;
      connection = await withInterruptKey(() => this.#reconnect());
    }
  }

  /** Returns undefined when the stream has failed or was closed. */
  async #reconnect(): Promise<Duplex | undefined> {
    const limit = formatDurationMs(this.#run.patienceMs);
    printNote(`The connection to the container was lost. Trying to attach again for up to ${limit}.`);
    const { clock } = this.#context;
    const endMs = clock.monotonicMs() + this.#run.patienceMs;
    for (let failures = 0; !this.stream.destroyed; failures += 1) {
      await delay(clock, backoffMs(failures, firstRetryMs, longestRetryMs));
      try {
        return await this.#connect();
      } catch (cause) {
        const { code, message } = asShoalError(cause);
        if (finalCodes.includes(code) || clock.monotonicMs() > endMs)
          this.stream.destroy(incomplete(message));
      }
    }
    return undefined;
  }

  async #connect(): Promise<Duplex> {
    const { taskId, tty } = this.#run;
    const { Id, GraceMs } = await createSession(this.#context, taskId).catch((error: unknown) => {
      throw asShoalError(error).code === 'not-found' ? new ShoalError('corrupted', 'it was removed') : error;
    });
    if (GraceMs === undefined) throw new ShoalError('not-supported', 'the manager runs an older release');
    const connection = await startSession(this.#context.client(), Id, { tty });
    this.#sessionId = Id;
    printNote('Attached again.');
    if (tty) this.resize();
    return connection;
  }
}

/** A raw terminal would pass Ctrl-C on to a container that can't get it. */
async function withInterruptKey<T>(work: () => Promise<T>): Promise<T> {
  const { stdin } = process;
  if (!stdin.isRaw) return work();
  stdin.setRawMode(false);
  try {
    return await work();
  } finally {
    if (!stdin.destroyed) enterRawMode();
  }
}

function incomplete(reason: string): ShoalError {
  return new ShoalError(
    'unavailable',
    `the container can't be followed to its end: ${reason}\nIts input and output may be incomplete, and its exit code is unknown. Check what the command has done before you repeat it.`,
  );
}
