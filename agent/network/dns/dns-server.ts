/**
 * The DNS server of a node's networks. It listens on the node's own address of each network, port 53, and
 * gets the queries that the engine's resolver in each container forwards. In: the desired state. Out:
 * responses (dns-zone.ts decides on them). Queries for other names are forwarded to the client's own upstream
 * servers, else to the host's; names of the cluster are never forwarded.
 */
import { createSocket, type RemoteInfo, type Socket } from 'node:dgram';
import { readFile } from 'node:fs/promises';
import { createConnection, createServer, type Server, type Socket as TcpSocket } from 'node:net';
import packet from 'dns-packet';
import type { EndpointsUpdate } from '../../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { Clock, Log } from '../../../proto/runtime/runtime.ts';
import { type DesiredDataPlane, dnsServerPort, emptyDataPlane, isIpv6 } from '../desired-state.ts';
import { type Answer, DnsZone, type NameRecord, type QuestionType } from './dns-zone.ts';

const dnsPort = 53;
/** Short, because the addresses of a name change with each task. */
const ttlSeconds = 5;
const upstreamTimeoutMs = 2_000;
/** Clients send their queries at once, so a connection is closed after this time. */
const tcpTimeoutMs = 10_000;
const plainUdpBytes = 512;
const flagAuthoritative = packet.AUTHORITATIVE_ANSWER;
const flagTruncated = packet.TRUNCATED_RESPONSE;
const flagRecursion = packet.RECURSION_AVAILABLE | packet.RECURSION_DESIRED;
const codeNotExisting = 3;
const codeServerFailure = 2;

export interface DnsOptions {
  readonly clock: Clock;
  readonly log: Log;
  /** The port to listen on; absent: 53. */
  readonly port?: number;
  /** Addresses of the host's own DNS servers; absent: read from /etc/resolv.conf. */
  readonly upstreams?: () => Promise<readonly string[]>;
}

/** What answers DNS queries: this process, or a separate one. */
export interface DnsResponder {
  /**
   * Answers from `desired` from now on. `update`: what leads to it from the previous state; absent when that
   * is not known. Resolves when it is in use, or on a timeout.
   */
  setState(desired: DesiredDataPlane, update?: EndpointsUpdate): Promise<void>;
  /**
   * Listens on the node's own addresses of the networks of `desired`; resolves with the addresses that can't
   * be opened, in words.
   */
  listen(desired: DesiredDataPlane): Promise<readonly string[]>;
  /** Sets the upstream servers that replace the host's own, by DNS client (`network id/address`). */
  setUpstreams(servers: ReadonlyMap<string, readonly string[]>): void;
  /** To be called when this process ends; a separate DNS process keeps running. */
  stop(): void;
  /** Stops answering queries, in a separate process too. */
  end(): Promise<void>;
}

interface Listener {
  readonly networkId: string;
  readonly isInternal: boolean;
  readonly udp: Socket;
  readonly tcp: Server;
}

type Reply = (message: Buffer) => void;

export class DnsServer implements DnsResponder {
  readonly #options: DnsOptions;
  readonly #listeners = new Map<string, Listener>();
  readonly #zone = new DnsZone();
  #latest: DesiredDataPlane = emptyDataPlane;
  #upstreams: ReadonlyMap<string, readonly string[]> = new Map();

  constructor(options: DnsOptions) {
    this.#options = options;
  }

  setState(desired: DesiredDataPlane): Promise<void> {
    this.#latest = desired;
    return Promise.resolve();
  }

  setUpstreams(servers: ReadonlyMap<string, readonly string[]>): void {
    this.#upstreams = servers;
  }

  /** The addresses that it listens on. */
  addresses(): string[] {
    return [...this.#listeners.keys()];
  }

  /**
   * Listens on the node's own addresses of the networks of `desired`. An address that can't be opened yet,
   * because its bridge does not exist, is retried at the next call. Resolves with those, in words.
   */
  async listen(desired: DesiredDataPlane): Promise<string[]> {
    const expected = new Map(
      desired.networks.flatMap(({ id, gateways, isInternal }) =>
        gateways.map((gateway) => [gateway.replace(/\/\d+$/, ''), { id, isInternal }] as const),
      ),
    );
    for (const [address, listener] of this.#listeners) {
      if (expected.get(address)?.id !== listener.networkId) this.#close(address, listener);
    }
    const problems: string[] = [];
    for (const [address, { id, isInternal }] of expected) {
      if (this.#listeners.has(address)) continue;
      try {
        this.#listeners.set(address, await this.#listen(address, id, isInternal));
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

  async #listen(address: string, networkId: string, isInternal: boolean): Promise<Listener> {
    const port = this.#options.port ?? dnsServerPort;
    const udp = createSocket(isIpv6(address) ? 'udp6' : 'udp4');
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
    const listener = { networkId, isInternal, udp, tcp };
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
    { networkId, isInternal }: Listener,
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
    const address = source.replace(/^::ffff:/, '');
    // The zone is updated only when it is queried: during a rollout, changes are more frequent than queries.
    this.#zone.follow(this.#latest);
    const answer = this.#zone.answer(
      { name: question.name, type: typeOf(question.type) },
      { networkId, address },
    );
    if (answer.kind !== 'foreign') {
      reply(encodeAnswer(query, answer, transport));
      return;
    }
    if (isInternal) {
      reply(encodeCode(query, codeNotExisting));
      return;
    }
    const own = this.#upstreams.get(`${networkId}/${address}`) ?? [];
    const servers = own.length > 0 ? own : await (this.#options.upstreams ?? hostUpstreams)();
    reply((await this.#forward(servers, message, transport)) ?? encodeCode(query, codeServerFailure));
  }

  /**
   * The first response of `servers`, which are tried in order with a timeout each; undefined when none
   * responds.
   */
  async #forward(
    servers: readonly string[],
    message: Buffer,
    transport: 'udp' | 'tcp',
  ): Promise<Buffer | undefined> {
    for (const server of servers) {
      if (this.#listeners.has(server)) continue;
      const answer = await this.#ask(server, message, transport);
      if (answer !== undefined) return answer;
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
  // Responses with another id are ignored: the socket sends only one query.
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

async function hostUpstreams(): Promise<readonly string[]> {
  const text = await readFile('/etc/resolv.conf', 'utf8').catch(() => '');
  return [...text.matchAll(/^nameserver\s+(\S+)/gm)].map(([, address]) => address!);
}

function typeOf(type: string): QuestionType {
  return type === 'A' || type === 'AAAA' || type === 'SRV' || type === 'PTR' ? type : 'other';
}

function encodeAnswer(query: packet.Packet, answer: Answer, transport: 'udp' | 'tcp'): Buffer {
  const name = query.questions?.[0]?.name ?? '';
  const records = answer.kind === 'records' ? answer.records : [];
  const encode = (answers: packet.Answer[], flags: number) =>
    packet.encode({
      type: 'response',
      id: query.id ?? 0,
      flags: flagAuthoritative | flagRecursion | flags,
      questions: query.questions ?? [],
      answers,
    });
  const whole = encode(
    records.map((record) => toPacket(name, record)),
    0,
  );
  const limit = transport === 'tcp' ? Number.POSITIVE_INFINITY : udpLimit(query);
  // Truncated, so that the client repeats the query over TCP.
  return whole.length <= limit ? whole : encode([], flagTruncated);
}

function encodeCode(query: packet.Packet, code: number): Buffer {
  return packet.encode({
    type: 'response',
    id: query.id ?? 0,
    flags: flagRecursion | code,
    questions: query.questions ?? [],
  });
}

/** The longest response over UDP: what the client announced (EDNS), else 512 bytes. */
function udpLimit(query: packet.Packet): number {
  const option = query.additionals?.find(({ type }) => type === 'OPT') as
    | { udpPayloadSize?: number }
    | undefined;
  return Math.max(plainUdpBytes, option?.udpPayloadSize ?? 0);
}

function toPacket(name: string, record: NameRecord): packet.Answer {
  const common = { name, ttl: ttlSeconds, class: 'IN' as const };
  if (record.type === 'SRV') {
    return {
      ...common,
      type: 'SRV',
      data: { target: record.target, port: record.port, priority: 0, weight: 0 },
    };
  }
  if (record.type === 'PTR') return { ...common, type: 'PTR', data: record.target };
  return { ...common, type: record.type, data: record.address };
}
