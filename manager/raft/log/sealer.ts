/**
 * Seals (encrypts and authenticates) the log's data with AES-256-GCM under a data key.
 *
 * Sealed bytes can be decrypted only at the place (file and offset) that they were sealed for. Keys never appear in errors or log
 * lines.
 */
import { createCipheriv, createDecipheriv, createSecretKey, type KeyObject } from 'node:crypto';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Random } from '../../../proto/runtime/runtime.ts';

export const keyBytes = 32;
const prefixBytes = 8;
export const nonceBytes = 12;
/** The length of the authentication tag at the end of a sealed text. */
export const sealTagBytes = 16;
const counterLimit = 2 ** 32;
/** The key number of the unlock key. There is only one unlock key at a time. */
export const unlockKeyNumber = 0;

/** The name of the key file in the log's directory. */
export const keyFileName = 'data-keys';

/** The bytes that sealing adds to a plaintext: key number, nonce and tag. */
export const sealOverheadBytes = 1 + nonceBytes + sealTagBytes;

/**
 * This manager's data keys, by number (0..255). New records are encrypted with `current`. switchDataKey changes this object in
 * place, so a running sealer picks up the new key.
 */
export interface DataKeys {
  /**
   * The key file's format number; 1 when absent. It follows the cluster's feature version, so that an older release refuses the
   * directory instead of skipping entries that it doesn't know.
   */
  readonly format?: number;
  readonly current: number;
  readonly keys: ReadonlyMap<number, Uint8Array>;
}

/** Incremental encryption of a long text. */
export interface Sealing {
  readonly head: Uint8Array;
  update(plaintext: Uint8Array): Uint8Array;
  final(): Uint8Array;
}

/** The key and single-use nonce with which another thread encrypts one text. They are never written to disk. */
export interface SealingParameters {
  readonly keyNumber: number;
  readonly key: Uint8Array;
  readonly nonce: Uint8Array;
  readonly place: string;
}

/** The keys with which another thread decrypts the text that was sealed for `place`. They are never written to disk. */
export interface OpeningParameters {
  readonly keys: ReadonlyMap<number, Uint8Array>;
  readonly place: string;
}

/** Incremental decryption of a long text. No byte may be trusted until final() has returned. */
export interface Opening {
  update(sealed: Uint8Array): Uint8Array;
  /** Throws an Error when the bytes were changed or sealed for another place. */
  final(): void;
}

/** Encrypts and decrypts records. Use a single sealer for each log in a process, so that nonces never repeat under one key. */
export interface Sealer {
  /**
   * Seals `plaintext` for `place` (file and offset), which is authenticated: a record moved elsewhere can't be
   * opened.
   */
  seal(plaintext: Uint8Array, place: string): Uint8Array;
  /** Seals a long text piece by piece. Concatenating `head` and the results of update() and final() gives the result of seal(). */
  begin(place: string): Sealing;
  /** Returns single-use parameters for calling beginSealing() in another thread. */
  sealingParameters(place: string): SealingParameters;
  /** Parameters for beginOpening() in another thread. */
  openingParameters(place: string): OpeningParameters;
  /** Throws an Error when the key is unknown, or the bytes were changed or sealed for another place. */
  open(sealed: Uint8Array, place: string): Uint8Array;
  /** Works like open(), but yields pieces of at most `pieceBytes`. No piece may be trusted until the last piece is returned. */
  openInPieces(sealed: Uint8Array, place: string, pieceBytes: number): Iterable<Uint8Array>;
}

/**
 * Creates a sealer for `dataKeys`. Each record stores its nonce, which is 8 random bytes and a counter. The nonce therefore
 * doesn't repeat when a record is truncated and written again.
 */
export function createSealer(dataKeys: DataKeys, random: Random): Sealer {
  const nonce = Buffer.alloc(nonceBytes);
  let counter = counterLimit;
  let { current } = dataKeys;
  let key = keyOf(dataKeys, current);
  /** The key object is cached, because creating it costs as much as sealing a small record. */
  let secret = createSecretKey(key);
  const nextNonce = (): Uint8Array => {
    if (dataKeys.current !== current) {
      current = dataKeys.current;
      key = keyOf(dataKeys, current);
      secret = createSecretKey(key);
      counter = counterLimit;
    }
    if (counter >= counterLimit) {
      nonce.set(random.bytes(prefixBytes), 0);
      counter = 0;
    }
    nonce.writeUInt32BE(counter, prefixBytes);
    counter += 1;
    return nonce;
  };
  const parameters = (place: string): SealingParameters => {
    const used = Uint8Array.from(nextNonce());
    return { keyNumber: current, key: Uint8Array.from(key), nonce: used, place };
  };
  return {
    seal(plaintext, place) {
      const used = nextNonce();
      return sealWith(secret, current, used, plaintext, place);
    },
    begin: (place) => beginSealing(parameters(place)),
    sealingParameters: parameters,
    openingParameters: (place) => ({ keys: new Map(dataKeys.keys), place }),
    open: (sealed, place) => openWith({ keys: dataKeys.keys, place }, sealed),
    openInPieces: (sealed, place, pieceBytes) =>
      openPieces({ keys: dataKeys.keys, place }, sealed, pieceBytes),
  };
}

/** Begins to seal the text for which `parameters` were created. */
export function beginSealing({ keyNumber, key, nonce, place }: SealingParameters): Sealing {
  const cipher = createCipheriv('aes-256-gcm', key, nonce);
  cipher.setAAD(Buffer.from(place, 'utf8'));
  return {
    head: Buffer.from([keyNumber, ...nonce]),
    update: (plaintext) => cipher.update(plaintext),
    final() {
      cipher.final();
      return cipher.getAuthTag();
    },
  };
}

/**
 * Begins to open a sealed text that starts with `head` (of the same length as Sealing.head) and ends with `tag`. Throws an Error
 * when its key is unknown.
 */
export function beginOpening({ keys, place }: OpeningParameters, head: Uint8Array, tag: Uint8Array): Opening {
  const number = head[0] ?? 0;
  const key = keys.get(number);
  if (key === undefined) throw new Error(`data key ${number} is not in ${keyFileName}`);
  const decipher = createDecipheriv('aes-256-gcm', key, head.subarray(1, 1 + nonceBytes));
  decipher.setAAD(Buffer.from(place, 'utf8'));
  decipher.setAuthTag(tag);
  return {
    update: (sealed) => decipher.update(sealed),
    final() {
      decipher.final();
    },
  };
}

function keyOf(dataKeys: DataKeys, number: number): Uint8Array {
  const key = dataKeys.keys.get(number);
  if (key === undefined)
    throw new ShoalError('internal', 'the current data key is missing from the key ring');
  return key;
}

export function sealWith(
  key: KeyObject | Uint8Array,
  keyNumber: number,
  nonce: Uint8Array,
  plaintext: Uint8Array,
  place: string,
): Uint8Array {
  const cipher = createCipheriv('aes-256-gcm', key, nonce);
  cipher.setAAD(Buffer.from(place, 'utf8'));
  const sealed = Buffer.allocUnsafe(sealOverheadBytes + plaintext.length);
  sealed[0] = keyNumber;
  sealed.set(nonce, 1);
  sealed.set(cipher.update(plaintext), 1 + nonceBytes);
  cipher.final();
  sealed.set(cipher.getAuthTag(), 1 + nonceBytes + plaintext.length);
  return sealed;
}

export function openWith(parameters: OpeningParameters, sealed: Uint8Array): Uint8Array {
  const [plaintext = new Uint8Array(0)] = [...openPieces(parameters, sealed, Number.POSITIVE_INFINITY)];
  return plaintext;
}

function* openPieces(
  parameters: OpeningParameters,
  sealed: Uint8Array,
  pieceBytes: number,
): Generator<Uint8Array, void> {
  if (sealed.length < sealOverheadBytes) throw new Error('the encrypted data is too short');
  const end = sealed.length - sealTagBytes;
  const opening = beginOpening(parameters, sealed, sealed.subarray(end));
  for (let at = 1 + nonceBytes; at < end; at += pieceBytes) {
    yield opening.update(sealed.subarray(at, Math.min(end, at + pieceBytes)));
  }
  opening.final();
}
