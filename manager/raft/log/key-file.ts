/**
 * Reads and writes the file with the log's data keys. The keys are in plain text or, with autolock, sealed under an unlock key
 * that is not stored on any of the cluster's disks.
 */
import { pack, unpack } from 'msgpackr';
import { lockedMessage, parseUnlockKey } from '../../../proto/pki/credentials.ts';
import { linkVersions } from '../../../proto/rpc/link-version.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Random } from '../../../proto/runtime/runtime.ts';
import { refuseNewerFormat } from '../../../proto/runtime/stored-format.ts';
import type { Disk } from './disk.ts';
import {
  type DataKeys,
  keyBytes,
  keyFileName,
  nonceBytes,
  openWith,
  sealWith,
  unlockKeyNumber,
} from './sealer.ts';
import { damageRecoverySteps } from './segment.ts';

/** The file's content: the key ring, or the key ring sealed under the unlock key. */
interface KeyFile {
  readonly format: number;
  readonly plain?: KeyRing;
  readonly sealed?: Uint8Array;
}

interface KeyRing {
  readonly current: number;
  readonly keys: readonly { readonly number: number; readonly key: Uint8Array }[];
}

/** Creates the first data key and its file. With `unlockKey` autolock is on from the start. */
export async function createKeyFile(disk: Disk, random: Random, unlockKey?: string): Promise<DataKeys> {
  const dataKeys: DataKeys = { current: 0, keys: new Map([[0, random.bytes(keyBytes)]]) };
  await sealKeyFile(disk, random, dataKeys, unlockKey);
  return dataKeys;
}

/**
 * Turns autolock on, turns it off (no `unlockKey`), or changes the unlock key. Only the key file is written, atomically. Throws
 * 'invalid-argument' when `unlockKey` is malformed.
 */
export async function sealKeyFile(
  disk: Disk,
  random: Random,
  dataKeys: DataKeys,
  unlockKey?: string,
): Promise<void> {
  const ring: KeyRing = {
    current: dataKeys.current,
    keys: [...dataKeys.keys].map(([number, key]) => ({ number, key: Buffer.from(key) })),
  };
  const { format = 1 } = dataKeys;
  let file: KeyFile = { format, plain: ring };
  if (unlockKey !== undefined) {
    const key = parseUnlockKey(unlockKey);
    file = {
      format,
      sealed: sealWith(key, unlockKeyNumber, random.bytes(nonceBytes), pack(ring), keyFileName),
    };
  }
  await disk.replace(keyFileName, pack(file));
}

/**
 * Returns a key ring with a new current key; records sealed under the old keys stay readable until compaction.ts has replaced their
 * files. Write the ring with sealKeyFile before use.
 */
export function withNewDataKey(dataKeys: DataKeys, random: Random): DataKeys {
  let number = (dataKeys.current + 1) % 256;
  while (dataKeys.keys.has(number) && number !== dataKeys.current) number = (number + 1) % 256;
  if (number === dataKeys.current)
    throw new ShoalError('failed-precondition', 'all 256 data keys are in use');
  return {
    ...dataKeys,
    current: number,
    keys: new Map([...dataKeys.keys, [number, random.bytes(keyBytes)]]),
  };
}

export function withoutDataKeys(dataKeys: DataKeys, numbers: readonly number[]): DataKeys {
  return { ...dataKeys, keys: new Map([...dataKeys.keys].filter(([number]) => !numbers.includes(number))) };
}

/** Changes `dataKeys` in place, so that every sealer that shares it encrypts with `next`. `next` must already be on the disk. */
export function switchDataKey(dataKeys: DataKeys, next: DataKeys): void {
  Object.assign(dataKeys, next);
}

/** Whether this manager has a key file, and whether an unlock key is needed to open it. */
export async function keyFileState(disk: Disk): Promise<'absent' | 'open' | 'locked'> {
  if (!(await disk.list()).includes(keyFileName)) return 'absent';
  return (await readKeyFile(disk)).plain === undefined ? 'locked' : 'open';
}

/**
 * Reads the data keys. Throws 'locked' with Docker's message when they are sealed and `unlockKey` is missing or
 * wrong (details.reason 'wrong-key'); 'corrupted' when the file is missing or damaged (keyFileState tells whether
 * there is one); 'not-supported' when a newer version wrote it.
 */
export async function openKeyFile(disk: Disk, unlockKey?: string): Promise<DataKeys> {
  const file = await readKeyFile(disk);
  let ring = file.plain;
  if (ring === undefined) {
    if (unlockKey === undefined || file.sealed === undefined) throw new ShoalError('locked', lockedMessage);
    try {
      const keys = new Map([[unlockKeyNumber, parseUnlockKey(unlockKey)]]);
      ring = unpack(openWith({ keys, place: keyFileName }, file.sealed)) as KeyRing;
    } catch (error) {
      throw new ShoalError('locked', lockedMessage, { cause: error, details: { reason: 'wrong-key' } });
    }
  }
  const keys = new Map(ring.keys.map(({ number, key }) => [number, key]));
  return { current: ring.current, keys, ...(file.format > 1 && { format: file.format }) };
}

async function readKeyFile(disk: Disk): Promise<KeyFile> {
  try {
    const file = unpack(await disk.read(keyFileName)) as KeyFile;
    refuseNewerFormat(keyFileName, file.format, Math.max(...linkVersions));
    if (file.format >= 1 && (file.plain !== undefined || file.sealed !== undefined)) return file;
  } catch (error) {
    throw isShoalError(error) ? error : damagedKeyFile(error);
  }
  throw damagedKeyFile(undefined);
}

function damagedKeyFile(cause: unknown): ShoalError {
  return new ShoalError(
    'corrupted',
    `raft/${keyFileName} in the data directory is missing or damaged, and without it this manager's log cannot be read. ${damageRecoverySteps}`,
    { cause },
  );
}
