/** Parses addresses, looks them up by interface name, and guesses the advertised address when none was given. */

import { createSocket } from 'node:dgram';
import { isIP } from 'node:net';
import { type NetworkInterfaceInfo, networkInterfaces } from 'node:os';
import { ShoalError } from '../../proto/runtime/errors.ts';

const defaultClusterPort = 2377;

/** Returns `text` as `host:port`, using `fallback` when it has no port. `what` names the flag in errors. */
export function withPort(text: string, what: string, fallback = defaultClusterPort): string {
  const match = /^(\[[0-9a-fA-F:.]+\]|[^:\s]+)(?::(\d{1,5}))?$/.exec(text);
  const port = Number(match?.[2] ?? fallback);
  if (!match || port < 1 || port > 65535) {
    throw new ShoalError('invalid-argument', `${what} "${text}" is not an address: write HOST or HOST:PORT`);
  }
  return `${match[1]}:${port}`;
}

/**
 * If the host in `text` (HOST or HOST:PORT) is the name of a network interface, replaces it with the interface's address. Like
 * Docker, throws unless the interface has exactly one IPv4 address.
 */
export function ofInterface(
  text: string,
  what: string,
  interfaces: NodeJS.Dict<NetworkInterfaceInfo[]> = networkInterfaces(),
): string {
  const [, host = '', port = ''] = /^([^:]+)(:\d+)?$/.exec(text) ?? [];
  const infos = interfaces[host];
  if (infos === undefined) return text;
  const own = infos.filter((info) => info.family === 'IPv4').map((info) => info.address);
  if (own.length === 1) return `${own[0]}${port}`;
  const fault = own.length === 0 ? 'has no IPv4 address' : `has several addresses (${own.join(', ')})`;
  throw new ShoalError('invalid-argument', `${what}: interface ${host} ${fault}: specify an IP address`);
}

/** The host of `host:port`. */
export function hostOf(address: string): string {
  return address.slice(0, address.lastIndexOf(':'));
}

/** The port of `host:port`. */
export function portOf(address: string): number {
  return Number(address.slice(address.lastIndexOf(':') + 1));
}

/** Whether a listener on `host` accepts connections to every address. */
export function isWildcard(host: string): boolean {
  return host === '0.0.0.0' || host === '[::]';
}

export function isLoopback(host: string): boolean {
  return /^127\.[\d.]+$/.test(host) || host === '[::1]' || host === 'localhost';
}

/** Whether an interface of this machine has the address `host`. */
export function isOwnAddress(host: string): boolean {
  const own = Object.values(networkInterfaces()).flatMap((infos) => infos ?? []);
  return isLoopback(host) || own.some(({ address }) => host === address || host === `[${address}]`);
}

/** Whether `host` is an IP address that this machine does not have. Names are not resolved, and don't count. */
export function isAbsentAddress(host: string): boolean {
  return isIP(host.replace(/^\[|\]$/g, '')) !== 0 && !isOwnAddress(host);
}

/**
 * Guesses the address at which other nodes reach this node. It tries the listen address (unless that is a wildcard), then `sourceAddress`, then the
 * machine's only address. Like Docker, it throws 'invalid-argument' when the machine has several addresses.
 */
export function guessAdvertiseAddress(listenAddress: string, sourceAddress?: string): string {
  if (!isWildcard(hostOf(listenAddress))) return listenAddress;
  if (sourceAddress !== undefined) return `${sourceAddress}:${portOf(listenAddress)}`;
  const own = Object.entries(networkInterfaces()).flatMap(([name, infos]) =>
    (infos ?? []).filter(isUsable).map((info) => ({ name, address: info.address })),
  );
  const outward = own.filter(({ name }) => !/^(docker|br-|veth|virbr|shoal)/.test(name));
  const [only, ...others] = outward;
  if (!only)
    throw new ShoalError(
      'invalid-argument',
      'could not find the system’s IP address - specify one with --advertise-addr',
    );
  if (others.length > 0) {
    const list = outward.map(({ name, address }) => `${address} on ${name}`).join(', ');
    throw new ShoalError(
      'invalid-argument',
      `could not choose an IP address to advertise since this system has multiple addresses (${list}) - specify one with --advertise-addr`,
    );
  }
  return `${only.address}:${portOf(listenAddress)}`;
}

function isUsable(info: NetworkInterfaceInfo): boolean {
  return !info.internal && info.family === 'IPv4';
}

/**
 * Returns this host's source address for the first of `remotes` (host:port) that has an IPv4 route, or undefined if none has.
 * Loopback addresses don't count, because other hosts can't reach them.
 */
export async function sourceAddressTowards(remotes: readonly string[]): Promise<string | undefined> {
  for (const remote of remotes) {
    const source = await sourceOf(remote);
    if (source !== undefined && !isLoopback(source)) return source;
  }
  return undefined;
}

/** Connecting a UDP socket chooses the route and sends nothing. */
function sourceOf(remote: string): Promise<string | undefined> {
  return new Promise((resolve) => {
    const socket = createSocket('udp4');
    const finish = (error?: Error): void => {
      resolve(error ? undefined : socket.address().address);
      socket.close();
    };
    socket.once('error', finish);
    socket.connect(portOf(remote), hostOf(remote), finish);
  });
}
