/**
 * Encodes the frames that two managers exchange. A frame carries all pending messages, requests to the leader, or responses,
 * because a unary gRPC call per request would cost more than the change itself. Pure.
 */
import { pack, unpack } from 'msgpackr';
import { asShoalError, type ErrorCode, errorTable, ShoalError } from '../../../proto/runtime/errors.ts';
import { groupBySize } from '../../../proto/runtime/grouping.ts';
import type { Message } from '../core/types.ts';
import { decodeMessages, malformed } from './message-codec.ts';

export type ForwardedKind = 'propose' | 'read-index';

export interface ForwardedRequest {
  /** The sender's id for the request, unique on its connection. */
  readonly id: number;
  readonly kind: ForwardedKind;
  readonly data: Uint8Array;
}

export type ForwardedResponse =
  | { readonly id: number; readonly index: number; readonly result: unknown }
  | { readonly id: number; readonly error: ShoalError };

export type Frame =
  | { readonly kind: 'messages'; readonly messages: readonly Message[] }
  | { readonly kind: 'requests'; readonly requests: readonly ForwardedRequest[] }
  /** The last frame before the accepting side closes the connection. It carries the reason. */
  | { readonly kind: 'refusal'; readonly error: ShoalError }
  | { readonly kind: 'responses'; readonly responses: readonly ForwardedResponse[] };

/** Tags in the first element of a frame without Raft messages. These strings are part of the protocol. */
const requestsMark = 'questions';
const responsesMark = 'answers';
const refusalMark = 'refusal';

/** Items are batched into frames up to this size, well below the port's limit. Only a single large proposal can exceed it. */
const frameBytes = 4 * 2 ** 20;

/** Splits `items` into groups that each fit into a frame, keeping their order. An oversized item gets its own group. */
export function groupsThatFit<T>(
  items: readonly T[],
  sizeOf: (item: T) => number,
): readonly (readonly T[])[] {
  if (items.length < 2) return items.length === 0 ? [] : [items];
  return groupBySize(items, sizeOf, frameBytes);
}

/** The message's approximate size on the wire, without its snapshot. */
export function sizeOfMessage(message: Message): number {
  let sizeBytes = 64;
  for (const { data } of message.entries ?? []) sizeBytes += 24 + data.length;
  return sizeBytes;
}

export function encodeRequests(requests: readonly ForwardedRequest[]): Buffer {
  return pack([requestsMark, ...requests.map(({ id, kind, data }) => [id, kind, data])]);
}

export function encodeResponses(responses: readonly ForwardedResponse[]): Buffer {
  return pack([
    responsesMark,
    ...responses.map((response) => {
      if (!('error' in response)) return [response.id, response.index, response.result];
      const { code, message, details } = response.error;
      return [response.id, code, message, details];
    }),
  ]);
}

export function encodeRefusal(error: unknown): Buffer {
  const { code, message, details } = asShoalError(error);
  return pack([refusalMark, [0, code, message, details]]);
}

/** Throws ShoalError 'invalid-argument' when `bytes` are not a frame. */
export function decodeFrame(bytes: Uint8Array): Frame {
  let list: unknown;
  try {
    list = unpack(bytes);
  } catch (error) {
    throw malformed(error);
  }
  if (!Array.isArray(list)) throw malformed();
  if (list[0] === requestsMark) return { kind: 'requests', requests: list.slice(1).map(requestFromWire) };
  if (list[0] === responsesMark) return { kind: 'responses', responses: list.slice(1).map(responseFromWire) };
  if (list[0] === refusalMark) {
    const refusal = responseFromWire(list[1]);
    if (!('error' in refusal)) throw malformed();
    return { kind: 'refusal', error: refusal.error };
  }
  return { kind: 'messages', messages: decodeMessages(list) };
}

function requestFromWire(wire: unknown): ForwardedRequest {
  if (!Array.isArray(wire)) throw malformed();
  const [id, kind, data] = wire as unknown[];
  const isKnown = kind === 'propose' || kind === 'read-index';
  if (typeof id !== 'number' || !isKnown || !(data instanceof Uint8Array)) throw malformed();
  return { id, kind, data };
}

function responseFromWire(wire: unknown): ForwardedResponse {
  if (!Array.isArray(wire)) throw malformed();
  const [id, first, second, details] = wire as unknown[];
  if (typeof id !== 'number') throw malformed();
  if (typeof first === 'number') return { id, index: first, result: second };
  if (typeof first !== 'string' || !(first in errorTable)) throw malformed();
  const facts = Object.fromEntries(
    Object.entries(details ?? {}).map(([name, value]) => [name, String(value)]),
  );
  return { id, error: new ShoalError(first as ErrorCode, String(second), { details: facts }) };
}
