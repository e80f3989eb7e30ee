/** Encodes the responses of the DNS server. Pure. In: a query and its records. Out: the message. */
import packet from 'dns-packet';
import type { NameRecord, QuestionType } from './dns-zone.ts';

/** The TTL is short, because a name's addresses change whenever a task starts or stops. */
const ttlSeconds = 5;
const plainUdpBytes = 512;
const maxTcpBytes = 65_535;
const headerBytes = 12;
const answerCountOffset = 6;
const codeServerFailure = 2;
const codeRefused = 5;
/** A DNS compression pointer to the question's name, which comes right after the header. */
const nameOfQuestion = Buffer.from([0xc0, headerBytes]);

export function typeOf(type: string): QuestionType {
  return type === 'A' || type === 'AAAA' || type === 'SRV' || type === 'PTR' || type === 'MX'
    ? type
    : 'other';
}

/**
 * Encodes a response with `records`. Most clients use the first record, so the query's random id selects which record comes
 * first. A truncated response has as many records as fit, because some clients never retry over TCP.
 */
export function encodeAnswer(
  query: packet.Packet,
  records: readonly NameRecord[],
  transport: 'udp' | 'tcp',
): Buffer {
  const limit = transport === 'tcp' ? maxTcpBytes : udpLimit(query);
  const answers: Buffer[] = [];
  let bytes = withoutRecords(query, 0).length;
  for (let index = 0; index < records.length; index += 1) {
    const answer = encodeRecord(records[(index + (query.id ?? 0)) % records.length]!);
    bytes += answer.length;
    if (bytes > limit) break;
    answers.push(answer);
  }
  const head = withoutRecords(query, answers.length < records.length ? packet.TRUNCATED_RESPONSE : 0);
  head.writeUInt16BE(answers.length, answerCountOffset);
  return Buffer.concat([head, ...answers]);
}

/** Encodes the response that is sent when no upstream server answers. */
export function encodeFailure(query: packet.Packet): Buffer {
  return withoutRecords(query, codeServerFailure);
}

/** Whether an upstream server's response means that the next server should be asked. */
export function isFailure(response: Buffer): boolean {
  return response.length < headerBytes || [codeServerFailure, codeRefused].includes(response[3]! & 0xf);
}

function withoutRecords({ id = 0, flags = 0, questions = [] }: packet.Packet, more: number): Buffer {
  const recursion = packet.RECURSION_AVAILABLE | (flags & packet.RECURSION_DESIRED);
  return packet.encode({ type: 'response', id, flags: recursion | more, questions: questions.slice(0, 1) });
}

/** The library doesn't compress names, so the record is encoded with the name ".", which is then replaced with a pointer. */
function encodeRecord(record: NameRecord): Buffer {
  const encoded = packet.encode({ answers: [toPacket(record)] });
  return Buffer.concat([nameOfQuestion, encoded.subarray(headerBytes + 1)]);
}

/** Returns the maximum size of a UDP response: the size that the client announced with EDNS, or else 512 bytes. */
function udpLimit(query: packet.Packet): number {
  const option = query.additionals?.find(({ type }) => type === 'OPT') as packet.OptAnswer | undefined;
  return Math.max(plainUdpBytes, option?.udpPayloadSize ?? 0);
}

function toPacket(record: NameRecord): packet.Answer {
  const common = { name: '.', ttl: ttlSeconds, class: 'IN' as const };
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
