/**
 * Finds out when new tasks listen, and what they speak. In: the backends. Out: the servers that have accepted a connection, and a problem for each route
 * whose port or protocol is wrong. A task is not probed again once it has answered.
 */
import { connect } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { formatRoutes, type Route, type RouteProtocol, routeName } from '../../proto/routes/route.ts';
import { healthPath } from '../../proto/routes/settings.ts';
import { type Clock, delay, within } from '../../proto/runtime/runtime.ts';
import { splitHostPort } from '../../proto/syntax/host-port.ts';
import { shoalLine } from '../../proto/syntax/recommended-commands.ts';
import type { Backend, RouteProblem } from './route-table.ts';

const timeoutMs = 2_000;
const intervalMs = 200;
/** A program that has not opened its port after this many attempts is asked less often. */
const quickAttempts = 300;
const slowIntervalMs = 1_000;
/** A few refused connections are not reported, because a program needs a moment to open its port. */
const leastRefusals = 8;

interface Probe {
  isAccepted: boolean;
  refusals: number;
  /** A route's protocol → the protocol that the task speaks in its place. */
  readonly instead: Map<RouteProtocol, RouteProtocol | undefined>;
}

export class TaskProbes {
  readonly #clock: Clock;
  readonly #onAccepted: () => void;
  /** Probes by ADDRESS:PORT. */
  readonly #probes = new Map<string, Probe>();

  constructor(clock: Clock, onAccepted: () => void) {
    this.#clock = clock;
    this.#onAccepted = onAccepted;
  }

  isAccepted(server: string): boolean {
    return this.#probes.get(server)?.isAccepted === true;
  }

  /** A wrong port after `auth=` is left out. It is the fault of the asking route, and must not hold up the updates of the service that is asked. */
  closedAddresses(backends: readonly Backend[]): string[] {
    const routed = backends.flatMap(({ servers, isAuthService }) =>
      isAuthService ? [] : [...servers.keys()],
    );
    const closed = routed.filter((server) => this.#isClosed(server));
    return [...new Set(closed.map((server) => splitHostPort(server).host))];
  }

  #isClosed(server: string): boolean {
    return (this.#probes.get(server)?.refusals ?? 0) >= leastRefusals;
  }

  /** Starts to probe the new servers of `backends`, and stops for all others. */
  follow(backends: readonly Backend[]): void {
    const present = new Set(backends.flatMap(({ servers }) => [...servers.keys()]));
    for (const server of this.#probes.keys()) if (!present.has(server)) this.#probes.delete(server);
    for (const server of present) if (!this.#probes.has(server)) void this.#awaitPort(server);
    for (const { servers, definition } of backends) {
      const [server = ''] = servers.keys();
      const [probe, { host, protocol = 'http' }] = [this.#probes.get(server), definition];
      if (!probe?.isAccepted || probe.instead.has(protocol)) continue;
      probe.instead.set(protocol, undefined);
      void this.#otherProtocol(server, host, protocol).then((other) => probe.instead.set(protocol, other));
    }
  }

  /** Routes with the same tasks, port and protocol are reported once. */
  problems(backends: readonly Backend[]): RouteProblem[] {
    const problems = new Map<string, RouteProblem>();
    for (const { servers, service, definition, isAuthService } of backends) {
      const [first] = servers.keys();
      if (first === undefined) continue;
      const { port } = splitHostPort(first);
      const { host, protocol = 'http' } = definition;
      const other = this.#probes.get(first)?.instead.get(protocol);
      const update = (route: string) => shoalLine(['service', 'update', '--route-add', route, service]);
      const add = (message: string, remedy: string, details: Pick<RouteProblem, 'cause'> = {}) =>
        problems.has(message) || problems.set(message, { message, remedy, host, service, ...details });
      const isClosed = [...servers.keys()].every((server) => this.#isClosed(server));
      if (isAuthService && (isClosed || other))
        add(
          `the service that the option auth of ${routeName(definition)} names doesn't answer plain HTTP on port ${port}`,
          `let its program listen on 0.0.0.0:${port} without TLS, or correct the port after auth=`,
          { cause: 'auth-port' },
        );
      else if (isClosed)
        add(
          `the tasks of ${service} refuse connections on port ${port}`,
          `let the program listen on 0.0.0.0:${port}, or correct the port: ${update(formatRoutes([definition]).replace(/=\d+/, '=PORT'))}`,
        );
      else if (other)
        add(
          `the tasks of ${service} speak ${protocols[other].name} on port ${port}, but the route sends ${protocols[protocol].name}: it needs protocol=${other}`,
          update(formatRoutes([{ ...definition, protocol: other }])),
        );
    }
    return [...problems.values()];
  }

  async #awaitPort(server: string): Promise<void> {
    const probe: Probe = { isAccepted: false, refusals: 0, instead: new Map() };
    this.#probes.set(server, probe);
    for (let attempt = 0; this.#probes.get(server) === probe; attempt++) {
      const result = await exchange(server, this.#clock, {});
      probe.refusals = result === 'refused' ? probe.refusals + 1 : 0;
      probe.isAccepted = result instanceof Buffer;
      if (probe.isAccepted) return this.#onAccepted();
      await delay(this.#clock, attempt < quickAttempts ? intervalMs : slowIntervalMs);
    }
  }

  /** Silence proves nothing, because a program may be slow. So a protocol is wrong only if the task answers in another one. */
  async #otherProtocol(
    server: string,
    host: string,
    expected: RouteProtocol,
  ): Promise<RouteProtocol | undefined> {
    for (const protocol of new Set([expected, 'https', 'grpc', 'http'] as const)) {
      const { greeting, answer } = protocols[protocol];
      const result = await exchange(server, this.#clock, greeting(host.replace('*', 'www')));
      if (result instanceof Buffer && answer.test(result.toString('latin1')))
        return protocol === expected ? undefined : protocol;
    }
    return undefined;
  }
}

/** Whether the task at `server` reacts to a request in any way. */
export async function answersRequest(
  server: string,
  { host, protocol = 'http' }: Route,
  clock: Clock,
): Promise<boolean> {
  return (
    (await exchange(server, clock, protocols[protocol].greeting(host.replace('*', 'www')))) !== undefined
  );
}

interface Greeting {
  readonly text?: string;
  readonly servername?: string;
}

const protocols: Record<RouteProtocol, { name: string; greeting(host: string): Greeting; answer: RegExp }> = {
  http: {
    name: 'plain HTTP',
    greeting: (host) => ({
      text: `GET ${healthPath} HTTP/1.1\r\nHost: ${host}\r\nUser-Agent: shoal\r\nConnection: close\r\n\r\n`,
    }),
    // Many TLS servers answer plain HTTP with 400.
    answer: /^HTTP\/1\.\d (?!400)/,
  },
  https: { name: 'TLS', greeting: (servername) => ({ servername }), answer: /^$/ },
  grpc: {
    name: 'gRPC (HTTP/2)',
    greeting: () => ({ text: 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0' }),
    // biome-ignore lint/suspicious/noControlCharactersInRegex: the header of a SETTINGS frame
    answer: /^\0..\x04/s,
  },
};

/** Resolves with the first bytes of the answer, which are empty for a greeting without text. Resolves with undefined on a timeout. */
async function exchange(
  server: string,
  clock: Clock,
  { text, servername }: Greeting,
): Promise<Buffer | 'refused' | 'closed' | undefined> {
  const { host, port } = splitHostPort(server);
  const address = { host, port: Number(port) };
  const socket = servername
    ? connectTls({ ...address, servername, rejectUnauthorized: false })
    : connect(address);
  const result = new Promise<Buffer | 'refused' | 'closed'>((resolve) => {
    socket.on(servername ? 'secureConnect' : 'connect', () =>
      text ? socket.write(text) : resolve(Buffer.alloc(0)),
    );
    socket.on('data', resolve).on('close', () => resolve('closed'));
    socket.on('error', ({ code }: NodeJS.ErrnoException) =>
      resolve(code === 'ECONNREFUSED' ? 'refused' : 'closed'),
    );
  });
  socket.unref();
  return within(clock, timeoutMs, result).finally(() => socket.destroy());
}
