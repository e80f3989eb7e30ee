/** shoal service forward: makes a port of a service's task available on this machine's loopback address. */
import { once } from 'node:events';
import type { Http2Stream } from 'node:http2';
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import type { Command } from 'commander';
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { compareTaskStates, hasRunningContainer, isActive } from '../../../proto/objects/task-state.ts';
import { joinConnection } from '../../../proto/rpc/port-forwarding.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { type Clock, delay } from '../../../proto/runtime/runtime.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { ApiClient } from '../../client/api-client.ts';
import { type Context, filterQuery } from '../../client/command-context.ts';
import { PortTunnel } from '../../client/port-tunnel.ts';
import { isOwnUser } from '../../client/socket-owner.ts';
import { print, printNote } from '../../output/output.ts';
import { UsageError } from '../../usage-error.ts';
import { servicePath } from './service-edit.ts';

const loopback = '127.0.0.1';
/** A tunnel that fails to start uses up its ssh login, and `ufw limit` refuses the sixth login in 30 s. */
const pauseAfterFailureMs = 7_000;

export function addForward(service: Command, context: Context): void {
  service
    .command('forward')
    .description("make a service's TCP port available on this machine without publishing it")
    .argument('<service>')
    .argument('<[local:]port>', `the port in the task, and the port on ${loopback} if it differs (0 for any)`)
    .action((name: string, ports: string) => forward(context, name, ports));
}

async function forward(context: Context, name: string, ports: string): Promise<void> {
  const { localPort, port } = parsePorts(ports);
  const server = createServer({ allowHalfOpen: true, noDelay: true });
  const forwarder = new Forwarder(context.client(), context.clock, name, port);
  server.on('connection', (socket) => void forwarder.serve(socket));
  await listen(server, localPort, `${shoal} service forward ${name} 0:${port}`);
  try {
    const { taskName } = (await forwarder.findTunnel()).target;
    const address = `${loopback}:${(server.address() as AddressInfo).port}`;
    print(`Forwarding ${address} to port ${port} of ${taskName}. Press Ctrl-C to stop.`);
  } catch (error) {
    server.close();
    throw error;
  }
}

function parsePorts(text: string): { localPort: number; port: number } {
  const [, local, remote] = /^(?:(\d+):)?(\d+)$/.exec(text) ?? [];
  const [localPort, port] = [Number(local ?? remote), Number(remote)];
  if (localPort <= 65_535 && port >= 1 && port <= 65_535) return { localPort, port };
  throw new UsageError(`"${text}" is not a TCP port: write PORT (5432) or LOCAL:PORT (15432:5432)`);
}

async function listen(server: Server, port: number, commandForAnyPort: string): Promise<void> {
  try {
    await once(server.listen(port, loopback), 'listening');
  } catch (error) {
    const reasons: Record<string, string> = {
      EADDRINUSE: 'another program uses that port',
      EACCES: 'only root may use that port',
    };
    const reason = reasons[(error as NodeJS.ErrnoException).code ?? ''] ?? messageOf(error);
    throw new ShoalError(
      'conflict',
      `can't listen on ${loopback}:${port}: ${reason}. Choose another local port, or get a free one with "${commandForAnyPort}"`,
    );
  }
}

/** Sends all connections to one task of the service, and finds another task when that one is replaced. */
class Forwarder {
  readonly #client: ApiClient;
  readonly #clock: Clock;
  readonly #service: string;
  readonly #port: number;
  #tunnel: PortTunnel | undefined;
  #search: Promise<PortTunnel> | undefined;
  #nextSearchMs = 0;

  constructor(client: ApiClient, clock: Clock, service: string, port: number) {
    this.#client = client;
    this.#clock = clock;
    this.#service = service;
    this.#port = port;
  }

  /** Never rejects. */
  async serve(socket: Socket): Promise<void> {
    socket.on('error', () => {});
    try {
      // The task sees the connection as local, and a program such as PostgreSQL then asks for no password.
      if (!(await isOwnUser(socket)))
        throw new ShoalError(
          'permission-denied',
          'only you and root may connect, and the client is another user’s or has already exited',
        );
      const stream = await this.#connect();
      // Other errors are resets by the programs at either end.
      stream.on('error', (error) => isShoalError(error) && printNote(`A connection ended: ${error.message}`));
      joinConnection(stream, socket);
    } catch (error) {
      printNote(`A connection failed: ${messageOf(error)}`);
      socket.resetAndDestroy();
    }
  }

  async #connect(): Promise<Http2Stream> {
    const tunnel = this.#tunnel?.isOpen ? this.#tunnel : await this.findTunnel();
    try {
      return await tunnel.connect();
    } catch (error) {
      // The task may be stopping, or its node may be lost.
      const current = await this.findTunnel();
      if (current === tunnel) throw error;
      return current.connect();
    }
  }

  /** Returns a tunnel to a task that should run. Concurrent callers share one search. */
  findTunnel(): Promise<PortTunnel> {
    this.#search ??= this.#searchTunnel()
      .catch((error: unknown) => {
        if (isShoalError(error, 'unavailable'))
          this.#nextSearchMs = this.#clock.monotonicMs() + pauseAfterFailureMs;
        throw error;
      })
      .finally(() => {
        this.#search = undefined;
      });
    return this.#search;
  }

  async #searchTunnel(): Promise<PortTunnel> {
    await delay(this.#clock, this.#nextSearchMs - this.#clock.monotonicMs());
    const { ID, Spec } = await this.#client.get<Service>(servicePath(this.#service));
    const listed = await this.#client.get<Task[]>('/tasks', { filters: filterQuery([`service=${ID}`]) });
    const tasks = listed.filter((task) => isActive(task) && hasRunningContainer(task)).sort(byPreference);
    const tunnel = this.#tunnel;
    if (tunnel?.isOpen && tasks.some((task) => task.ID === tunnel.target.taskId)) return tunnel;
    const [task] = tasks;
    if (!task) {
      const advice = `see "${shoal} service why ${Spec.Name}"`;
      throw new ShoalError('conflict', `service ${Spec.Name} has no running task: ${advice}`);
    }
    // The previous tunnel keeps its connections until its task has ended.
    const target = {
      taskId: task.ID,
      taskName: `${Spec.Name}.${task.Slot ?? task.NodeID}`,
      port: this.#port,
    };
    this.#tunnel = await PortTunnel.open(this.#client, this.#clock, target);
    if (tunnel) printNote(`New connections go to ${target.taskName} (task ${task.ID.slice(0, 12)}).`);
    return this.#tunnel;
  }
}

/** Healthy tasks come before those that are still starting, and then lower slots first. */
function byPreference(one: Task, other: Task): number {
  return compareTaskStates(other.Status.State, one.Status.State) || (one.Slot ?? 0) - (other.Slot ?? 0);
}
