/**
 * Reads MessagePack value by value, so that a long map or array is not decoded at once. It finds the end of the next values
 * first, because msgpackr would otherwise needlessly scan far ahead for strings. Pure.
 */
import type { Unpackr } from 'msgpackr';

/** The maximum size of a value's header: a type byte and a 32-bit length. */
const longestHeadBytes = 5;

export class MsgpackReader {
  readonly #bytes: Buffer;
  readonly #unpackr: Unpackr;
  readonly #arrivedBytes: () => number;
  #at = 0;
  #lastAt = 0;

  /** If `data` is still being read, `arrivedBytes` returns how much has arrived; see has(). */
  constructor(data: Uint8Array, unpackr: Unpackr, arrivedBytes = () => data.byteLength) {
    this.#bytes = Buffer.from(data.buffer, data.byteOffset, data.byteLength);
    this.#unpackr = unpackr;
    this.#arrivedBytes = arrivedBytes;
  }

  /** Whether all bytes have arrived. */
  get isWhole(): boolean {
    return this.#arrivedBytes() >= this.#bytes.length;
  }

  /** Whether the next `count` values have arrived or are known to be damaged. A `count` of 0 checks for a map or array header. */
  has(count: number): boolean {
    const arrivedBytes = this.#arrivedBytes();
    if (arrivedBytes >= this.#bytes.length) return true;
    const end = count === 0 ? this.#at + longestHeadBytes : endOf(this.#bytes, this.#at, count, arrivedBytes);
    return end <= arrivedBytes;
  }

  /** Reads the head of a map and returns its number of pairs. Throws when the next value is not a map. */
  mapHead(): number {
    return this.#head(0x80, 0xde);
  }

  /** Reads the head of an array and returns its length. Throws when the next value is not an array. */
  arrayHead(): number {
    return this.#head(0x90, 0xdc);
  }

  value(): unknown {
    return this.values(1)[0];
  }

  /** Reads the next `count` values; `count` must be at least 1. Throws when there are fewer values, or a value is damaged. */
  values(count: number): unknown[] {
    const end = endOf(this.#bytes, this.#at, count, this.#bytes.length);
    if (end > this.#bytes.length) throw new RangeError(`the data ends inside a value at byte ${this.#at}`);
    const values = this.#unpackr.unpackMultiple(this.#bytes.subarray(this.#at, end)) as unknown[];
    this.#lastAt = this.#at;
    this.#at = end;
    return values;
  }

  /** The bytes of the values read by the last call. */
  lastBytes(): Uint8Array {
    return this.#bytes.subarray(this.#lastAt, this.#at);
  }

  /** Throws when bytes are left. */
  requireEnd(): void {
    if (this.#at !== this.#bytes.length) throw new RangeError(`unexpected trailing data at byte ${this.#at}`);
  }

  /**
   * `short` is the type byte of the form that holds a length up to 15 in that byte. `long` is the type byte for a 16-bit length, and `long + 1` for a
   * 32-bit length.
   */
  #head(short: number, long: number): number {
    const type = this.#bytes.readUInt8(this.#at);
    this.#at += 1;
    if ((type & 0xf0) === short) return type & 0x0f;
    if (type !== long && type !== long + 1)
      throw new RangeError(`byte ${this.#at - 1}: unexpected type ${type}`);
    const width = type === long ? 2 : 4;
    const length = this.#bytes.readUIntBE(this.#at, width);
    this.#at += width;
    return length;
  }
}

/**
 * Returns the end of the `count` values that start at `at`. `limit` is the end of the arrived bytes; a result beyond it means
 * that the values are incomplete.
 */
function endOf(bytes: Buffer, at: number, count: number, limit: number): number {
  let left = count;
  let position = at;
  while (left > 0 && position < limit) {
    const type = bytes[position]!;
    position += 1;
    left -= 1;
    if (type < 0x80 || type >= 0xe0) continue;
    if (type < 0x90) left += 2 * (type & 0x0f);
    else if (type < 0xa0) left += type & 0x0f;
    else if (type < 0xc0) position += type & 0x1f;
    else {
      const { width, fixed, times } = shapes[type - 0xc0]!;
      if (position + width > limit) return Number.POSITIVE_INFINITY;
      const length = width === 0 ? 0 : bytes.readUIntBE(position, width);
      position += width + fixed;
      if (times === 0) position += length;
      else left += times * length;
    }
  }
  return left > 0 ? Number.POSITIVE_INFINITY : position;
}

/**
 * The layout after a type byte: a length field of `width` bytes, then `fixed` more bytes, then the content. The content is
 * `length` bytes, or `times` × `length` nested values.
 */
interface Shape {
  readonly width: number;
  readonly fixed: number;
  readonly times: number;
}

const bytesOf = (width: number, fixed = 0): Shape => ({ width, fixed, times: 0 });

/** The layouts for the type bytes 0xc0 (nil) to 0xdf (map with a 32-bit length), in the order of MessagePack's specification. */
const shapes: readonly Shape[] = [
  // The types nil, (never used), false and true.
  ...[bytesOf(0), bytesOf(0), bytesOf(0), bytesOf(0)],
  // binary data; then extensions, which have an extra type byte
  ...[bytesOf(1), bytesOf(2), bytesOf(4)],
  ...[bytesOf(1, 1), bytesOf(2, 1), bytesOf(4, 1)],
  // numbers: floats, unsigned, signed
  ...[bytesOf(0, 4), bytesOf(0, 8)],
  ...[bytesOf(0, 1), bytesOf(0, 2), bytesOf(0, 4), bytesOf(0, 8)],
  ...[bytesOf(0, 1), bytesOf(0, 2), bytesOf(0, 4), bytesOf(0, 8)],
  // extensions of 1, 2, 4, 8 and 16 bytes
  ...[bytesOf(0, 2), bytesOf(0, 3), bytesOf(0, 5), bytesOf(0, 9), bytesOf(0, 17)],
  // strings
  ...[bytesOf(1), bytesOf(2), bytesOf(4)],
  // arrays, maps
  ...[2, 4].map((width) => ({ width, fixed: 0, times: 1 })),
  ...[2, 4].map((width) => ({ width, fixed: 0, times: 2 })),
];
