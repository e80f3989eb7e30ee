/**
 * Two small programs for the comparison: a DNS client and the DNS server of the hosts' LAN. The client runs in a container's network namespace and
 * reports whole responses.
 */
import { randomInt } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { fileURLToPath } from 'node:url';
import dnsPacket, { type Answer, type DecodedPacket, type Packet, type RecordType } from 'dns-packet';

export const dnsProgram = fileURLToPath(import.meta.url);

export interface Query {
  readonly name: string;
  /** The record type; A by default. */
  readonly type?: RecordType;
  readonly overTcp?: boolean;
  /** The maximum response size that the client announces with EDNS. */
  readonly ednsSize?: number;
}

export interface ResponseRecord {
  readonly name: string;
  readonly type: string;
  readonly ttl: number;
  readonly data: string;
}

export interface Response {
  /** The DNS response code, such as `NOERROR` or `NXDOMAIN`, or `no response`. */
  readonly code: string;
  readonly flags: readonly string[];
  readonly question: string;
  readonly answers: readonly ResponseRecord[];
  /** The types of the records in the authority and additional sections. */
  readonly otherRecords: readonly string[];
  readonly bytes: number;
}

/** The query timeout. It must exceed the 4 s that Docker waits for an external DNS server. */
const timeoutMs = 10_000;

async function overUdp(server: string, packet: Packet, signal: AbortSignal): Promise<Buffer> {
  const socket = createSocket('udp4');
  try {
    socket.connect(53, server, () => socket.send(dnsPacket.encode(packet)));
    return (await once(socket, 'message', { signal }))[0];
  } finally {
    socket.close();
  }
}

async function overTcp(server: string, packet: Packet, signal: AbortSignal): Promise<Buffer> {
  const socket = connect({ host: server, port: 53, signal });
  socket.write(dnsPacket.streamEncode(packet));
  let received = Buffer.alloc(0);
  for await (const chunk of socket) {
    received = Buffer.concat([received, chunk]);
    if (received.length >= 2 && received.length >= 2 + received.readUInt16BE(0)) return received.subarray(2);
  }
  throw new Error('the server closed the connection');
}

function recordOf(answer: Answer): ResponseRecord {
  const { name, type, ttl = 0, data } = answer as Answer & { ttl?: number; data: unknown };
  const isText = typeof data === 'string' || Array.isArray(data);
  return { name, type, ttl, data: isText ? String(data) : JSON.stringify(data) };
}

async function ask(server: string, query: Query): Promise<Response> {
  const edns = { type: 'OPT', name: '.', udpPayloadSize: query.ednsSize } as Answer;
  const packet: Packet = {
    type: 'query',
    id: randomInt(65_536),
    flags: dnsPacket.RECURSION_DESIRED,
    questions: [{ name: query.name, type: query.type ?? 'A' }],
    additionals: query.ednsSize ? [edns] : [],
  };
  const send = query.overTcp ? overTcp : overUdp;
  const bytes = await send(server, packet, AbortSignal.timeout(timeoutMs)).catch(() => undefined);
  if (bytes === undefined) {
    return { code: 'no response', flags: [], question: '', answers: [], otherRecords: [], bytes: 0 };
  }
  const response = dnsPacket.decode(bytes) as DecodedPacket & { rcode: string };
  return {
    code: response.rcode,
    flags: (['aa', 'tc', 'rd', 'ra', 'ad'] as const).filter((flag) => response[`flag_${flag}`]),
    question: response.questions?.[0]?.name ?? '',
    answers: (response.answers ?? []).map(recordOf),
    otherRecords: [...(response.authorities ?? []), ...(response.additionals ?? [])].map(({ type }) => type),
    bytes: bytes.length,
  };
}

/** Returns the LAN's DNS records. `origin` identifies the server that answers. */
function lanRecords(origin: string): Answer[] {
  const large = Array.from({ length: 60 }, (_, index) => `198.51.100.${index + 1}`);
  return [
    { name: 'outside.example', type: 'A', data: '192.0.2.10' },
    { name: 'outside.example', type: 'AAAA', data: '2001:db8::10' },
    { name: 'outside.example', type: 'MX', data: { preference: 10, exchange: 'mail.example' } },
    { name: 'outside.example', type: 'TXT', data: 'some text' },
    { name: '_ldap._tcp.outside.example', type: 'SRV', data: { port: 389, target: 'outside.example' } },
    { name: '10.2.0.192.in-addr.arpa', type: 'PTR', data: 'outside.example' },
    { name: 'origin.example', type: 'A', data: origin },
    { name: 'printer.corp.example', type: 'A', data: '192.0.2.11' },
    { name: 'printer.own.example', type: 'A', data: '192.0.2.12' },
    { name: 'nas', type: 'A', data: '192.0.2.13' },
    // These LAN names begin with the name of a service.
    { name: 'web.example', type: 'A', data: '192.0.2.14' },
    { name: 'db.corp.example', type: 'A', data: '192.0.2.15' },
    { name: 'web', type: 'TXT', data: 'text of the LAN' },
    ...large.map((data): Answer => ({ name: 'large.example', type: 'A', data })),
  ];
}

function lanResponse(query: Packet, origin: string, maximumBytes: number): Packet {
  const { name = '', type } = query.questions?.[0] ?? {};
  const ofName = lanRecords(origin).filter((record) => record.name === name.toLowerCase());
  const answers = ofName.filter((record) => record.type === type).map((record) => ({ ...record, ttl: 77 }));
  const code = name === 'broken.example' ? 2 : ofName.length === 0 ? 3 : 0;
  const flags = dnsPacket.RECURSION_DESIRED | dnsPacket.RECURSION_AVAILABLE | code;
  const response: Packet = { type: 'response', id: query.id, flags, questions: query.questions, answers };
  if (dnsPacket.encodingLength(response) <= maximumBytes) return response;
  return { ...response, flags: flags | dnsPacket.TRUNCATED_RESPONSE, answers: [] };
}

async function serve(address: string): Promise<void> {
  const udp = createSocket('udp4', (message, from) => {
    const query = dnsPacket.decode(message);
    const size = query.additionals?.find((record) => record.type === 'OPT')?.udpPayloadSize ?? 512;
    udp.send(dnsPacket.encode(lanResponse(query, address, size)), from.port, from.address);
  });
  const tcp = createServer((socket) => {
    socket.on('error', () => {});
    socket.on('data', (message: Buffer) => {
      const query = dnsPacket.streamDecode(message);
      if (query) socket.write(dnsPacket.streamEncode(lanResponse(query, address, 65_535)));
    });
  });
  await Promise.all([once(udp.bind(53, address), 'listening'), once(tcp.listen(53, address), 'listening')]);
}

if (process.argv[1] === dnsProgram) {
  const [mode, ...rest] = process.argv.slice(2);
  if (mode === 'serve') {
    await Promise.all(rest.map(serve));
    console.log('listening');
  } else {
    const [server = '', queries = '[]'] = rest;
    const responses = await Promise.all((JSON.parse(queries) as Query[]).map((query) => ask(server, query)));
    console.log(JSON.stringify(responses));
  }
}
