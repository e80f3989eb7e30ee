/**
 * The DNS server for a node's networks. It listens on the node's address in each network, and receives the queries that the engine's resolver forwards
 * from each container. In: the desired state and this node's containers. Out: responses (see dns-zone.ts). Queries for external names go to the client's
 * upstream servers, or by default to the upstream servers of the engine or the host.
 */

import { createSocket, type RemoteInfo, type Socket } from 'node:dgram';
import { createConnection, createServer, type Server, type Socket as TcpSocket } from 'node:net';
import packet from 'dns-packet';
import type { EndpointsUpdate } from '../../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import { dnsServerPort } from '../../../proto/options/ports.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { Clock, Log } from '../../../proto/runtime/runtime.ts';
import { isIpv6 } from '../../../proto/syntax/ip-address.ts';
import { type DesiredDataPlane, emptyDataPlane, nameserversOf } from '../desired-state.ts';
import { encodeAnswer, encodeFailure, isFailure, typeOf } from './dns-messages.ts';
import { type ContainerKind, DnsZone, type LocalContainer } from './dns-zone.ts';
import { HostResolver } from './host-resolver.ts';
import { isLoopbackServer } from './resolver-settings.ts';

const dnsPort = 53;
const upstreamTimeoutMs = 2_000;
/** TCP connections are closed after this time, which is safe because clients send their queries immediately. */
const tcpTimeoutMs = 10_000;

export interface DnsOptions {
  readonly clock: Clock;
  readonly log: Log;
  /** The port to listen on. Defaults to dnsServerPort. */
  readonly port?: number;
  /** Returns the default upstream servers. When absent, the servers of the engine or the host are used. */
  readonly upstreams?: () => Promise<readonly string[]>;
}

/** A DNS server that runs either in this process or in a separate process. */
export interface DnsResponder {
  /**
   * Makes the server answer from `desired`. `update` is the change from the previous state, if that is known. Resolves when the
   * new state is in use, or on a timeout.
   */
  setState(desired: DesiredDataPlane, update?: EndpointsUpdate): Promise<void>;
  /** Begins the slow part of the first `listen`, which reports any failure. */
  prepare?(): void;
  /** Listens on the node's own address on each network of `desired`. Resolves with a message for each address that can't be opened. */
  listen(desired: DesiredDataPlane): Promise<readonly string[]>;
  /** Replaces the list of this node's containers of one kind. Resolves when the server uses the new list, or on a timeout. */
  setContainers(kind: ContainerKind, containers: readonly LocalContainer[]): Promise<void>;
  /** To be called when the daemon exits. A separate DNS process keeps running. */
  stop(): void;
  /** Stops answering queries. A separate DNS process exits too. */
  end(): Promise<void>;
}

interface Listener {
  readonly networkId: string;
  readonly udp: Socket;
  readonly tcp: Server;
}

type Reply = (message: Buffer) => void;

export class DnsServer implements DnsResponder {
  readonly #options: DnsOptions;
  readonly #listeners = new Map<string, Listener>();
  readonly #zone = new DnsZone();
  #latest: DesiredDataPlane = emptyDataPlane;
  readonly #hostServers: () => Promise<readonly string[]>;

  constructor(options: DnsOptions) {
    this.#options = options;
    const host = new HostResolver(options.clock);
    this.#hostServers = options.upstreams ?? (async () => (await host.settings()).nameservers);
  }

  setState(desired: DesiredDataPlane): Promise<void> {
    this.#latest = desired;
    return Promise.resolve();
  }

  setContainers(kind: ContainerKind, containers: readonly LocalContainer[]): Promise<void> {
    this.#zone.setContainers(kind, containers);
    return Promise.resolve();
  }

  /** The addresses that the server listens on. */
  addresses(): string[] {
    return [...this.#listeners.keys()];
  }

  /**
   * Listens on the node's own address on each network of `desired`. Resolves with a message for each address that can't be opened
   * yet because its bridge does not exist. The next call retries those addresses.
   */
  async listen(desired: DesiredDataPlane): Promise<string[]> {
    const expected = new Map(
      desired.networks.flatMap((network) =>
        nameserversOf(network).map((address) => [address, network.id] as const),
      ),
    );
    for (const [address, listener] of this.#listeners) {
      if (expected.get(address) !== listener.networkId) this.#close(address, listener);
    }
    const problems: string[] = [];
    for (const [address, id] of expected) {
      if (this.#listeners.has(address)) continue;
      try {
        this.#listeners.set(address, await this.#listen(address, id));
      } catch (error) {
        problems.push(
          `DNS queries can't be answered on ${address} port ${dnsServerPort}: ${messageOf(error)}`,
        );
      }
    }
    return problems;
  }

  /** Closes every socket. */
  stop(): void {
    for (const [address, listener] of this.#listeners) this.#close(address, listener);
  }

  end(): Promise<void> {
    this.stop();
    return Promise.resolve();
  }

  #close(address: string, { udp, tcp }: Listener): void {
    this.#listeners.delete(address);
    udp.close();
    tcp.close();
  }

  async #listen(address: string, networkId: string): Promise<Listener> {
    const port = this.#options.port ?? dnsServerPort;
    const udp = createSocket('udp4');
    const tcp = createServer({ allowHalfOpen: true });
    try {
      await new Promise<void>((resolve, reject) => {
        udp.once('error', reject);
        udp.bind(port, address, resolve);
      });
      await new Promise<void>((resolve, reject) => {
        tcp.once('error', reject);
        tcp.listen(port, address, resolve);
      });
    } catch (error) {
      udp.close();
      tcp.close();
      throw error;
    }
    const logError = (error: Error) =>
      this.#options.log.warn({ address, reason: error.message }, 'a socket of the DNS server failed');
    udp.on('error', logError);
    tcp.on('error', logError);
    const listener = { networkId, udp, tcp };
    udp.on('message', (message, remote) => this.#onDatagram(listener, message, remote));
    tcp.on('connection', (socket) => this.#onConnection(listener, socket));
    return listener;
  }

  #onDatagram(listener: Listener, message: Buffer, remote: RemoteInfo): void {
    void this.#handle(listener, message, remote.address, 'udp', (answer) => {
      listener.udp.send(answer, remote.port, remote.address, () => {});
    });
  }

  #onConnection(listener: Listener, socket: TcpSocket): void {
    let pending = Buffer.alloc(0);
    const end = this.#options.clock.after(tcpTimeoutMs, () => socket.destroy());
    socket.on('close', () => end.cancel());
    socket.on('error', () => socket.destroy());
    socket.on('end', () => socket.end());
    socket.on('data', (chunk: Buffer) => {
      pending = Buffer.concat([pending, chunk]);
      while (pending.length >= 2 && pending.length >= 2 + pending.readUInt16BE(0)) {
        const message = pending.subarray(2, 2 + pending.readUInt16BE(0));
        pending = pending.subarray(2 + message.length);
        void this.#handle(listener, message, socket.remoteAddress ?? '', 'tcp', (answer) => {
          if (socket.writable) socket.write(Buffer.concat([lengthOf(answer), answer]));
        });
      }
    });
  }

  async #handle(
    { networkId }: Listener,
    message: Buffer,
    source: string,
    transport: 'udp' | 'tcp',
    reply: Reply,
  ): Promise<void> {
    let query: packet.Packet;
    try {
      query = packet.decode(message);
    } catch {
      return; // No DNS message.
    }
    const question = query.questions?.[0];
    if (query.type !== 'query' || question === undefined) return;
    const client = { networkId, address: source };
    // The zone is updated only when it is queried: during a rollout, changes are more frequent than queries.
    this.#zone.follow(this.#latest);
    const answer = this.#zone.answer({ name: question.name, type: typeOf(question.type) }, client);
    if (answer.kind !== 'foreign') {
      reply(encodeAnswer(query, answer.kind === 'records' ? answer.records : [], transport));
      return;
    }
    const upstreams = this.#zone.upstreamsOf(client);
    const all = typeof upstreams === 'string' ? await this.#hostServers() : upstreams;
    const servers = upstreams === 'host-loopback' ? all.filter(isLoopbackServer) : all;
    reply((await this.#forward(servers, message, transport)) ?? encodeFailure(query));
  }

  /** Tries `servers` in order, each with a timeout. Resolves with the first response, or undefined when all servers fail. */
  async #forward(
    servers: readonly string[],
    message: Buffer,
    transport: 'udp' | 'tcp',
  ): Promise<Buffer | undefined> {
    for (const server of servers) {
      if (this.#listeners.has(server)) continue;
      const answer = await this.#ask(server, message, transport);
      if (answer !== undefined && !isFailure(answer)) return answer;
    }
    return undefined;
  }

  #ask(server: string, message: Buffer, transport: 'udp' | 'tcp'): Promise<Buffer | undefined> {
    return new Promise((resolve) => {
      const timer = this.#options.clock.after(upstreamTimeoutMs, () => finish(undefined));
      const connection =
        transport === 'udp' ? askOverUdp(server, message, finish) : askOverTcp(server, message, finish);
      function finish(answer: Buffer | undefined): void {
        timer.cancel();
        connection.close();
        resolve(answer);
      }
    });
  }
}

function askOverUdp(
  server: string,
  message: Buffer,
  finish: (answer: Buffer | undefined) => void,
): { close(): void } {
  const socket = createSocket(isIpv6(server) ? 'udp6' : 'udp4');
  let isOpen = true;
  socket.on('error', () => finish(undefined));
  // This socket sends only one query, so responses with any other id are ignored.
  socket.on('message', (answer) => {
    if (answer.length >= 2 && answer.readUInt16BE(0) === message.readUInt16BE(0)) finish(answer);
  });
  socket.connect(dnsPort, server, () => {
    if (isOpen) socket.send(message);
  });
  return {
    close: () => {
      if (isOpen) socket.close();
      isOpen = false;
    },
  };
}

function askOverTcp(
  server: string,
  message: Buffer,
  finish: (answer: Buffer | undefined) => void,
): { close(): void } {
  const socket = createConnection({ host: server, port: dnsPort });
  let received = Buffer.alloc(0);
  socket.on('error', () => finish(undefined));
  socket.on('close', () => finish(undefined));
  socket.on('data', (chunk: Buffer) => {
    received = Buffer.concat([received, chunk]);
    if (received.length < 2 || received.length < 2 + received.readUInt16BE(0)) return;
    finish(received.subarray(2, 2 + received.readUInt16BE(0)));
  });
  socket.write(Buffer.concat([lengthOf(message), message]));
  return { close: () => socket.destroy() };
}

function lengthOf(message: Buffer): Buffer {
  const length = Buffer.alloc(2);
  length.writeUInt16BE(message.length);
  return length;
}
