/**
 * The backup file: the whole cluster in one encrypted file, including the CA's key and secrets.
 *
 * In: the store's snapshot, and a key. Out: the file, in pieces; or the content of a file, or an error that explains why it can't
 * be opened. Only the head, with the cluster's id, the time and similar data, is in plain text.
 *
 * The file consists of a magic number, the head's length and JSON, the content, and the authentication tag, which also covers the
 * head. The content is compressed with gzip and encrypted with AES-256-GCM, under a key that scrypt derives from the user's key.
 * It consists of the length and JSON of the facts, followed by the store's snapshot.
 */
import { createCipheriv, createDecipheriv, createHmac, scrypt, timingSafeEqual } from 'node:crypto';
import { PassThrough } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { promisify } from 'node:util';
import { createGzip, gunzip } from 'node:zlib';
import { isShoalError, messageOf, ShoalError } from '../runtime/errors.ts';
import type { Random } from '../runtime/runtime.ts';
import { shoal } from '../syntax/recommended-commands.ts';

const magic = Buffer.from('SHOALBK1', 'latin1');
const saltBytes = 16;
const nonceBytes = 12;
const tagBytes = 16;
const keyBytes = 32;
const lengthBytes = 4;
const newKeyBytes = 32;
const backupKeyPrefix = 'SHOALBACKUP-1-';
/** The parameters of scrypt for each format. Format 1 needs 32 MiB and about a tenth of a second. Format 2 needs four times as much, as OWASP advises. */
const costs = { 1: { N: 2 ** 15, r: 8, p: 1 }, 2: { N: 2 ** 17, r: 8, p: 1 } } as const;
const costMemoryBytes = 256 * 1024 * 1024;
/** A shorter key is probably a word that can be guessed. */
export const leastKeyLength = 16;

export type BackupFormat = keyof typeof costs;
export const latestBackupFormat = 2;

/** The kind of key that opens a backup: the cluster's unlock key when the backup was made, or a separate key that was given or generated. */
export type SealedUnder = 'unlock-key' | 'backup-key';

/** The head of the file, which is readable without a key. */
export interface BackupHead {
  readonly format: BackupFormat;
  readonly clusterId: string;
  /** When the backup was created, in RFC 3339. */
  readonly createdAt: string;
  /** The version of the program that wrote the backup. */
  readonly version: string;
  readonly sealedUnder: SealedUnder;
}

/** The Raft state from which a restored cluster continues. */
export interface BackupFacts {
  /** The index of the last entry in the backup. */
  readonly index: number;
  readonly term: number;
  /** The manager that created the backup. */
  readonly nodeId: string;
  readonly members: readonly { readonly raftId: number; readonly nodeId: string; readonly address: string }[];
}

export interface Backup {
  readonly head: BackupHead;
  readonly facts: BackupFacts;
  /** The serialized store; see Store.snapshot. */
  readonly state: Uint8Array;
}

/** The content of a new backup. The state is a lazy sequence of pieces; see Store.snapshotPieces. */
export type BackupToSeal = Omit<Backup, 'state'> & { readonly state: Iterable<Uint8Array> };

/** The head as written, with the parameters for deriving the key. */
interface WrittenHead extends BackupHead {
  readonly salt: string;
  readonly nonce: string;
  /** A check value that distinguishes a wrong key from a damaged file. */
  readonly keyCheck: string;
}

/** Generates a key for one backup, in the text form that users keep. */
export function newBackupKey(random: Random): string {
  return `${backupKeyPrefix}${Buffer.from(random.bytes(newKeyBytes)).toString('base64url')}`;
}

/** Writes `backup` as a file, piece by piece. */
export async function* sealBackup(
  backup: BackupToSeal,
  key: string,
  random: Random,
): AsyncGenerator<Uint8Array> {
  const salt = Buffer.from(random.bytes(saltBytes));
  const nonce = Buffer.from(random.bytes(nonceBytes));
  const sealKey = await derive(key, salt, backup.head.format);
  const written: WrittenHead = {
    ...backup.head,
    salt: salt.toString('base64'),
    nonce: nonce.toString('base64'),
    keyCheck: checkOf(sealKey).toString('base64'),
  };
  const head = Buffer.concat([magic, withLength(Buffer.from(JSON.stringify(written)))]);
  yield head;
  const cipher = createCipheriv('aes-256-gcm', sealKey, nonce);
  cipher.setAAD(head);
  const sealed = new PassThrough();
  const done = pipeline(contentOf(backup), createGzip(), cipher, sealed);
  done.catch(() => undefined); // `sealed` throws it as well
  for await (const piece of sealed) yield piece as Uint8Array;
  await done;
  yield cipher.getAuthTag();
}

function* contentOf({ facts, state }: BackupToSeal): Generator<Uint8Array> {
  yield withLength(Buffer.from(JSON.stringify(facts)));
  yield* state;
}

/**
 * Reads the head of a backup, without a key. Throws 'invalid-argument' when the file is no backup, 'not-supported'
 * for a newer format.
 */
export function readBackupHead(file: Uint8Array): BackupHead {
  const { written } = parseFile(file);
  const { format, clusterId, createdAt, version, sealedUnder } = written;
  return { format, clusterId, createdAt, version, sealedUnder };
}

/**
 * Opens a backup. Throws 'permission-denied' for a wrong key, 'corrupted' when the file is damaged, and the errors
 * of readBackupHead.
 */
export async function openBackup(file: Uint8Array, key: string): Promise<Backup> {
  const { bytes, written, headEnd } = parseFile(file);
  const sealKey = await derive(key, Buffer.from(written.salt, 'base64'), written.format);
  const expected = Buffer.from(written.keyCheck, 'base64');
  const check = checkOf(sealKey);
  if (expected.length !== check.length || !timingSafeEqual(expected, check)) {
    throw new ShoalError(
      'permission-denied',
      `this key does not open the backup: ${whichKey(written)}. If you used that key, the file's header is damaged`,
    );
  }
  try {
    const decipher = createDecipheriv('aes-256-gcm', sealKey, Buffer.from(written.nonce, 'base64'));
    decipher.setAAD(bytes.subarray(0, headEnd));
    decipher.setAuthTag(bytes.subarray(bytes.length - tagBytes));
    const packed = decipher.update(bytes.subarray(headEnd, bytes.length - tagBytes));
    decipher.final();
    const content = await promisify<Buffer, Buffer>(gunzip)(packed);
    const factsEnd = lengthBytes + content.readUInt32BE(0);
    const facts = JSON.parse(content.toString('utf8', lengthBytes, factsEnd)) as BackupFacts;
    return { head: readBackupHead(file), facts, state: content.subarray(factsEnd) };
  } catch (cause) {
    throw new ShoalError(
      'corrupted',
      `the backup is damaged (${bytes.length} bytes, ${messageOf(cause)}): it was modified or truncated after it was written; use another backup`,
      { cause },
    );
  }
}

/** Describes the key that opens a backup, for users who have to enter it. */
export function whichKey({ sealedUnder, createdAt }: BackupHead): string {
  return sealedUnder === 'unlock-key'
    ? `it is encrypted with the unlock key that the cluster had on ${createdAt} (SWMKEY-1-…)`
    : `it is encrypted with the key that was given or printed when the backup was created on ${createdAt}, or with the SHOAL_BACKUP_KEY of that time`;
}

function parseFile(file: Uint8Array): { bytes: Buffer; written: WrittenHead; headEnd: number } {
  const bytes = Buffer.from(file.buffer, file.byteOffset, file.length);
  if (!bytes.subarray(0, magic.length).equals(magic)) {
    throw new ShoalError(
      'invalid-argument',
      `this is not a backup of a Shoal cluster (${shoal} backup create)`,
    );
  }
  const start = magic.length + lengthBytes;
  const headEnd = bytes.length < start ? start : start + bytes.readUInt32BE(magic.length);
  try {
    if (bytes.length < headEnd + tagBytes) throw new Error('its end is missing');
    return { bytes, written: readHead(bytes.toString('utf8', start, headEnd)), headEnd };
  } catch (cause) {
    if (isShoalError(cause)) throw cause;
    throw new ShoalError(
      'corrupted',
      `the backup's header is damaged: ${messageOf(cause)}; use another backup`,
      { cause },
    );
  }
}

/** The file's head can't be authenticated before the key is known, so it is treated as untrusted input here. */
function readHead(text: string): WrittenHead {
  const read: unknown = JSON.parse(text);
  if (typeof read !== 'object' || read === null) throw new Error('it is not a JSON object');
  const head = read as Readonly<Record<string, unknown>>;
  const textOf = (name: keyof WrittenHead): string => {
    const value = head[name];
    if (typeof value === 'string') return value;
    throw new Error(`"${name}" is missing`);
  };
  const version = textOf('version');
  const { format } = head;
  if (typeof format !== 'number') throw new Error('"format" is missing');
  if (format !== 1 && format !== 2) {
    throw new ShoalError(
      'not-supported',
      `the backup has format ${format}, but this version reads only formats 1 and 2: use the version that wrote it (${version})`,
    );
  }
  const sealedUnder = textOf('sealedUnder');
  if (sealedUnder !== 'unlock-key' && sealedUnder !== 'backup-key') {
    throw new Error('"sealedUnder" names no key');
  }
  return {
    format,
    clusterId: textOf('clusterId'),
    createdAt: textOf('createdAt'),
    version,
    sealedUnder,
    salt: textOf('salt'),
    nonce: textOf('nonce'),
    keyCheck: textOf('keyCheck'),
  };
}

function derive(key: string, salt: Buffer, format: BackupFormat): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    scrypt(key.trim(), salt, keyBytes, { ...costs[format], maxmem: costMemoryBytes }, (error, derived) => {
      if (error) reject(error);
      else resolve(derived);
    });
  });
}

function checkOf(sealKey: Buffer): Buffer {
  return createHmac('sha256', sealKey).update('shoal backup key').digest().subarray(0, 8);
}

function withLength(data: Buffer): Buffer {
  const length = Buffer.allocUnsafe(lengthBytes);
  length.writeUInt32BE(data.length, 0);
  return Buffer.concat([length, data]);
}
