/**
 * The store's snapshot format is a sequence of MessagePack values. It starts with a map (version, index, the last events, and the claims that can't be
 * derived from objects). Each kind follows with its name and its objects in order of creation, in JSON arrays of some tens of kilobytes. The number of
 * objects of each kind comes last.
 *
 * Objects are stored as JSON, because a starting manager may read a million. Node reads and writes JSON several times as fast as other formats, and the
 * parsed objects need half the memory. Pure.
 */
import { isAscii } from 'node:buffer';
import { Packr } from 'msgpackr';
import { isShoalError, ShoalError } from '../../proto/runtime/errors.ts';
import { firstSnapshotFormat, tablesOfFirstFormat } from '../migrations/first-snapshot-format.ts';
import { latestFeatureVersion } from '../model/feature-version.ts';
import type { ClusterEvent } from '../model/store-event.ts';
import { type AnyObject, type Kind, kinds, tables } from '../model/tables.ts';
import type { AuditMemory } from './audit-log.ts';
import type { ClaimsMemory } from './exclusive-claims.ts';
import { MsgpackReader } from './msgpack-reader.ts';
import { type PageSnapshot, pageObjects } from './object-table.ts';

const latestFormatVersion = formatOf(latestFeatureVersion);
const packr = new Packr({ useRecords: false, moreTypes: false });

/** Each feature version has its own format number. An older release then reports an unknown format instead of an unknown object kind. */
function formatOf(featureVersion: number): number {
  return featureVersion + 1;
}

/** The map that all formats begin with. */
interface Head {
  version: number;
  index: number;
  events?: readonly ClusterEvent[];
  claims?: ClaimsMemory;
  audit?: AuditMemory;
}

type Counts = Readonly<Record<string, number>>;

/**
 * The target size of a piece, in characters of JSON. A piece may instead hold one larger object, or one page of the store's
 * objects. Encoding a piece takes less than a millisecond.
 */
const pieceCharacters = 32 * 2 ** 10;
/** A batch with fewer objects than this shares a piece with its neighbours, because encoding so few objects again is cheap. */
const minOwnPiece = pageObjects / 2;

type Run = PageSnapshot<AnyObject>;

/** A snapshot of the store's current state, in pieces. Unchanged runs of objects are copied from the previous snapshot's bytes. */
export class SnapshotChunks implements Iterable<Uint8Array> {
  readonly #head: Buffer;
  readonly #listed: readonly { readonly kind: Kind; readonly runs: readonly Run[] }[];
  #takenBytes = 0;
  /** The byte range of each run of objects in the snapshot. */
  #positions: { readonly run: Run; readonly from: number; readonly to: number }[] = [];

  /**
   * Creates a snapshot at `index`. `listed` returns runs of objects that later changes don't affect. All other data is small and
   * is encoded at once.
   */
  constructor(
    index: number,
    featureVersion: number,
    listed: (kind: Kind) => readonly Run[],
    events: readonly ClusterEvent[],
    claims: ClaimsMemory,
    audit?: AuditMemory,
  ) {
    const head: Head = { version: formatOf(featureVersion), index, events, claims, ...(audit && { audit }) };
    this.#head = encode(head);
    this.#listed = kinds
      .filter((kind) => tables[kind].since <= featureVersion)
      .map((kind) => ({ kind, runs: listed(kind) }));
  }

  *[Symbol.iterator](): Generator<Uint8Array, void> {
    this.#takenBytes = 0;
    this.#positions = [];
    for (const piece of this.#pieces()) {
      this.#takenBytes += piece.length;
      yield piece;
    }
  }

  /** Records that `whole` holds all pieces concatenated and stays in memory. The next snapshot can then copy from `whole`. */
  keptIn(whole: Uint8Array): void {
    for (const { run, from, to } of this.#positions) run.keepEncoded(whole.subarray(from, to));
  }

  *#pieces(): Generator<Uint8Array, void> {
    yield this.#head;
    const counts: Record<string, number> = {};
    for (const { kind, runs } of this.#listed) {
      counts[kind] = runs.reduce((sum, { size }) => sum + size, 0);
      yield encode(kind);
      yield* this.#piecesOf(runs);
    }
    yield encode(counts);
  }

  *#piecesOf(runs: readonly Run[]): Generator<Uint8Array, void> {
    const builder = new PieceBuilder();
    for (const run of runs) {
      const { encoded } = run;
      const hasOwnPieces = encoded !== undefined || run.size >= minOwnPiece;
      if (hasOwnPieces) yield* builder.finish();
      const from = this.#takenBytes;
      if (encoded !== undefined) yield encoded;
      else yield* builder.add(run);
      if (!hasOwnPieces) continue;
      yield* builder.finish();
      this.#positions.push({ run, from, to: this.#takenBytes });
    }
    yield* builder.finish();
  }
}

/** Collects objects as JSON until there are enough for a piece. */
class PieceBuilder {
  #texts: string[] = [];
  #characters = 0;

  /** Adds the objects of a run; yields the pieces that become full. */
  *add(run: Run): Generator<Uint8Array, void> {
    for (const object of run.values()) {
      const text = JSON.stringify(object);
      this.#texts.push(text);
      this.#characters += text.length;
      if (this.#characters >= pieceCharacters || this.#texts.length >= pageObjects) yield* this.finish();
    }
  }

  /** Yields the collected objects as a piece, if there are any. */
  *finish(): Generator<Uint8Array, void> {
    if (this.#texts.length === 0) return;
    const piece = pieceOf(this.#texts);
    this.#texts = [];
    this.#characters = 0;
    yield piece;
  }
}

/** The header size of MessagePack's binary type with a 32-bit length. */
const pieceHeadBytes = 5;

/** Joins JSON texts into an array, wrapped in MessagePack's binary type. */
function pieceOf(texts: readonly string[]): Buffer {
  const text = `[${texts.join(',')}]`;
  const lengthBytes = Buffer.byteLength(text);
  const piece = Buffer.allocUnsafe(pieceHeadBytes + lengthBytes);
  piece[0] = 0xc6;
  piece.writeUInt32BE(lengthBytes, 1);
  piece.write(text, pieceHeadBytes, 'utf8');
  return piece;
}

/** Encodes a value. The result is copied, because it would otherwise keep packr's larger buffer alive. */
function encode(value: unknown): Buffer {
  return Buffer.from(packr.pack(value));
}

/** A part of a snapshot. It holds either some objects of one kind in order of creation, or all data other than objects. The second form occurs only once. */
export type SnapshotPart =
  | {
      readonly part: 'objects';
      readonly kind: Kind;
      readonly objects: readonly AnyObject[];
      /** The objects' encoded form; readObjects decodes it again. */
      readonly encoded?: Uint8Array;
    }
  | {
      readonly part: 'rest';
      readonly events: readonly ClusterEvent[];
      readonly claims: ClaimsMemory | undefined;
      readonly audit: AuditMemory | undefined;
    };

/**
 * Decodes a snapshot of any format, part by part; `rest` comes last. Yields undefined while the next part has
 * not arrived (`arrivedBytes`). Throws ShoalError 'corrupted' for an unknown format, and for damaged bytes,
 * possibly after some parts.
 */
export function* snapshotParts(
  data: Uint8Array,
  arrivedBytes?: () => number,
): Generator<SnapshotPart | undefined, void> {
  const reader = new MsgpackReader(data, packr, arrivedBytes);
  const head: Partial<Head> = {};
  try {
    while (!reader.has(0)) yield undefined;
    for (let fields = reader.mapHead(); fields > 0; fields -= 1) {
      while (!reader.has(1)) yield undefined;
      const name = reader.value() as keyof Head | 'tables';
      while (!(name === 'tables' ? reader.isWhole : reader.has(1))) yield undefined;
      if (name !== 'tables') Object.assign(head, { [name]: reader.value() });
      else
        for (const { name, objects } of tablesOfFirstFormat(reader, pageObjects))
          yield { part: 'objects', kind: knownKind(name), objects };
      if (name === 'version') requireFormat(head.version);
    }
    requireFormat(head.version);
    if (head.version !== firstSnapshotFormat) yield* tableParts(reader);
    while (!reader.isWhole) yield undefined;
    reader.requireEnd();
  } catch (cause) {
    if (isShoalError(cause)) throw cause;
    throw new ShoalError(
      'corrupted',
      'the snapshot cannot be read: it is damaged or was not written by shoald',
      {
        cause,
      },
    );
  }
  yield { part: 'rest', events: head.events ?? [], claims: head.claims, audit: head.audit };
}

function* tableParts(reader: MsgpackReader): Generator<SnapshotPart | undefined, void> {
  const found: Record<string, number> = {};
  let kind: Kind | undefined;
  for (;;) {
    while (!reader.has(1)) yield undefined;
    const value = reader.value();
    if (value instanceof Uint8Array) {
      if (kind === undefined) throw new Error('objects come before the name of their kind');
      const encoded = reader.lastBytes();
      const objects = readObjects(encoded);
      found[kind] = (found[kind] ?? 0) + objects.length;
      yield { part: 'objects', kind, objects, encoded };
    } else if (typeof value === 'string') {
      kind = knownKind(value);
      found[kind] ??= 0;
    } else {
      if (typeof value !== 'object' || value === null) throw new Error('the number of objects is missing');
      requireCounts(found, value as Counts);
      return;
    }
  }
}

/** Decodes a piece (see pieceOf) into new objects. */
export function readObjects(piece: Uint8Array): readonly AnyObject[] {
  const bytes = Buffer.from(
    piece.buffer,
    piece.byteOffset + pieceHeadBytes,
    piece.byteLength - pieceHeadBytes,
  );
  // Decoding as latin1 is far quicker, and correct for ASCII, which nearly all pieces are.
  return JSON.parse(bytes.toString(isAscii(bytes) ? 'latin1' : 'utf8')) as AnyObject[];
}

function requireCounts(found: Counts, expected: Counts): void {
  for (const kind of Object.keys({ ...found, ...expected })) {
    if (found[kind] === expected[kind]) continue;
    throw new Error(`${expected[kind]} objects of kind ${kind} were written, but ${found[kind]} were read`);
  }
}

function knownKind(name: unknown): Kind {
  if (!kinds.includes(name as Kind)) throw new Error(`there is no table "${name}"`);
  return name as Kind;
}

function requireFormat(version: unknown): void {
  if (typeof version === 'number' && version >= firstSnapshotFormat && version <= latestFormatVersion) return;
  throw new ShoalError(
    'corrupted',
    `the snapshot has format ${version}, and this shoald reads formats up to ${latestFormatVersion}: run the version that wrote it, or a newer one`,
  );
}
