/**
 * Commands in tasks on any node. POST /tasks/{id}/exec creates an exec session; Docker's own /exec/{id}/start, resize
 * and json then work with it as with an engine's.
 */
import type { IncomingMessage } from 'node:http';
import { unescape as decodeParameter } from 'node:querystring';
import { type Duplex, PassThrough } from 'node:stream';
import { type Request, type RequestHandler, type Response, Router } from 'express';
import type { ExecCommand } from '../../../proto/engine/exec-command.ts';
import { frame, streamNumbers } from '../../../proto/engine/stream-frames.ts';
import { asId, type TaskId } from '../../../proto/objects/ids.ts';
import type { Task } from '../../../proto/objects/objects.ts';
import { requireGrants } from '../../../proto/options/privilege-grants.ts';
import { waitForDrain } from '../../../proto/rpc/backpressure.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { TaskExec } from '../../exec/task-exec.ts';
import type { View } from '../../model/view.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { refuseConnection } from '../engine/hijack.ts';
import { lookupTask } from '../http/lookup.ts';
import { jsonBody, managedCluster, pathOf, query } from '../http/request.ts';
import { outputType, streamResponse, whenClosed } from '../http/response-stream.ts';

const maximumStartBytes = 64 * 1024;

/** The exec sessions of this node's API; undefined when it is no manager. */
export function taskCommands(host: ApiHost): TaskExec | undefined {
  const membership = host.membership();
  return membership.kind === 'manager' ? membership.cluster.commands : undefined;
}

/** The id in a path below /exec, if there is one. */
export function execIdOf(path: string): string | undefined {
  return /^\/exec\/([^/]+)\/(?:start|resize|json|ws)$/.exec(path)?.[1];
}

/**
 * The task that a container's name in a Docker client's path refers to, when this node's engine can't resolve that
 * name: the task runs on another node (`web.3.TASKID`, the name of its container), or the name is the task's id
 * alone.
 */
export function remoteTask(host: ApiHost, path: string): Task | undefined {
  const name = /^\/containers\/([^/]+)\/(?:exec|json)$/.exec(path)?.[1];
  const id = name === undefined ? undefined : /^(?:.+\.)?([0-9a-z]{25})$/.exec(decodeParameter(name))?.[1];
  const membership = host.membership();
  if (id === undefined || membership.kind !== 'manager') return undefined;
  const { store, nodeId } = membership.cluster;
  const task = store.get('task', asId<TaskId>(id));
  return task && (task.NodeID !== nodeId || name === id) ? task : undefined;
}

export function execRoutes(host: ApiHost): Router {
  const routes = Router();
  const commands = async (request: Request): Promise<TaskExec> =>
    (await managedCluster(host, request)).commands;
  const create: RequestHandler = async (request, response) => {
    const cluster = await managedCluster(host, request);
    const command = readCommand(jsonBody(request));
    if (command.privileged) requirePrivileged(cluster);
    const task = remoteTask(host, request.path)?.ID ?? pathOf(request, 'id');
    const Id = await cluster.commands.create(runningTask(cluster, task), command);
    response.status(201).json({ Id });
  };
  routes.post('/tasks/:id/exec', create);
  routes.post('/containers/:id/exec', create);
  // Docker's CLI inspects a container before it runs a command in it.
  routes.get('/containers/:id/json', async (request, response) => {
    const { store } = await managedCluster(host, request);
    const task = remoteTask(host, request.path)?.ID ?? pathOf(request, 'id');
    response.json(containerAnswer(store, lookupTask(store, task)));
  });
  routes.post('/exec/:id/start', async (request, response) => {
    const id = pathOf(request, 'id');
    const { Detach } = readStart(jsonBody(request));
    const all = await commands(request);
    if (!Detach) return sendOutput(all, id, response);
    await all.start(id, { write: async () => {}, end: () => {} }, { detach: true });
    response.status(200).end();
  });
  routes.post('/exec/:id/resize', async (request, response) => {
    await (await commands(request)).resize(pathOf(request, 'id'), sizeOf(request, 'h'), sizeOf(request, 'w'));
    response.status(200).end();
  });
  routes.get('/exec/:id/json', async (request, response) => {
    response.json(factsAnswer(await commands(request), pathOf(request, 'id')));
  });
  return routes;
}

/** A task's container on another node, from what the cluster stores: fewer fields than its engine would return. */
function containerAnswer(view: View, task: Task) {
  const spec = view.get('revision', task.RevisionID)?.Spec;
  const { Image, Labels, TTY, Env, Command, Args, Hostname } = spec?.TaskTemplate.ContainerSpec ?? {};
  const { ContainerID = '', PID = 0, ExitCode = 0 } = task.Status.ContainerStatus ?? {};
  const Running = task.Status.State === 'running';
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
        'com.docker.swarm.node.id': task.NodeID ?? '',
        'com.docker.swarm.service.id': task.ServiceID,
        'com.docker.swarm.task.id': task.ID,
      },
    },
    HostConfig: {},
    Mounts: [],
    NetworkSettings: { Networks: {} },
  };
}

function runningTask(cluster: ManagedCluster, input: string) {
  const task = lookupTask(cluster.store, input);
  const node = cluster.store.get('node', task.NodeID);
  if (node === undefined || task.Status.State !== 'running')
    throw new ShoalError('conflict', `task ${input} is not running: it is ${task.Status.State}`);
  return { id: task.ID, nodeId: node.ID, nodeName: node.Description.Hostname || node.ID };
}

/** A privileged command has more rights than the service's containers, so the cluster's settings must allow it. */
function requirePrivileged({ store }: ManagedCluster): void {
  requireGrants(store.cluster()?.Spec, { 'shoal.privileged': 'true' });
}

const isText = (value: unknown): value is string => typeof value === 'string';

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

function readStart(body: unknown): { Detach: boolean } {
  return { Detach: (body as { Detach?: unknown } | null)?.Detach === true };
}

function sizeOf(request: Parameters<typeof query>[0], name: string): number {
  const value = Number(query(request, name));
  if (Number.isSafeInteger(value) && value >= 0 && value < 65536) return value;
  throw new ShoalError('invalid-argument', `${name} must be a number of characters, below 65536`);
}

/** In Docker's format. The additional field Problem says why the connection to the command was lost. */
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

/**
 * Starts command `id` on the connection of a request with `Upgrade`. `rest` has been read from the connection
 * already.
 */
export async function hijackExec(
  commands: TaskExec,
  id: string,
  { request, connection, rest }: { request: IncomingMessage; connection: Duplex; rest: Buffer },
): Promise<void> {
  connection.on('error', () => connection.destroy());
  connection.pause();
  try {
    const input = await readBody(request, connection, rest);
    const onEnd = (release: () => void) => whenClosed(connection, release);
    const { handle, output, contentType } = await startAttached(commands, id, onEnd);
    connection.write(
      `HTTP/1.1 101 UPGRADED\r\nContent-Type: ${contentType}\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n`,
    );
    output.pipe(connection);
    if (input.length > 0) await handle.input(input);
    for await (const chunk of connection.iterator({ destroyOnReturn: false })) await handle.input(chunk);
    handle.endInput();
  } catch (error) {
    if (!connection.writableEnded && !connection.destroyed) refuseConnection(connection, error);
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
async function startAttached(commands: TaskExec, id: string, onEnd: (release: () => void) => void) {
  const { tty } = commands.inspect(id).command;
  const output = new PassThrough();
  const write = async (bytes: Uint8Array): Promise<void> => {
    if (output.writable && !output.write(bytes)) await waitForDrain(output);
  };
  // Docker's clients understand an error in a frame of its own. The output of a terminal has no frames.
  const end = (error?: Error) =>
    output.end(error && !tty ? frame(streamNumbers.system, Buffer.from(error.message)) : undefined);
  const handle = await commands.start(id, { write, end }, { detach: false });
  onEnd(() => {
    handle.close();
    output.destroy();
  });
  return { handle, output, contentType: outputType(tty) };
}
