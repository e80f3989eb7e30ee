/** The addresses of daemons, and what to tell the user when a daemon can't be reached there. */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { defaultSocket } from '../../proto/engine/socket-paths.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { parseSshHost, SshError, type SshHost } from './ssh-connection.ts';

/**
 * A daemon's address: a local socket, a socket reached over ssh, or a TCP address. TCP uses TLS only with a directory of client
 * certificates.
 */
export type Host =
  | SshHost
  | { readonly kind: 'unix'; readonly path: string }
  | {
      readonly kind: 'tcp';
      readonly hostname: string;
      readonly port: number;
      readonly certPath: string | undefined;
    };

/** Parses `unix:///path`, `tcp://host:port` or `ssh://user@host`. Returns undefined for anything else. */
export function parseHost(text: string, certPath: string | undefined): Host | undefined {
  if (/^unix:\/\/.+/.test(text)) return { kind: 'unix', path: text.slice('unix://'.length) };
  const tcp = /^tcp:\/\/(\[[^\]]+\]|[^:/]+):(\d+)$/.exec(text);
  if (tcp) return { kind: 'tcp', hostname: tcp[1]!.replace(/^\[|\]$/g, ''), port: Number(tcp[2]), certPath };
  return parseSshHost(text);
}

/** The connection failed, unlike the errors with the same code that a daemon sends. */
export class ConnectionError extends ShoalError {
  constructor(message: string, cause: Error) {
    super('unavailable', message, { cause });
  }

  get hasChangedKey(): boolean {
    return this.cause instanceof SshError && this.cause.kind === 'changed-key';
  }
}

export function nameOf(host: Host): string {
  if (host.kind === 'unix') return host.path;
  return host.kind === 'ssh' ? host.destination : `${host.hostname}:${host.port}`;
}

function isDefaultSocket(host: Host): boolean {
  return host.kind === 'unix' && host.path === defaultSocket;
}

/** Whether `host` is the socket of shoald.socket on a machine that runs systemd and has that unit. */
export function isService(host: Host): boolean {
  const hasUnit = ['/etc', '/usr/lib'].some((root) => existsSync(`${root}/systemd/system/shoald.service`));
  return isDefaultSocket(host) && hasUnit && existsSync('/run/systemd/system');
}

export function reasonOf({ code, message }: Error & { code?: string }, host: Host): string {
  if (code === 'ECONNREFUSED' && host.kind === 'tcp')
    return 'nothing listens there. Check the address, and that the daemon is running. shoald listens on TCP only with the setting "host" in /etc/shoal/shoald.json';
  if (code === 'ENOENT' && isDefaultSocket(host) && !isService(host))
    return 'nothing listens there. To create a cluster on other machines or connect to one, run "shoal setup", or select a daemon with -H or SHOAL_HOST. To run one here, start "shoald"';
  if (code === 'ENOENT' || code === 'ECONNREFUSED') {
    const advice = isService(host)
      ? 'See "systemctl status shoald" and start it with "systemctl start shoald"'
      : 'Start it with "shoald"';
    return `nothing listens there. Is shoald running? ${advice}, or select another daemon with -H or SHOAL_HOST`;
  }
  if (code === 'ECONNRESET' && host.kind === 'tcp')
    return `${message}. Only managers accept users over TCP: check that this node is still a manager`;
  if (code === 'EACCES')
    return 'permission denied. Run as root, or as a member of the group that owns the socket';
  if ((code === 'ECONNRESET' || code === 'EPIPE') && isService(host)) {
    return `${message}. The daemon has stopped or failed to start: see "systemctl status shoald"`;
  }
  return message;
}

export function readCertificate(directory: string, name: string, origin: string): Buffer {
  try {
    return readFileSync(join(directory, name));
  } catch (error) {
    throw new ShoalError(
      'invalid-argument',
      `a tcp:// host needs client certificates: ${join(directory, name)} can't be read; set SHOAL_CERT_PATH to a directory with ca.pem, cert.pem and key.pem${origin}`,
      { cause: error },
    );
  }
}
