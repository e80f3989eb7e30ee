/**
 * Reserves published ports, over IPv4 and IPv6, while rules send their connections elsewhere: nftables
 * reserves none, and a rule would take the port from a program that listens on it. In: the ports wanted. Out:
 * those that can't be reserved, and why. A connection that reaches a reserving socket, because no rule is
 * programmed yet, is closed.
 */
import { createSocket, type Socket } from 'node:dgram';
import { createServer, type Server } from 'node:net';
import { isLoopback } from '../../../proto/networks/port-addresses.ts';
import { isIpv6 } from '../../../proto/syntax/ip-address.ts';
import { type HostPort, portKey, portName } from '../desired-state.ts';

type ReservingSocket = Server | Socket;

/** Ports that are not open, by portKey, and why. No reason: their address belongs to another node, which is no problem. */
export type ClosedPorts = ReadonlyMap<string, string | undefined>;

export class PortReservations {
  readonly #reserved = new Map<string, readonly ReservingSocket[]>();
  #failed: ClosedPorts = new Map();
  #wanted: readonly HostPort[] = [];

  /** Reserves exactly `ports`. Resolves with those that can't be reserved; they are retried at each call. */
  async reserve(ports: readonly HostPort[]): Promise<ClosedPorts> {
    this.#wanted = ports;
    this.keepOnly(ports);
    await this.retry();
    return this.#failed;
  }

  /** Releases those that are not among `ports`. */
  keepOnly(ports: readonly HostPort[]): void {
    const kept = new Set(ports.map(portKey));
    for (const [key, sockets] of this.#reserved) {
      if (kept.has(key)) continue;
      this.#reserved.delete(key);
      for (const socket of sockets) socket.close();
    }
  }

  /** Retries those that failed last. Whether one of them is reserved now. */
  async retry(): Promise<boolean> {
    const missing = this.#wanted.filter((port) => !this.#reserved.has(portKey(port)));
    this.#failed = await openEach(missing, async (port) => {
      this.#reserved.set(portKey(port), await reserve(port));
    });
    return this.#failed.size < missing.length;
  }

  /** Releases all of them. */
  stop(): void {
    for (const socket of [...this.#reserved.values()].flat()) socket.close();
    this.#reserved.clear();
  }
}

/** Opens the ports one after the other, and resolves with those that stay closed. */
export async function openEach<Port extends HostPort>(
  ports: readonly Port[],
  open: (port: Port) => Promise<void>,
): Promise<ClosedPorts> {
  const closed = new Map<string, string | undefined>();
  // Most nodes lack a given address for good, and retry it all the time: a range of ports must cost them one attempt.
  const absent = new Set<string | undefined>();
  for (const port of ports) {
    try {
      if (!absent.has(port.address)) await open(port);
    } catch (error) {
      if (port.address !== undefined && !isLoopback(port.address) && lacksAddress(error))
        absent.add(port.address);
      else closed.set(portKey(port), bindErrorMessage(error, port));
    }
    if (absent.has(port.address)) closed.set(portKey(port), undefined);
  }
  return closed;
}

/**
 * For all addresses there is one socket for each family, because what a dual-stack socket reserves depends on the host's
 * settings. Without IPv6 on the host there is only one.
 */
async function reserve({ protocol, publishedPort, address }: HostPort): Promise<ReservingSocket[]> {
  const open = protocol === 'tcp' ? reserveTcp : reserveUdp;
  if (address !== undefined) return [await open(publishedPort, address)];
  const ipv4 = await open(publishedPort, '0.0.0.0');
  try {
    return [ipv4, await open(publishedPort, '::')];
  } catch (error) {
    if (lacksAddress(error)) return [ipv4];
    ipv4.close();
    throw error;
  }
}

function reserveTcp(port: number, host: string): Promise<Server> {
  const server = createServer((socket) => socket.destroy());
  return new Promise((resolve, reject) => {
    server.once('error', reject);
    server.listen({ port, host, ipv6Only: isIpv6(host), exclusive: true }, () => resolve(server));
  });
}

function reserveUdp(port: number, address: string): Promise<Socket> {
  const socket = createSocket({ type: isIpv6(address) ? 'udp6' : 'udp4', ipv6Only: isIpv6(address) });
  return new Promise((resolve, reject) => {
    socket.once('error', (error) => {
      socket.close();
      reject(error);
    });
    socket.bind({ port, address, exclusive: true }, () => resolve(socket));
  });
}

/** Whether a socket could not be opened because the host lacks its address, or IPv6 altogether. */
export function lacksAddress(error: unknown): boolean {
  return ['EAFNOSUPPORT', 'EADDRNOTAVAIL'].includes((error as NodeJS.ErrnoException).code ?? '');
}

/** Why a port can't be listened on, in words. */
function bindErrorMessage(error: unknown, port: HostPort): string {
  const { code, message } = error as NodeJS.ErrnoException;
  return code === 'EADDRINUSE'
    ? `${portName(port)} is held by another program on this node: stop that program, or publish another port`
    : `${portName(port)} can't be opened: ${message}`;
}
