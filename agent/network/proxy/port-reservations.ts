/**
 * Reserves published ports, over IPv4 and IPv6, while rules send their connections elsewhere: nftables
 * reserves none, and a rule would take the port from a program that listens on it. In: the ports wanted. Out:
 * those that can't be reserved, and why. A connection that reaches a reserving socket, because no rule is
 * programmed yet, is closed.
 */
import { createSocket, type Socket } from 'node:dgram';
import { createServer, type Server } from 'node:net';
import type { PublishedPort } from '../desired-state.ts';

type ReservingSocket = Server | Socket;

export class PortReservations {
  readonly #reserved = new Map<string, readonly ReservingSocket[]>();
  readonly #failed = new Map<string, string>();
  #wanted: ReadonlyMap<string, PublishedPort> = new Map();

  /**
   * Reserves exactly `ports`. Resolves with those that can't be reserved, as `tcp/8080`, and why; they are
   * retried at each call.
   */
  async reserve(ports: readonly PublishedPort[]): Promise<ReadonlyMap<string, string>> {
    const wanted = new Map(ports.map((port) => [portKey(port), port]));
    this.#wanted = wanted;
    this.keepOnly(ports);
    this.#failed.clear();
    for (const [key, port] of wanted) {
      if (!this.#reserved.has(key)) await this.#try(key, port);
    }
    return this.#failed;
  }

  /** Releases those that are not among `ports`. */
  keepOnly(ports: readonly PublishedPort[]): void {
    const kept = new Set(ports.map(portKey));
    for (const [key, sockets] of this.#reserved) {
      if (kept.has(key)) continue;
      this.#reserved.delete(key);
      for (const socket of sockets) socket.close();
    }
  }

  /** Retries those that failed last. Whether one of them is reserved now. */
  async retry(): Promise<boolean> {
    let isOneReserved = false;
    for (const key of [...this.#failed.keys()]) {
      isOneReserved = (await this.#try(key, this.#wanted.get(key)!)) || isOneReserved;
    }
    return isOneReserved;
  }

  async #try(key: string, port: PublishedPort): Promise<boolean> {
    try {
      this.#reserved.set(key, await reserve(port));
      this.#failed.delete(key);
      return true;
    } catch (error) {
      this.#failed.set(key, bindErrorMessage(error, port));
      return false;
    }
  }

  /** Releases all of them. */
  stop(): void {
    for (const socket of [...this.#reserved.values()].flat()) socket.close();
    this.#reserved.clear();
  }
}

export function portKey({
  protocol,
  publishedPort,
}: Pick<PublishedPort, 'protocol' | 'publishedPort'>): string {
  return `${protocol}/${publishedPort}`;
}

/**
 * One socket for each family, because what a dual-stack socket reserves depends on the host's settings.
 * Without IPv6 on the host there is only one.
 */
async function reserve(port: PublishedPort): Promise<ReservingSocket[]> {
  const open = port.protocol === 'tcp' ? reserveTcp : reserveUdp;
  const ipv4 = await open(port.publishedPort, false);
  try {
    return [ipv4, await open(port.publishedPort, true)];
  } catch (error) {
    if (lacksIpv6(error)) return [ipv4];
    ipv4.close();
    throw error;
  }
}

function reserveTcp(port: number, isIpv6: boolean): Promise<Server> {
  const server = createServer((socket) => socket.destroy());
  return new Promise((resolve, reject) => {
    server.once('error', reject);
    const host = isIpv6 ? '::' : '0.0.0.0';
    server.listen({ port, host, ipv6Only: isIpv6, exclusive: true }, () => resolve(server));
  });
}

function reserveUdp(port: number, isIpv6: boolean): Promise<Socket> {
  const socket = createSocket({ type: isIpv6 ? 'udp6' : 'udp4', ipv6Only: isIpv6 });
  return new Promise((resolve, reject) => {
    socket.once('error', (error) => {
      socket.close();
      reject(error);
    });
    const address = isIpv6 ? '::' : '0.0.0.0';
    socket.bind({ port, address, exclusive: true }, () => resolve(socket));
  });
}

/** Whether a socket could not be opened because the host has no IPv6. */
export function lacksIpv6(error: unknown): boolean {
  return ['EAFNOSUPPORT', 'EADDRNOTAVAIL'].includes((error as NodeJS.ErrnoException).code ?? '');
}

/** Why a port can't be listened on, in words. */
export function bindErrorMessage(
  error: unknown,
  port: Pick<PublishedPort, 'publishedPort' | 'protocol'>,
): string {
  const { code, message } = error as NodeJS.ErrnoException;
  return code === 'EADDRINUSE'
    ? `port ${port.publishedPort}/${port.protocol} is held by another program on this node: stop that program, or publish another port`
    : `port ${port.publishedPort}/${port.protocol} can't be opened: ${message}`;
}
