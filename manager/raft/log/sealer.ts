/**
 * Seals what the log writes (AES-256-GCM under a data key).
 *
 * Sealed bytes can only be opened for the place (file and offset) that they were sealed for. Keys never appear in
 * errors or log lines.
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
/** The key number of the unlock key; there is only one. */
export const unlockKeyNumber = 0;

/** The name of the key file in the log's directory. */
export const keyFileName = 'data-keys';

/** How much longer a sealed text is than the plain one: key number, nonce and tag. */
export const sealOverheadBytes = 1 + nonceBytes + sealTagBytes;

/**
 * The data keys of this manager, by number (0..255). New records are sealed under `current`. switchDataKey changes
 * the object in place, and a running sealer follows.
 */
export interface DataKeys {
  /**
   * The format number of their file; absent: 1. It follows the cluster's feature version, so that an older release
   * refuses the directory instead of skipping the entries that it doesn't know.
   */
  readonly format?: number;
  readonly current: number;
  readonly keys: ReadonlyMap<number, Uint8Array>;
}

/** A long text being sealed. */
export interface Sealing {
  readonly head: Uint8Array;
  update(plaintext: Uint8Array): Uint8Array;
  final(): Uint8Array;
}

/**
 * What another thread of this process needs to seal one text: the key, and a nonce that is used only there. Never
 * written to disk.
 */
export interface SealingParameters {
  readonly keyNumber: number;
  readonly key: Uint8Array;
  readonly nonce: Uint8Array;
  readonly place: string;
}

/**
 * What another thread of this process needs to open the text that was sealed for `place`. Never written to disk.
 */
export interface OpeningParameters {
  readonly keys: ReadonlyMap<number, Uint8Array>;
  readonly place: string;
}

/** A long text being opened: no byte may be trusted before final() has returned. */
export interface Opening {
  update(sealed: Uint8Array): Uint8Array;
  /** Throws an Error when the bytes were changed or sealed for another place. */
  final(): void;
}

/** Seals and opens records. One per process and log: its nonces never repeat under one key. */
export interface Sealer {
  /**
   * Seals `plaintext` for `place` (file and offset), which is authenticated: a record moved elsewhere can't be
   * opened.
   */
  seal(plaintext: Uint8Array, place: string): Uint8Array;
  /**
   * Seals a long text piece by piece: `head`, the results of update() and final() together are what seal() would
   * return.
   */
  begin(place: string): Sealing;
  /** Parameters for beginSealing() in another thread. To be used once. */
  sealingParameters(place: string): SealingParameters;
  /** Parameters for beginOpening() in another thread. */
  openingParameters(place: string): OpeningParameters;
  /** Throws an Error when the key is unknown, or the bytes were changed or sealed for another place. */
  open(sealed: Uint8Array, place: string): Uint8Array;
  /** The same in pieces of at most `pieceBytes`: none may be trusted before the last one is returned. */
  openInPieces(sealed: Uint8Array, place: string, pieceBytes: number): Iterable<Uint8Array>;
}

/**
 * A sealer under `dataKeys`. A nonce is 8 random bytes and a counter, written with each record: when a record is
 * cut off and written again, the nonce must not repeat.
 */
export function createSealer(dataKeys: DataKeys, random: Random): Sealer {
  const nonce = Buffer.alloc(nonceBytes);
  let counter = counterLimit;
  let { current } = dataKeys;
  let key = keyOf(dataKeys, current);
  /** Kept, as creating a key object costs as much as sealing a small record. */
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
 * Begins to open a sealed text that starts with `head` (as long as a Sealing's) and ends with `tag`. Throws an
 * Error when its key is unknown.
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
  if (key === undefined) throw new ShoalError('internal', 'the current data key is missing from its ring');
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
  if (sealed.length < sealOverheadBytes) throw new Error('too short to be sealed');
  const end = sealed.length - sealTagBytes;
  const opening = beginOpening(parameters, sealed, sealed.subarray(end));
  for (let at = 1 + nonceBytes; at < end; at += pieceBytes) {
    yield opening.update(sealed.subarray(at, Math.min(end, at + pieceBytes)));
  }
  opening.final();
}
