/** Sockets that systemd opened for the daemon (shoald.socket). */
import { existsSync, fstatSync, readFileSync, realpathSync } from 'node:fs';
import { ShoalError } from '../../proto/runtime/errors.ts';

/** The first file descriptor that systemd passes on. */
const firstDescriptor = 3;

/** Returns the file descriptors of the listening sockets, by path. `env` has the number of sockets and the pid they are meant for. */
export function inheritedSockets(
  env: Readonly<Record<string, string | undefined>>,
  pid: number,
): ReadonlyMap<string, number> {
  const length = env.LISTEN_PID === String(pid) ? Number(env.LISTEN_FDS ?? 0) : 0;
  const descriptors = Array.from({ length }, (_, index) => firstDescriptor + index);
  return new Map(descriptors.map((descriptor) => [pathOf(descriptor), descriptor]));
}

/**
 * Adds the inherited sockets at `paths` to the listen addresses `hosts`, because their clients would otherwise wait forever. Each
 * socket is listed once, even if `hosts` refers to it through a symlink such as /var/run.
 */
export function withInherited(hosts: readonly string[], paths: readonly string[]): string[] {
  const real = (path: string) => (existsSync(path) ? realpathSync(path) : path);
  const others = hosts.filter((host) => !paths.map(real).includes(real(host.replace('unix://', ''))));
  return [...paths.map((path) => `unix://${path}`), ...others];
}

/** Node can't query the path of a unix socket, so this function reads the kernel's socket list. Each line ends with inode and path. */
function pathOf(descriptor: number): string {
  const line = new RegExp(` ${fstatSync(descriptor).ino} (/.*)$`, 'm');
  const path = line.exec(readFileSync('/proc/net/unix', 'utf8'))?.[1];
  if (path !== undefined) return path;
  throw new ShoalError(
    'invalid-argument',
    'systemd passed a socket without a path: ListenStream in shoald.socket must be a path; for TCP use --host',
  );
}
