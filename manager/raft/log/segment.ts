/**
 * Frames the records of one log segment, and decides which part of a segment file can be trusted.
 *
 * A power cut can leave only the last record incomplete, and that record is dropped. Any other damage is an error, because
 * acknowledged entries would be missing.
 */
import { crc32 } from 'node:zlib';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { formatOfMagic, refuseNewerFormat } from '../../../proto/runtime/stored-format.ts';
import { decodeRecord, type LogRecord } from './log-record.ts';
import type { Sealer } from './sealer.ts';

/** A segment's first bytes; the digit is its format. */
export const segmentMagic = Buffer.from('SHOALOG1', 'latin1');
/** A record's header holds the payload's length, the payload's checksum, and a checksum that covers these two values and the record's position. */
const recordHeadBytes = 12;
const namePattern = /^log-(\d{10})$/;

export function segmentName(number: number): string {
  return `log-${String(number).padStart(10, '0')}`;
}

/** The number of segment file `name`; undefined for any other file. */
export function segmentNumber(name: string): number | undefined {
  const match = namePattern.exec(name);
  return match === null ? undefined : Number(match[1]);
}

/**
 * Seals and frames `records` for segment `number` from `offsetBytes` on; at offset 0 they follow the file's magic
 * number.
 */
export function frameRecords(
  sealer: Sealer,
  number: number,
  offsetBytes: number,
  records: readonly Uint8Array[],
): Uint8Array {
  const parts: Uint8Array[] = [];
  let at = offsetBytes;
  if (at === 0) {
    parts.push(segmentMagic);
    at = segmentMagic.length;
  }
  for (const record of records) {
    const payload = sealer.seal(record, placeOf(number, at));
    const head = Buffer.allocUnsafe(recordHeadBytes);
    head.writeUInt32LE(payload.length, 0);
    head.writeUInt32LE(crc32(payload), 4);
    head.writeUInt32LE(crc32(head.subarray(0, 8), headSeed(number, at)), 8);
    parts.push(head, payload);
    at += recordHeadBytes + payload.length;
  }
  return Buffer.concat(parts);
}

/** A segment's content. The first `goodBytes` are valid. They are followed by `tornBytes` of an incomplete write, and then zeros. */
export interface SegmentContents {
  readonly records: readonly LogRecord[];
  readonly goodBytes: number;
  readonly tornBytes: number;
}

/**
 * Reads segment `number`. Throws 'corrupted' unless any damage is at the end of the last segment, the only place that a power cut can damage. Throws
 * 'not-supported' when a newer version wrote the segment.
 */
export function readSegment(
  sealer: Sealer,
  number: number,
  file: Uint8Array,
  isLast: boolean,
): SegmentContents {
  const records: LogRecord[] = [];
  const bytes = Buffer.from(file.buffer, file.byteOffset, file.length);
  let at = 0;
  refuseNewerFormat(segmentName(number), formatOfMagic(bytes, segmentMagic));
  if (bytes.subarray(0, segmentMagic.length).equals(segmentMagic)) {
    at = segmentMagic.length;
    for (let end = recordEnd(bytes, number, at); end !== undefined; end = recordEnd(bytes, number, at)) {
      records.push(openRecord(sealer, number, at, bytes.subarray(at + recordHeadBytes, end)));
      at = end;
    }
  }
  // Ignore trailing zeros, which file-disk.ts writes to preallocate the file.
  const end = Math.max(at, lastNonZero(bytes, at) + 1);
  if (at === end && at > 0) return { records, goodBytes: at, tornBytes: 0 };
  if (!isLast || hasRecordAfter(bytes, number, at, end))
    throw damaged(number, at, 'its checksum does not match');
  const goodBytes = records.length === 0 ? 0 : at;
  return { records, goodBytes, tornBytes: end - goodBytes };
}

/** The position of the last non-zero byte from `from` on; `from - 1` when there is none. */
function lastNonZero(bytes: Buffer, from: number): number {
  let at = bytes.length - 1;
  while (at >= from && bytes[at] === 0) at -= 1;
  return at;
}

/** The end of the valid record that starts at `at`; undefined when there is none. */
function recordEnd(bytes: Buffer, number: number, at: number): number | undefined {
  const start = at + recordHeadBytes;
  if (start > bytes.length) return undefined;
  const end = start + bytes.readUInt32LE(at);
  if (end > bytes.length) return undefined;
  if (crc32(bytes.subarray(at, at + 8), headSeed(number, at)) !== bytes.readUInt32LE(at + 8))
    return undefined;
  if (crc32(bytes.subarray(start, end)) !== bytes.readUInt32LE(at + 4)) return undefined;
  return end;
}

/** Whether a valid record follows the damage at `from`. If so, the damage is not just an incomplete last write. */
function hasRecordAfter(bytes: Buffer, number: number, from: number, to: number): boolean {
  for (let at = from + 1; at < to && at + recordHeadBytes <= bytes.length; at += 1) {
    if (recordEnd(bytes, number, at) !== undefined) return true;
  }
  return false;
}

function openRecord(sealer: Sealer, number: number, at: number, payload: Uint8Array): LogRecord {
  try {
    return decodeRecord(sealer.open(payload, placeOf(number, at)));
  } catch (error) {
    throw damaged(number, at, 'it cannot be decrypted with the data key', error);
  }
}

function placeOf(number: number, at: number): string {
  return `${segmentName(number)}@${at}`;
}

/** Returns the checksum seed that ties a record's header to its position, so that a copy elsewhere in the file is rejected. */
function headSeed(number: number, at: number): number {
  return (Math.imul(number, 0x9e3779b1) ^ at) >>> 0;
}

/** The instructions for users with a damaged log. */
export const damageRecoverySteps =
  "Restore this manager's data directory from a copy. If it is the only manager, you can also move the data directory away and run `shoal backup restore`. Otherwise run `shoal node ls` on another manager: if it answers, the cluster has its quorum, so move the data directory away, join this manager again, and remove the old node with `shoal node demote` and `shoal node rm`. If it does not answer, start the stopped managers. Only if a majority is permanently lost, recover the cluster on a working manager with --force-new-cluster";

/** Returns the error for a damaged log. It names the file, the position, and the recovery steps. */
export function damaged(number: number, byteOffset: number, what: string, cause?: unknown): ShoalError {
  const file = segmentName(number);
  return new ShoalError(
    'corrupted',
    `the Raft log is damaged: ${file}, byte ${byteOffset}: ${what}. ${damageRecoverySteps}`,
    { cause, details: { file, byteOffset: String(byteOffset) } },
  );
}
