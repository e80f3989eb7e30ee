/** Addresses of sockets, written as `host:port` or `[IPv6]:port`. */
import { isIpv6 } from './ip-address.ts';

/** The host, without brackets, and the port of `host:port`. */
export function splitHostPort(address: string): { host: string; port: number } {
  const colon = address.lastIndexOf(':');
  return { host: withoutBrackets(address.slice(0, colon)), port: Number(address.slice(colon + 1)) };
}

export function joinHostPort(host: string, port: number | string): string {
  return isIpv6(host) ? `[${host}]:${port}` : `${host}:${port}`;
}

export function withoutBrackets(host: string): string {
  return host.replace(/^\[|\]$/g, '');
}

/** A socket that listens on IPv6 reports its IPv4 peers as `::ffff:192.0.2.1`. */
export function peerAddress(reported: string): string {
  return reported.replace(/^::ffff:/, '');
}
