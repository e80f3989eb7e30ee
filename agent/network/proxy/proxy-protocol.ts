/**
 * Builds the PROXY protocol header (version 2), which tells a server the client's address. See HAProxy's proxy-protocol.txt (2.2, "Binary header
 * format"). Pure.
 */
import { type Address, bytesOf, parseUnmapped } from '../../../proto/syntax/ip-address.ts';

/** One end of a connection. An IPv4 address may also be in IPv4-mapped form (`::ffff:192.0.2.1`). */
export interface Side {
  readonly address: string;
  readonly port: number;
}

const signature = Uint8Array.of(0x0d, 0x0a, 0x0d, 0x0a, 0x00, 0x0d, 0x0a, 0x51, 0x55, 0x49, 0x54, 0x0a);
/** Version 2, command PROXY: the connection is forwarded for a client. */
const versionAndCommand = 0x21;
const familyAndStream = { ipv4: 0x11, ipv6: 0x21 } as const;
/** IPv4 addresses are mapped to ::ffff:0:0/96. */
const mappedPrefix = [...Array<number>(10).fill(0), 0xff, 0xff];

/**
 * Builds the header for a TCP connection from `source` to `destination`, the address that the client connected to. The header
 * uses IPv4 if both addresses allow it, and IPv6 otherwise. Throws RangeError for an invalid address or port.
 */
export function proxyProtocolHeader(source: Side, destination: Side): Uint8Array {
  const sides = [source, destination].map(addressOf);
  const isIpv4 = sides.every(({ family }) => family === 4);
  const addresses = sides.flatMap((side) => [
    ...(!isIpv4 && side.family === 4 ? mappedPrefix : []),
    ...bytesOf(side),
  ]);
  const body = [...addresses, ...portBytes(source), ...portBytes(destination)];
  const family = isIpv4 ? familyAndStream.ipv4 : familyAndStream.ipv6;
  return Uint8Array.from([
    ...signature,
    versionAndCommand,
    family,
    body.length >> 8,
    body.length & 0xff,
    ...body,
  ]);
}

function addressOf({ address }: Side): Address {
  // Strip the IPv6 zone, which names a local interface and means nothing to other hosts.
  const parsed = parseUnmapped(address.replace(/%.*$/, ''));
  if (parsed === undefined) throw new RangeError(`"${address}" is not an IP address`);
  return parsed;
}

function portBytes({ port }: Side): [number, number] {
  if (!Number.isInteger(port) || port < 0 || port > 65_535) throw new RangeError(`${port} is not a port`);
  return [port >> 8, port & 0xff];
}
