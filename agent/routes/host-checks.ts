/** Checks whether HAProxy can run on this host. Out: its program and settings, or an error with a remedy. */
import { readFile, stat } from 'node:fs/promises';
import { createServer } from 'node:net';
import { availableParallelism, totalmem } from 'node:os';
import type { NodeRouteRequest } from '../../proto/api/routes.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { runProgram } from '../../proto/runtime/run-program.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import type { DesiredService } from '../network/desired-state.ts';
import { lacksAddress } from '../network/proxy/port-reservations.ts';
import type { HostSettings, Listeners } from './haproxy-files.ts';
import { boundOf } from './memory-bound.ts';
import { conflictRemedy, type RouteProblem } from './route-table.ts';

const maxThreads = 8;
const nobody = 65_534;
export const otherNodes = `or serve routes on other nodes only: ${shoal} node update --label-add shoal.routes=false NODE`;

export interface HaproxyOptions extends Listeners {
  /** The candidate paths of the HAProxy executable. */
  readonly programs: readonly string[];
  /** The node's memory. By default it is the host's, or the limit of the daemon's container. */
  readonly nodeBytes?: number | undefined;
  /** Gets every request, for --route-log. */
  readonly writeRequests?: ((requests: readonly NodeRouteRequest[]) => void) | undefined;
}

/** An error that explains why this node can't serve routes, and suggests a remedy. */
export class CannotServe extends Error {
  readonly problem: RouteProblem;

  constructor(message: string, remedy: string, data: Pick<RouteProblem, 'cause' | 'update_flags'> = {}) {
    super(message);
    this.problem = { message, remedy, ...data };
  }
}

export interface Program {
  readonly path: string;
  readonly stamp: string;
}

export async function findProgram({ programs }: HaproxyOptions): Promise<Program | undefined> {
  for (const path of programs) {
    const found = await stat(path).catch(() => undefined);
    if (found?.isFile()) return { path, stamp: `${path} ${found.size} ${found.mtimeMs}` };
  }
  return undefined;
}

/** Throws CannotServe when HAProxy can't run on this host. */
export async function examineHost(
  options: HaproxyOptions,
  program: Program | undefined,
  folder: string,
  clock: Clock,
): Promise<Omit<HostSettings, 'hasDistantTasks'>> {
  if (program === undefined)
    throw new CannotServe('HAProxy is not installed', 'apt-get install haproxy', { cause: 'not-installed' });
  if (process.getuid?.() !== 0)
    throw new CannotServe("shoald does not run as root, so it can't start HAProxy", 'run shoald as root');
  const { stdout } = await runProgram([program.path, '-vv'], { clock });
  const [, major = '0', minor = '0'] = /version (\d+)\.(\d+)/.exec(stdout) ?? [];
  const version = Number(major) * 100 + Number(minor);
  if (version < 206) {
    const found =
      major === '0' ? `${program.path} does not report its version` : `HAProxy ${major}.${minor} is too old`;
    throw new CannotServe(
      `${found}: routes need HAProxy 2.6 or newer`,
      'install a newer HAProxy, such as the version in Debian 12',
    );
  }
  const users = await readFile('/etc/passwd', 'utf8').catch(() => '');
  const [, uid = nobody, gid = nobody] = /^haproxy:[^:]*:([1-9]\d*):(\d+):/m.exec(users) ?? [];
  const addresses: string[] = [];
  for (const address of options.addresses) {
    if (!lacksAddress((await bindError(address, 0)) ?? {})) addresses.push(address);
  }
  const { httpPort, httpsPort } = options;
  const nodeBytes = options.nodeBytes ?? Math.min(totalmem(), process.constrainedMemory() || Infinity);
  return {
    ...{ folder, httpPort, httpsPort, addresses, programStamp: program.stamp, version },
    hasLua: stdout.includes('+LUA'),
    user: { uid: Number(uid), gid: Number(gid) },
    threads: Math.min(availableParallelism(), maxThreads),
    boundBytes: boundOf(nodeBytes),
  };
}

/** Throws CannotServe when a port is in use. A port that a service publishes counts as used even before it is reserved. */
export async function checkPorts(
  { httpPort, httpsPort, addresses }: Listeners,
  services: readonly DesiredService[],
  holderOf: (port: number) => Promise<string | undefined>,
): Promise<void> {
  for (const port of [httpPort, httpsPort]) {
    for (const { name, ports } of services) {
      const published = ports.find(
        ({ protocol, publishedPort }) => protocol === 'tcp' && publishedPort === port,
      );
      if (published === undefined) continue;
      const conflict = conflictRemedy(`--publish-rm ${published.targetPort} ${name}`);
      throw new CannotServe(`port ${port} is published by the service ${name}`, conflict.remedy, conflict);
    }
    for (const address of addresses) {
      const error = await bindError(address, port);
      if (error === undefined) continue;
      if (error.code !== 'EADDRINUSE')
        throw new CannotServe(
          `port ${port} can't be opened: ${messageOf(error)}`,
          `allow shoald to open it, ${otherNodes}`,
          { cause: 'port-denied' },
        );
      const holder = (await holderOf(port)) ?? 'another program';
      throw new CannotServe(`port ${port} is in use by ${holder}`, `stop that program, ${otherNodes}`, {
        cause: 'port-taken',
      });
    }
  }
}

/** Describes the program that listens on the port, such as `nginx (process 812)`. */
export async function programOnPort(port: number, clock: Clock): Promise<string | undefined> {
  const listing = await runProgram(['ss', '-Hltnp', `sport = :${port}`], { clock }).catch(() => undefined);
  const [, name, pid] = /\(\("([^"]+)",pid=(\d+)/.exec(listing?.stdout ?? '') ?? [];
  return name && `${name} (process ${pid})`;
}

export function bindError(host: string, port: number): Promise<NodeJS.ErrnoException | undefined> {
  const server = createServer((socket) => socket.destroy());
  return new Promise((resolve) => {
    server.once('error', resolve);
    server.listen({ host, port, ipv6Only: host.includes(':'), exclusive: true }, () =>
      server.close(() => resolve(undefined)),
    );
  });
}
