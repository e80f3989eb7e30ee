/**
 * Keeps the routes' certificates on disk, so that routes work after a reboot even if no manager is reachable. The certificates are encrypted with the
 * node's private key, which autolock protects in turn.
 */
import { createCipheriv, createDecipheriv, createPrivateKey, hkdfSync } from 'node:crypto';
import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { messageOf } from '../../proto/runtime/errors.ts';
import { readRebuildableJsonFile, writeJsonFile } from '../../proto/runtime/json-file.ts';
import type { Log, Random } from '../../proto/runtime/runtime.ts';
import { migrateServedState } from '../migrations/saved-states.ts';
import type { RouteProblem } from './route-table.ts';
import type { ServedState } from './served-state.ts';

const cipherName = 'aes-256-gcm';

/** The key is derived from the private scalar, because the scalar does not depend on the PEM encoding. */
function keyOf(nodeKeyPem: string): Buffer {
  const secret = createPrivateKey(nodeKeyPem).export({ format: 'jwk' }).d!;
  return Buffer.from(hkdfSync('sha256', secret, '', 'shoal routes', 32));
}

export interface ServedFileOptions {
  readonly dataDir: string;
  /** The node's private key (PEM). */
  readonly nodeKey: () => string;
  readonly random: Random;
  readonly log: Log;
}

export class ServedFile {
  /** Why the last attempt to save failed. */
  problem: RouteProblem | undefined;
  readonly #options: ServedFileOptions;
  readonly #path: string;
  #saved: { readonly state: ServedState; readonly key: string } | undefined;

  constructor(options: ServedFileOptions) {
    this.#options = options;
    this.#path = join(options.dataDir, 'agent', 'routes.json');
  }

  exists(): boolean {
    return existsSync(this.#path);
  }

  get hasState(): boolean {
    return this.#saved !== undefined;
  }

  /** Reads the saved state. Resolves with undefined when the file is missing or can't be decrypted, and logs the failure. */
  async read(): Promise<ServedState | undefined> {
    const key = this.#options.nodeKey();
    const consequence = 'routes will be served when a manager answers';
    const state = await readRebuildableJsonFile(
      this.#path,
      this.#options.log,
      consequence,
      (text): ServedState => {
        const [nonce, tag, data] = (JSON.parse(text) as string[]).map((part) => Buffer.from(part, 'base64'));
        const decipher = createDecipheriv(cipherName, keyOf(key), nonce!).setAuthTag(tag!);
        const plain = Buffer.concat([decipher.update(data!), decipher.final()]);
        return migrateServedState(JSON.parse(plain.toString()));
      },
    );
    this.#saved = state && { state, key };
    return state;
  }

  /** Writes the file when the state or the node's key has changed, but only if the node serves routes. Never rejects. */
  async save(state: ServedState | undefined): Promise<void> {
    if (!state?.serves) return;
    try {
      const key = this.#options.nodeKey();
      if (this.#saved?.state === state && this.#saved.key === key) return;
      const nonce = Buffer.from(this.#options.random.bytes(12));
      const cipher = createCipheriv(cipherName, keyOf(key), nonce);
      const data = Buffer.concat([cipher.update(JSON.stringify(state)), cipher.final()]);
      const parts = [nonce, cipher.getAuthTag(), data].map((part) => part.toString('base64'));
      await writeJsonFile(this.#path, parts);
      this.#saved = { state, key };
      this.problem = undefined;
    } catch (error) {
      this.problem = {
        message: `the certificates can't be saved, so after a reboot routes will not be served until a manager answers: ${(error as NodeJS.ErrnoException).code ?? messageOf(error)}`,
        remedy: `free space on the disk of ${this.#path}, or make it writable`,
      };
    }
  }

  remove(): Promise<void> {
    this.#saved = this.problem = undefined;
    return rm(this.#path, { force: true });
  }
}
