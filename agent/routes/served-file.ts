/**
 * Keeps the certificates on disk, so that routes are served after a reboot without managers. They are encrypted under
 * the node's private key, which autolock protects in turn.
 */
import { createCipheriv, createDecipheriv, createPrivateKey, hkdfSync } from 'node:crypto';
import { rm } from 'node:fs/promises';
import { readRebuildableJsonFile, writeJsonFile } from '../../proto/runtime/json-file.ts';
import type { Log, Random } from '../../proto/runtime/runtime.ts';
import type { ServedState } from './served-state.ts';

const cipherName = 'aes-256-gcm';

/** The private number is the same however the key's PEM text is encoded. */
function keyOf(nodeKeyPem: string): Buffer {
  const secret = createPrivateKey(nodeKeyPem).export({ format: 'jwk' }).d!;
  return Buffer.from(hkdfSync('sha256', secret, '', 'shoal routes', 32));
}

export async function writeServedFile(
  path: string,
  state: ServedState,
  nodeKeyPem: string,
  random: Random,
): Promise<void> {
  const nonce = Buffer.from(random.bytes(12));
  const cipher = createCipheriv(cipherName, keyOf(nodeKeyPem), nonce);
  const data = Buffer.concat([cipher.update(JSON.stringify(state)), cipher.final()]);
  await writeJsonFile(
    path,
    [nonce, cipher.getAuthTag(), data].map((part) => part.toString('base64')),
  );
}

/** Undefined when there is no file or it can't be decrypted, which is logged. */
export function readServedFile(path: string, nodeKeyPem: string, log: Log): Promise<ServedState | undefined> {
  return readRebuildableJsonFile(path, log, 'routes are served when a manager answers', (text) => {
    const [nonce, tag, data] = (JSON.parse(text) as string[]).map((part) => Buffer.from(part, 'base64'));
    const decipher = createDecipheriv(cipherName, keyOf(nodeKeyPem), nonce!).setAuthTag(tag!);
    return JSON.parse(Buffer.concat([decipher.update(data!), decipher.final()]).toString());
  });
}

export function removeServedFile(path: string): Promise<void> {
  return rm(path, { force: true });
}
