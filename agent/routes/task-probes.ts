/**
 * Finds routes with a wrong port. In: the backends. Out: a problem for each port on which a service's tasks refuse connections. Once a task has accepted
 * a connection, its backend is not probed again while that task serves requests.
 */
import { connect } from 'node:net';
import { type Clock, within } from '../../proto/runtime/runtime.ts';
import { splitHostPort } from '../../proto/syntax/host-port.ts';
import type { Backend, RouteProblem } from './route-table.ts';

const tasksPerPort = 3;
const mostAtOnce = 30;
const timeoutMs = 2_000;
const shortestIntervalMs = 500;
/** A single refused connection is not reported, because a program needs a moment to open its port. */
const leastRefusals = 2;

export class TaskProbes {
  readonly #clock: Clock;
  /** Probe results by ADDRESS:PORT. */
  readonly #results = new Map<string, { readonly isAccepted: boolean; readonly refusals: number }>();
  #isProbing = false;
  #nextAtMs = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  async probe(backends: readonly Backend[]): Promise<void> {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs < this.#nextAtMs) return;
    this.#nextAtMs = nowMs + shortestIntervalMs;
    if (this.#isProbing) return;
    this.#isProbing = true;
    const present = new Set(backends.flatMap(({ servers }) => [...servers.keys()]));
    for (const server of this.#results.keys()) if (!present.has(server)) this.#results.delete(server);
    const refusalsOf = (server: string) => this.#results.get(server)?.refusals ?? 0;
    const due = this.#doubtful(backends).flatMap(({ tried }) => tried);
    due.sort((a, b) => refusalsOf(a) - refusalsOf(b));
    await Promise.all(
      due.slice(0, mostAtOnce).map(async (server) => {
        const result = await connectTo(server, this.#clock);
        this.#results.set(server, {
          isAccepted: result === 'accepted',
          refusals: result === 'refused' ? refusalsOf(server) + 1 : 0,
        });
      }),
    );
    this.#isProbing = false;
  }

  problems(backends: readonly Backend[]): RouteProblem[] {
    return this.#doubtful(backends)
      .filter(({ tried }) =>
        tried.every((server) => (this.#results.get(server)?.refusals ?? 0) >= leastRefusals),
      )
      .map(({ backend: { route, service }, tried }) => {
        const { port } = splitHostPort(tried[0]!);
        return {
          message: `the tasks of ${service} refuse connections on port ${port}`,
          remedy: `let the program listen on 0.0.0.0:${port}, or correct the port: shoal service update --route-add ${route}=PORT ${service}`,
          host: route.split('/')[0]!,
          service,
        };
      });
  }

  /** Returns the backends in which no task has accepted a connection. Backends with the same tasks and port are listed once. */
  #doubtful(backends: readonly Backend[]) {
    const byServer = new Map<string, { readonly backend: Backend; readonly tried: string[] }>();
    for (const backend of backends) {
      const servers = [...backend.servers.keys()];
      const [first] = servers;
      if (
        first === undefined ||
        byServer.has(first) ||
        servers.some((one) => this.#results.get(one)?.isAccepted)
      )
        continue;
      byServer.set(first, { backend, tried: servers.slice(0, tasksPerPort) });
    }
    return [...byServer.values()];
  }
}

/** Resolves with undefined when the task is unreachable, because its port may then be either open or closed. */
async function connectTo(server: string, clock: Clock): Promise<'accepted' | 'refused' | undefined> {
  const { host, port } = splitHostPort(server);
  const socket = connect({ host, port: Number(port) }).unref();
  const result = new Promise<'accepted' | 'refused' | undefined>((resolve) => {
    socket.on('connect', () => resolve('accepted'));
    socket.on('error', ({ code }: NodeJS.ErrnoException) =>
      resolve(code === 'ECONNREFUSED' ? 'refused' : undefined),
    );
  });
  return within(clock, timeoutMs, result).finally(() => socket.destroy());
}
