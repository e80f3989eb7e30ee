/**
 * Encoding of messages between members: msgpack arrays with fields by position, one array for all messages sent to
 * a member at once. Received messages are validated. Pure.
 */
import { pack } from 'msgpackr';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Entry, EntryType, Message, MessageType, SnapshotMetadata } from '../core/types.ts';

/** A type's position is its number on the wire, so add new types only at the end. */
const messageTypes: readonly MessageType[] = [
  'MsgHup',
  'MsgBeat',
  'MsgProp',
  'MsgApp',
  'MsgAppResp',
  'MsgVote',
  'MsgVoteResp',
  'MsgSnap',
  'MsgHeartbeat',
  'MsgHeartbeatResp',
  'MsgUnreachable',
  'MsgSnapStatus',
  'MsgCheckQuorum',
  'MsgTransferLeader',
  'MsgTimeoutNow',
  'MsgReadIndex',
  'MsgReadIndexResp',
  'MsgPreVote',
  'MsgPreVoteResp',
  'MsgForgetLeader',
];
const typeNumbers = new Map(messageTypes.map((type, number) => [type, number]));
const entryTypes: readonly EntryType[] = ['normal', 'conf-change', 'conf-change-v2'];

type WireEntry = [term: number, index: number, type: number, data: Uint8Array];
type WireMessage = [
  type: number,
  to: number,
  from: number,
  term: number,
  logTerm: number,
  index: number,
  commit: number,
  vote: number,
  rejectHint: number,
  reject: boolean,
  entries: WireEntry[] | null,
  context: Uint8Array | null,
  snapshot: SnapshotMetadata | null,
];

/**
 * Encodes messages without the data of snapshots, which is sent separately in chunks (withSnapshotData adds it
 * again).
 */
export function encodeMessages(messages: readonly Message[]): Buffer {
  return pack(messages.map(toWire));
}

/** Decodes the messages in an unpacked msgpack list. Throws 'invalid-argument' for anything that encodeMessages did not write. */
export function decodeMessages(list: readonly unknown[]): Message[] {
  return list.map(fromWire);
}

/** Adds the data that encodeMessages left out. */
export function withSnapshotData(message: Message, data: Uint8Array): Message {
  if (message.snapshot === undefined) throw malformed();
  return { ...message, snapshot: { metadata: message.snapshot.metadata, data } };
}

function toWire(message: Message): WireMessage {
  return [
    typeNumbers.get(message.type) ?? -1,
    message.to,
    message.from,
    message.term,
    message.logTerm ?? 0,
    message.index ?? 0,
    message.commit ?? 0,
    message.vote ?? 0,
    message.rejectHint ?? 0,
    message.reject ?? false,
    message.entries?.map(({ term, index, type, data }) => [term, index, entryTypes.indexOf(type), data]) ??
      null,
    message.context ?? null,
    message.snapshot?.metadata ?? null,
  ];
}

function fromWire(wire: unknown): Message {
  if (!Array.isArray(wire) || wire.length !== 13) throw malformed();
  const [
    typeNumber,
    to,
    from,
    term,
    logTerm,
    index,
    commit,
    vote,
    rejectHint,
    reject,
    entries,
    context,
    snapshot,
  ] = wire as WireMessage;
  const type = messageTypes[typeNumber];
  const isWhole = isCount(to) && isCount(from) && isCount(term) && isCount(logTerm) && isCount(index);
  if (type === undefined || !isWhole || !isCount(commit) || !isCount(vote) || !isCount(rejectHint)) {
    throw malformed();
  }
  const message: { -readonly [Field in keyof Message]: Message[Field] } = {
    type,
    to,
    from,
    term,
    logTerm,
    index,
    commit,
    vote,
    rejectHint,
    reject: reject === true,
  };
  if (entries !== null) message.entries = entries.map(entryFromWire);
  if (context !== null) message.context = bytesOf(context);
  if (snapshot !== null) message.snapshot = { metadata: metadataOf(snapshot), data: new Uint8Array(0) };
  return message;
}

function entryFromWire(wire: unknown): Entry {
  if (!Array.isArray(wire)) throw malformed();
  const [term, index, typeNumber, data] = wire as WireEntry;
  const type = entryTypes[typeNumber];
  if (type === undefined || !isCount(term) || !isCount(index)) throw malformed();
  return { term, index, type, data: bytesOf(data) };
}

function metadataOf(value: SnapshotMetadata): SnapshotMetadata {
  const { index, term, confState } = value;
  const { voters, votersOutgoing, learners, learnersNext, autoLeave } = confState ?? {};
  const lists = [voters, votersOutgoing, learners, learnersNext];
  if (
    !isCount(index) ||
    !isCount(term) ||
    !lists.every((list) => Array.isArray(list) && list.every(isCount))
  ) {
    throw malformed();
  }
  return {
    index,
    term,
    confState: { voters, votersOutgoing, learners, learnersNext, autoLeave: autoLeave === true },
  };
}

function isCount(value: unknown): value is number {
  return typeof value === 'number' && Number.isSafeInteger(value) && value >= 0;
}

function bytesOf(value: unknown): Uint8Array {
  if (!(value instanceof Uint8Array)) throw malformed();
  return value;
}

/** The error for received bytes that can't be decoded. */
export function malformed(cause?: unknown): ShoalError {
  return new ShoalError('invalid-argument', 'another manager sent Raft messages that cannot be read', {
    cause,
  });
}
