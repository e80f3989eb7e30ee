/**
 * Runs commands in tasks on any node. POST /tasks/{id}/exec creates an exec session. Docker's own /exec/{id}/start, resize and
 * json then work with that session as they do with an engine's. With `ForwardPort` in place of `Cmd`, the session carries
 * connections to that port of the task.
 */

import { on } from 'node:events';
import type { IncomingMessage } from 'node:http';
import { type Duplex, PassThrough } from 'node:stream';
import type { Request, RequestHandler, Response, Router } from 'express';
import type { WebSocket } from 'ws';
import type { ContainerStream, ExecCommand } from '../../../proto/engine/exec-command.ts';
import { frame, streamNumbers } from '../../../proto/engine/stream-frames.ts';
import { nodeIdLabel, serviceIdLabel, taskIdLabel } from '../../../proto/objects/container-labels.ts';
import { asId, type TaskId } from '../../../proto/objects/ids.ts';
import { nodeName, runsShoald } from '../../../proto/objects/node.ts';
import type { Task } from '../../../proto/objects/objects.ts';
import { hasRunningContainer } from '../../../proto/objects/task-state.ts';
import { requireGrants } from '../../../proto/options/privilege-grants.ts';
import { waitForDrain } from '../../../proto/rpc/backpressure.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { ExecTask, TaskExec } from '../../exec/task-exec.ts';
import type { View } from '../../model/view.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { refuseConnection } from '../engine/hijack.ts';
import { lookupTask } from '../http/lookup.ts';
import { taskResponse } from '../http/object-responses.ts';
import { jsonBody, managedCluster, pathParameter, query } from '../http/request.ts';
import { outputType, streamResponse, whenClosed } from '../http/response-stream.ts';
import { taskIdIn } from '../request-destination.ts';

const maxPayload = 1024 * 1024;
const maximumStartBytes = 64 * 1024;

/** Returns the exec sessions of this node's API; undefined when the node is not a manager. */
export function taskCommands(host: ApiHost): TaskExec | undefined {
  const membership = host.membership();
  return membership.kind === 'manager' ? membership.cluster.commands : undefined;
}

/** Returns the exec id from a path under /exec, or undefined for other paths. */
export function parseExecId(path: string): string | undefined {
  return /^\/exec\/([^/]+)\/(?:start|resize|json|ws)$/.exec(path)?.[1];
}

/**
 * Returns the task that the path names if this node's engine doesn't know that container name. The name is either a task id, or the container name
 * (`web.3.TASKID`) of a task on another node.
 */
export function remoteTask(host: ApiHost, path: string): Task | undefined {
  const id = taskIdIn(path);
  const membership = host.membership();
  if (id === undefined || membership.kind !== 'manager') return undefined;
  const { store, nodeId } = membership.cluster;
  const task = store.get('task', asId<TaskId>(id));
  return task && (task.NodeID !== nodeId || path.startsWith(`/containers/${id}/`)) ? task : undefined;
}

export function addExecHandlers(router: Router, host: ApiHost): void {
  const create: RequestHandler = async (request, response) => {
    const cluster = await managedCluster(host, request);
    const command = readForward(jsonBody(request)) ?? readCommand(jsonBody(request));
    // A privileged command has more rights than the service's containers, so the cluster's settings must allow it.
    if (command.privileged) requireGrants(cluster.store.cluster()?.Spec, { 'shoal.privileged': 'true' });
    const task = remoteTask(host, request.path)?.ID ?? pathParameter(request, 'id');
    const target = runningTask(cluster, task);
    if (command.forwardedPort) requireForwarding(cluster, target);
    const Id = await cluster.commands.create(target, command);
    response.status(201).json({ Id });
  };
  router.post('/tasks/:id/exec', create);
  router.post('/containers/:id/exec', create);
  // Docker's CLI inspects a container before it runs a command in it. `docker inspect TASK` asks the same, and expects the task's fields.
  router.get('/containers/:id/json', async (request, response) => {
    const { store } = await managedCluster(host, request);
    const name = pathParameter(request, 'id');
    const task = lookupTask(store, remoteTask(host, request.path)?.ID ?? name);
    // Go doesn't tell `ID` from `Id`, and takes the later one.
    response.json({
      ...(name === task.ID && taskResponse(store, task, host.clock.now())),
      ...containerAnswer(store, task),
    });
  });
  router.post('/exec/:id/start', async (request, response) => {
    const id = pathParameter(request, 'id');
    const isDetached = (jsonBody(request) as { Detach?: unknown } | null)?.Detach === true;
    const { commands } = await managedCluster(host, request);
    if (!isDetached) return sendOutput(commands, id, response);
    await commands.start(id, { write: async () => {}, end: () => {} }, { detach: true });
    response.status(200).end();
  });
  router.post('/exec/:id/resize', async (request, response) => {
    const { commands } = await managedCluster(host, request);
    await commands.resize(pathParameter(request, 'id'), sizeOf(request, 'h'), sizeOf(request, 'w'));
    response.end();
  });
  router.get('/exec/:id/json', async (request, response) => {
    const { commands } = await managedCluster(host, request);
    response.json(factsAnswer(commands, pathParameter(request, 'id')));
  });
}

/** Describes a task's container on another node from the cluster's store, with fewer fields than its engine would return. */
function containerAnswer(view: View, task: Task) {
  const spec = view.get('revision', task.RevisionID)?.Spec;
  const { Image, Labels, TTY, Env, Command, Args, Hostname } = spec?.TaskTemplate.ContainerSpec ?? {};
  const { ContainerID = '', PID = 0, ExitCode = 0 } = task.Status.ContainerStatus ?? {};
  const Running = hasRunningContainer(task);
  return {
    Id: ContainerID,
    Name: `/${spec?.Name ?? task.ServiceID}.${task.Slot ?? task.NodeID}.${task.ID}`,
    Created: task.CreatedAt,
    State: { Status: Running ? 'running' : 'exited', Running, Paused: false, Pid: PID, ExitCode },
    Image: Image ?? '',
    Config: {
      Hostname: Hostname ?? '',
      Image: Image ?? '',
      Tty: TTY === true,
      Env: Env ?? [],
      Entrypoint: Command ?? null,
      Cmd: Args ?? null,
      Labels: {
        ...Labels,
        [nodeIdLabel]: task.NodeID ?? '',
        [serviceIdLabel]: task.ServiceID,
        [taskIdLabel]: task.ID,
      },
    },
    HostConfig: {},
    Mounts: [],
    NetworkSettings: { Networks: {} },
  };
}

function runningTask(cluster: ManagedCluster, input: string): ExecTask {
  const task = lookupTask(cluster.store, input);
  if (!hasRunningContainer(task)) throw notRunning(input, task);
  return execTaskOf(cluster, task);
}

export function notRunning(input: string, { Status }: Task): ShoalError {
  return new ShoalError('conflict', `task ${input} is not running: it is ${Status.State}`);
}

function execTaskOf({ store }: ManagedCluster, task: Task): ExecTask {
  const node = store.get('node', task.NodeID);
  if (!node) throw notRunning(task.ID, task);
  return { id: task.ID, nodeId: node.ID, nodeName: nodeName(node) };
}

/** Creates an exec session that carries `stream`. It needs the same rights as a command. `purpose` is for the audit log and for errors. */
export function createStream(
  cluster: ManagedCluster,
  task: Task,
  stream: ContainerStream,
  purpose: string,
  DetachKeys = '',
): Promise<string> {
  const target = execTaskOf(cluster, task);
  if (!runsShoald(cluster.store.get('node', target.nodeId)!)) {
    throw new ShoalError(
      'not-supported',
      `${purpose} needs shoald, and node ${target.nodeName} is a stock Docker Engine: use docker there`,
    );
  }
  const tty =
    stream !== 'engine' &&
    cluster.store.get('revision', task.RevisionID)?.Spec.TaskTemplate.ContainerSpec.TTY;
  return cluster.commands.create(target, {
    ...readCommand({ Cmd: [purpose], Tty: tty, DetachKeys }),
    stream,
  });
}

function requireForwarding({ store }: ManagedCluster, target: ExecTask): void {
  if (runsShoald(store.get('node', target.nodeId)!)) return;
  throw new ShoalError(
    'not-supported',
    `can't forward a port on node ${target.nodeName}: it is a stock Docker Engine; move the task to a node with shoald`,
  );
}

const isText = (value: unknown): value is string => typeof value === 'string';

function readForward(body: unknown): ExecCommand | undefined {
  const { ForwardPort: port, Cmd } = (body ?? {}) as Record<string, unknown>;
  if (port === undefined) return undefined;
  if (typeof port === 'number' && Number.isInteger(port) && port > 0 && port < 65536 && Cmd === undefined)
    return { ...readCommand({ Cmd: ['forward'] }), forwardedPort: port };
  throw new ShoalError('invalid-argument', 'ForwardPort must be a number from 1 to 65535, and excludes Cmd');
}

function readCommand(body: unknown): ExecCommand {
  const fields = (typeof body === 'object' && body !== null ? body : {}) as Record<string, unknown>;
  const words = (name: string): readonly string[] => {
    const value = fields[name] ?? [];
    if (Array.isArray(value) && value.every(isText)) return value;
    throw new ShoalError('invalid-argument', `${name} must be a list of strings`);
  };
  const text = (name: string): string => {
    const value = fields[name] ?? '';
    if (isText(value)) return value;
    throw new ShoalError('invalid-argument', `${name} must be a string`);
  };
  const flag = (name: string): boolean => fields[name] === true;
  if (words('Cmd').length === 0) throw new ShoalError('invalid-argument', 'No exec command specified');
  return {
    command: words('Cmd'),
    env: words('Env'),
    user: text('User'),
    workingDir: text('WorkingDir'),
    tty: flag('Tty'),
    stdin: flag('AttachStdin'),
    stdout: flag('AttachStdout'),
    stderr: flag('AttachStderr'),
    detachKeys: text('DetachKeys'),
    privileged: flag('Privileged'),
  };
}

function sizeOf(request: Request, name: string): number {
  const value = Number(query(request, name));
  if (Number.isSafeInteger(value) && value >= 0 && value < 65536) return value;
  throw new ShoalError('invalid-argument', `${name} must be a number of characters, below 65536`);
}

/** Describes an exec session in Docker's format. The extra field Problem says why the connection to the command was lost. */
function factsAnswer(commands: TaskExec, id: string) {
  const { task, command, containerId, isRunning, exitCode, problem } = commands.inspect(id);
  const [entrypoint, ...rest] = command.command;
  return {
    ID: id,
    Running: isRunning,
    ExitCode: exitCode ?? null,
    ProcessConfig: {
      tty: command.tty,
      entrypoint,
      arguments: rest,
      privileged: command.privileged,
      ...(command.user === '' ? {} : { user: command.user }),
    },
    OpenStdin: command.stdin,
    OpenStdout: command.stdout,
    OpenStderr: command.stderr,
    CanRemove: exitCode !== undefined,
    ContainerID: containerId,
    DetachKeys: command.detachKeys,
    TaskID: task.id,
    NodeID: task.nodeId,
    Problem: problem,
  };
}

/** Sends the output only, for a client that did not ask to hijack the connection. */
function sendOutput(commands: TaskExec, id: string, response: Response): Promise<void> {
  return streamResponse(response, async ({ onEnd, begin, send }) => {
    const { handle, output, contentType } = await startAttached(commands, id, onEnd);
    begin(contentType);
    handle.endInput();
    for await (const bytes of output) await send(bytes);
  });
}

/** Starts exec session `id` on the connection of an `Upgrade` request. `rest` holds the bytes that were already read. */
export async function hijackExec(
  commands: TaskExec,
  id: string,
  { request, connection, rest }: { request: IncomingMessage; connection: Duplex; rest: Buffer },
): Promise<void> {
  connection.on('error', () => connection.destroy());
  connection.pause();
  let isUpgraded = false;
  try {
    const input = await readBody(request, connection, rest);
    const onEnd = (release: () => void) => whenClosed(connection, release);
    const { handle, output, contentType } = await startAttached(commands, id, onEnd);
    connection.write(
      `HTTP/1.1 101 UPGRADED\r\nContent-Type: ${contentType}\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n`,
    );
    isUpgraded = true;
    output.pipe(connection);
    if (input.length > 0) await handle.input(input);
    for await (const chunk of connection.iterator({ destroyOnReturn: false })) await handle.input(chunk);
    handle.endInput();
  } catch (error) {
    // After the upgrade, the client would take an HTTP response for output.
    if (isUpgraded) connection.destroy();
    else if (!connection.writableEnded && !connection.destroyed) refuseConnection(connection, error);
  }
}

/** Reads the request's JSON body, which contains nothing that matters here. Returns the bytes after it. */
async function readBody(request: IncomingMessage, connection: Duplex, rest: Buffer): Promise<Buffer> {
  const bytes = Number(request.headers['content-length'] ?? 0);
  if (request.headers['transfer-encoding'] !== undefined || !(bytes <= maximumStartBytes))
    throw new ShoalError(
      'invalid-argument',
      `the body of exec start must have a Content-Length of at most ${maximumStartBytes}`,
    );
  let read = rest;
  if (read.length < bytes) {
    for await (const chunk of connection.iterator({ destroyOnReturn: false })) {
      read = Buffer.concat([read, chunk as Buffer]);
      if (read.length >= bytes) break;
    }
  }
  return read.subarray(bytes);
}

/** Starts a command. Its output waits in `output` until the caller has sent the response's headers. */
export async function startAttached(commands: TaskExec, id: string, onEnd: (release: () => void) => void) {
  const { tty, stream, forwardedPort } = commands.inspect(id).command;
  const isFramed = !tty && stream !== 'engine' && stream !== 'held' && !forwardedPort;
  const output = new PassThrough();
  const write = async (bytes: Uint8Array): Promise<void> => {
    if (output.writable && !output.write(bytes)) await waitForDrain(output);
  };
  // Errors are sent in a separate frame, which Docker's clients understand. Terminal output has no frames, so it can't carry errors.
  const end = (error?: Error) =>
    output.end(error && isFramed ? frame(streamNumbers.system, Buffer.from(error.message)) : undefined);
  const handle = await commands.start(id, { write, end }, { detach: false });
  onEnd(() => {
    handle.close();
    output.destroy();
  });
  return { handle, output, contentType: outputType(tty) };
}

/**
 * GET /exec/{id}/ws: starts a command in a task over a WebSocket, because browsers can't hijack a connection. The client's
 * messages are the command's input. The server sends output as binary messages, and an error as a text message.
 */
export async function serveExecWebSocket(
  commands: TaskExec,
  id: string,
  { request, connection, rest }: { request: IncomingMessage; connection: Duplex; rest: Buffer },
): Promise<void> {
  try {
    const { WebSocketServer } = await import('ws');
    const server = new WebSocketServer({ noServer: true, maxPayload });
    server.handleUpgrade(request, connection, rest, (socket) => void run(commands, id, socket));
  } catch {
    // Loading can fail because a package upgrade has replaced this process's files.
    connection.destroy();
  }
}

async function run(commands: TaskExec, id: string, socket: WebSocket): Promise<void> {
  socket.on('error', () => socket.terminate());
  const messages = on(socket, 'message', { close: ['close'], highWaterMark: 8 });
  const closed = new Promise((resolve) => socket.once('close', resolve));
  const write = (bytes: Uint8Array) => new Promise<void>((resolve) => socket.send(bytes, () => resolve()));
  const end = (error: unknown): void => {
    if (error) socket.send(messageOf(error));
    socket.close(1000);
  };
  try {
    const handle = await commands.start(id, { write, end }, { detach: false });
    void closed.then(() => handle.close());
    // An empty message tells the client that the terminal exists and can be resized.
    await write(new Uint8Array());
    for await (const [bytes] of messages) await handle.input(bytes);
  } catch (error) {
    end(error);
  }
}
