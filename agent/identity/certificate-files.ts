/**
 * Stores a node's certificate, key and trusted roots on disk, under SwarmKit's file names. Each file is replaced atomically. If power fails between two
 * replacements, the files either still match or are repaired by the next read.
 *
 * A new key is first written to a second file, which is renamed once the new certificate is in place. If a read finds that the certificate matches only
 * the new key, it completes the rename. With autolock, the key is encrypted with the unlock key (as PKCS#8, which `openssl pkey` can read). Otherwise it
 * is not encrypted.
 */
import { createPrivateKey } from 'node:crypto';
import { mkdir, readFile, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { fitsKey, type IdentityPem, readNodeCertificate } from '../../proto/pki/certificate.ts';
import { formatUnlockKey, lockedMessage, parseUnlockKey } from '../../proto/pki/credentials.ts';
import { flushDirectory, replaceFile } from '../../proto/runtime/durable-file.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';

const publicMode = 0o644;
const directoryMode = 0o700;

const names = {
  certificate: 'swarm-node.crt',
  key: 'swarm-node.key',
  nextKey: 'swarm-node.key.next',
  roots: 'swarm-root-ca.crt',
} as const;

/** An identity as stored on disk. */
export interface StoredIdentity {
  readonly identity: IdentityPem;
  /** The unlock key with which the node's key is encrypted. Undefined when the node's key is not encrypted. */
  readonly sealedUnder: string | undefined;
}

interface StoredKey {
  readonly keyPem: string;
  readonly sealedUnder: string | undefined;
}

export class CertificateFiles {
  readonly #directory: string;

  constructor(directory: string) {
    this.#directory = directory;
  }

  /**
   * Returns the stored identity, or undefined when the node has no certificate yet. Throws `corrupted` when a file is damaged or
   * missing. Throws 'locked' (with details.nodeId) when `unlockKey` can't decrypt the key; details.reason is 'wrong-key' if an
   * unlock key was given.
   */
  async read(unlockKey?: string): Promise<StoredIdentity | undefined> {
    const certificatePem = await this.#certificates(names.certificate);
    if (certificatePem === undefined) return undefined;
    const rootsPem = await this.#certificates(names.roots);
    const key = await this.#matchingKey(certificatePem, unlockKey);
    if (rootsPem === undefined || key === undefined) {
      const missing = rootsPem === undefined ? names.roots : `${names.key} that matches ${names.certificate}`;
      throw damaged(`${this.#directory} contains the certificate of a node but no ${missing}`);
    }
    return { identity: { certificatePem, keyPem: key.keyPem, rootsPem }, sealedUnder: key.sealedUnder };
  }

  /** Replaces all files. The key file is readable only by its owner, and is encrypted with `unlockKey` if one is given. */
  async write(identity: IdentityPem, unlockKey?: string): Promise<void> {
    await mkdir(this.#directory, { recursive: true, mode: directoryMode });
    await this.writeNextKey(identity.keyPem, unlockKey);
    await this.writeRoots(identity.rootsPem);
    await replaceFile(this.#path(names.certificate), identity.certificatePem, { mode: publicMode });
    await this.finishKey();
  }

  /** Replaces only the trusted roots. */
  async writeRoots(rootsPem: string): Promise<void> {
    await replaceFile(this.#path(names.roots), rootsPem, { mode: publicMode });
  }

  /** Removes all files. The certificate is removed first, because the other files are ignored without it. */
  async clear(): Promise<void> {
    for (const name of [names.certificate, names.nextKey, names.key, names.roots]) {
      await rm(this.#path(name), { force: true });
    }
  }

  /**
   * Writes the current key to a second file, encrypted with `unlockKey` if it is given. Both files exist until `finishKey` is
   * called, and `read` uses whichever file its unlock key opens.
   */
  async writeNextKey(keyPem: string, unlockKey?: string): Promise<void> {
    const text = unlockKey === undefined ? keyPem : sealed(keyPem, unlockKey);
    await replaceFile(this.#path(names.nextKey), text);
  }

  async #matchingKey(certificatePem: string, unlockKey: string | undefined): Promise<StoredKey | undefined> {
    let isLocked = false;
    for (const name of [names.key, names.nextKey]) {
      const text = await this.#text(name);
      // A truncated key file must not be mistaken for a wrong unlock key.
      if (text === undefined || !isComplete(text)) continue;
      const keyPem = isSealed(text) ? opened(text, unlockKey) : text;
      if (keyPem === undefined) isLocked = true;
      if (keyPem === undefined || !fitsKey(certificatePem, keyPem)) continue;
      if (name === names.nextKey) await this.finishKey();
      return { keyPem, sealedUnder: isSealed(text) ? unlockKey : undefined };
    }
    if (!isLocked) return undefined;
    const { nodeId } = readNodeCertificate(certificatePem);
    const reason = unlockKey === undefined ? {} : { reason: 'wrong-key' };
    throw new ShoalError('locked', lockedMessage, { details: { nodeId, ...reason } });
  }

  /** Renames the key that was written last to its final name. */
  async finishKey(): Promise<void> {
    await rename(this.#path(names.nextKey), this.#path(names.key));
    await flushDirectory(this.#directory);
  }

  async #text(name: string): Promise<string | undefined> {
    try {
      return await readFile(this.#path(name), 'utf8');
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
      throw error;
    }
  }

  async #certificates(name: string): Promise<string | undefined> {
    const text = await this.#text(name);
    if (text === undefined || isComplete(text)) return text;
    throw damaged(`${this.#path(name)} is incomplete`);
  }

  #path(name: string): string {
    return join(this.#directory, name);
  }
}

function damaged(problem: string): ShoalError {
  const message = `${problem}: restore the file from a copy and restart shoald, or run \`shoal swarm leave --force\` and join again (on the only manager: \`shoal backup restore\`)`;
  return new ShoalError('corrupted', message, { details: { reason: 'certificates' } });
}

function isComplete(pem: string): boolean {
  return pem.lastIndexOf('-----END ') > pem.lastIndexOf('-----BEGIN ');
}

function isSealed(keyPem: string): boolean {
  return keyPem.includes('-----BEGIN ENCRYPTED PRIVATE KEY-----');
}

/** Encrypts the key with the unlock key. The unlock key has 256 random bits, so it needs no key stretching. */
function sealed(keyPem: string, unlockKey: string): string {
  return createPrivateKey(keyPem)
    .export({ type: 'pkcs8', format: 'pem', cipher: 'aes-256-cbc', passphrase: passphraseOf(unlockKey) })
    .toString();
}

/** Returns the decrypted key, or undefined when `unlockKey` can't decrypt it. */
function opened(sealedPem: string, unlockKey: string | undefined): string | undefined {
  if (unlockKey === undefined) return undefined;
  try {
    const key = createPrivateKey({ key: sealedPem, passphrase: passphraseOf(unlockKey) });
    return key.export({ type: 'pkcs8', format: 'pem' }).toString();
  } catch {
    return undefined;
  }
}

/** Returns the unlock key in the form that `swarm unlock-key` prints. Throws 'invalid-argument' when the key is invalid. */
function passphraseOf(unlockKey: string): string {
  return formatUnlockKey(parseUnlockKey(unlockKey));
}
