/**
 * Attaches to the programs of a Docker Engine's containers. The engine closes the input of a one-off container when its attachment ends, and keeps no
 * exact copy of the output. So a separate process, shoal-hold, holds that attachment while shoald restarts. It serves the client on a Unix socket, and
 * exits when the container is removed.
 */
import { once } from 'node:events';
import { mkdir } from 'node:fs/promises';
import { createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import type { Duplex } from 'node:stream';
import { json } from 'node:stream/consumers';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import { type Outcome, ResumableStream } from '../../../proto/engine/resumable-stream.ts';
import { waitForDrain } from '../../../proto/rpc/backpressure.ts';
import { connected, startDetached } from '../../../proto/runtime/detached-process.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { within } from '../../../proto/runtime/runtime.ts';
import type { InspectAnswer } from './container-state.ts';

/** After a program's exit, the engine waits 2 s for its last output to be read. These two times together must be shorter. */
const exitCheckEveryMs = 250;
const exitCheckTimeoutMs = 750;
/** More than the engine and the pipes can hold of a program's output. */
const lastOutputBytes = 4 * 1024 * 1024;

export interface HoldOptions {
  /** The command line of shoal-hold for this engine. */
  readonly program: readonly string[];
  /** A directory for the sockets, which only shoald's user can enter. */
  readonly directory: string;
}

export function attachTo(api: EngineClient, id: string, detachKeys = ''): Promise<Duplex> {
  const query = new URLSearchParams({ stream: '1', stdin: '1', stdout: '1', stderr: '1', detachKeys });
  return api.hijack(`/containers/${id}/attach?${query}`);
}

/** Resolves once the engine watches the container. `exitCode` rejects if the engine stops before `condition` is met. */
async function watchFor(api: EngineClient, id: string, condition: string, signal?: AbortSignal) {
  const path = `/containers/${id}/wait`;
  const response = await api.stream({
    method: 'POST',
    path,
    query: { condition },
    ...(signal && { signal }),
  });
  const exitCode = json(response).then((answer) => (answer as { StatusCode: number }).StatusCode);
  exitCode.catch(() => undefined);
  return { exitCode };
}

const stateOf = async (api: EngineClient, id: string) =>
  (await api.get<InspectAnswer>(`/containers/${id}/json`)).State;

/** Attaches to a running container. Ending or destroying `stream` detaches, and `exitCode` then rejects. */
export async function attachToRunning(api: EngineClient, id: string, detachKeys: string) {
  const detached = new AbortController();
  // By the time the output has ended, the container may have been started again.
  const { exitCode } = await watchFor(api, id, 'next-exit', detached.signal);
  try {
    if ((await stateOf(api, id)).Pid === 0)
      throw new ShoalError('conflict', "the task's container has ended");
    const stream = await attachTo(api, id, detachKeys);
    stream.once('finish', () => stream.destroy());
    stream.once('close', () => {
      if (!stream.readableEnded) detached.abort();
    });
    return { stream, exitCode };
  } catch (error) {
    detached.abort();
    throw error;
  }
}

/** Connects to the container's shoal-hold, which is started if the container has not run yet. The container may start once this resolves. */
export async function connectToHold(api: EngineClient, id: string, options: HoldOptions): Promise<Socket> {
  // A socket's path has at most 107 bytes.
  const path = join(options.directory, `hold-${id.slice(0, 12)}.sock`);
  const connect = async () => {
    const socket = await connected(path);
    // The program sends a receipt as soon as it is attached.
    if (socket) await once(socket, 'readable').catch(() => undefined);
    return socket?.readableLength ? socket : undefined;
  };
  const existing = await connect();
  if (existing) return existing;
  if ((await stateOf(api, id)).Status !== 'created')
    throw new ShoalError('corrupted', 'the process shoal-hold on its node has ended');
  await mkdir(options.directory, { recursive: true, mode: 0o700 });
  const command = [...options.program, '--socket', path, id];
  const failure = (reason: string) => new ShoalError('corrupted', `shoal-hold on its node ${reason}`);
  return (await startDetached(command, api.clock, connect, failure)).connection;
}

/** The main function of shoal-hold. Resolves when the container is gone, and no client is connected. */
export async function holdAttachment(api: EngineClient, id: string, path: string): Promise<void> {
  const attached = Promise.withResolvers<void>();
  const client = new ResumableStream().on('error', () => undefined);
  const server = createServer((socket) => {
    socket.on('error', () => socket.destroy());
    void attached.promise.then(() => client.carryOn(socket));
  });
  // Listening comes first, because it fails in a second process for this container, whose exit would otherwise close the container's input.
  await once(server.listen(path), 'listening');
  const exit = await watchFor(api, id, 'next-exit');
  const removal = await watchFor(api, id, 'removed');
  const program = await attachTo(api, id);
  attached.resolve();
  // The program may exit before it has read all input.
  client.pipe(program).on('error', () => undefined);
  void copyOutput(api, id, program, client)
    .then(() => exit.exitCode)
    .then<Outcome, Outcome>(
      (exitCode) => ({ exitCode }),
      (error) => ({ problem: `the connection to its engine was lost (${messageOf(error)})` }),
    )
    .then((outcome) => {
      client.outcome = outcome;
      client.end();
    });
  await removal.exitCode.catch(() => undefined);
  await once(server.close(), 'close');
}

/**
 * A slow or absent client makes the program wait. But the last output is read at once when the program has exited: the engine would drop that output,
 * or answer no request about the container until it is read.
 */
async function copyOutput(api: EngineClient, id: string, program: Duplex, client: Duplex): Promise<void> {
  const isRunning = async () => {
    const request = { method: 'GET', path: `/containers/${id}/json` } as const;
    const answer = await api.request(request, exitCheckTimeoutMs).catch(() => undefined);
    return Boolean((answer?.json as Partial<InspectAnswer> | undefined)?.State?.Pid);
  };
  let allowedBytes = 0;
  for await (const chunk of program) {
    if (client.write(chunk) || client.writableLength <= allowedBytes) continue;
    const drained = waitForDrain(client).then(() => true);
    allowedBytes = 0;
    while (allowedBytes === 0 && !(await within(api.clock, exitCheckEveryMs, drained)))
      if (!(await isRunning())) allowedBytes = client.writableLength + lastOutputBytes;
  }
}
