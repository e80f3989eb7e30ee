/** Starts the programs that keep running while shoald restarts, and connects to their Unix sockets. */
import { spawn } from 'node:child_process';
import { createConnection, type Socket } from 'node:net';
import { messageOf } from './errors.ts';
import { type Clock, delay } from './runtime.ts';

const startTimeoutMs = 15_000;
const retryMs = 20;

/**
 * Starts `command` and calls `connect` until it returns a connection. When the program exits or takes too long, throws
 * the error that `failure` makes of a reason such as "exited with code 1".
 */
export async function startDetached<Connection>(
  [file = '', ...parameters]: readonly string[],
  clock: Clock,
  connect: () => Promise<Connection | undefined>,
  failure: (reason: string) => Error,
): Promise<{ readonly connection: Connection; readonly pid: number | undefined }> {
  // Detached and without a pipe to this process, so that it keeps running when this one ends.
  const child = spawn(file, parameters, { detached: true, stdio: 'ignore', cwd: '/' });
  child.unref();
  let reason: string | undefined;
  child.on('error', (error) => {
    reason = `could not be started: ${messageOf(error)}`;
  });
  child.on('exit', (code, signal) => {
    reason ??= signal ? `was ended by ${signal}` : `exited with code ${code}`;
  });
  const untilMs = clock.monotonicMs() + startTimeoutMs;
  for (;;) {
    const connection = await connect();
    if (connection !== undefined) return { connection, pid: child.pid };
    if (reason === undefined && clock.monotonicMs() > untilMs) {
      child.kill('SIGKILL');
      reason = `did not start within ${startTimeoutMs / 1000} s`;
    }
    if (reason !== undefined) throw failure(reason);
    await delay(clock, retryMs);
  }
}

/** A connection to the socket at `path`; undefined when nothing listens there. */
export function connected(path: string): Promise<Socket | undefined> {
  return new Promise((resolve) => {
    const socket = createConnection({ path });
    // It must not keep this process running.
    socket.unref();
    socket.on('error', () => resolve(undefined));
    socket.once('connect', () => resolve(socket));
  });
}
