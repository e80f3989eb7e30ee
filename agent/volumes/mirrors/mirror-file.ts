/** Reads and writes mirrors.json. Like the markers of volumes, this file is kept when the node leaves its cluster. */
import { join } from 'node:path';
import { removeReservedFile, writeReservedFile } from '../../../proto/runtime/durable-file.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { readJsonFileSync } from '../../../proto/runtime/json-file.ts';
import { refuseNewerFormat } from '../../../proto/runtime/stored-format.ts';
import type { MirrorEntry } from './devices.ts';

/** The file is an array, so each entry has this number. */
const format = 1;
const remedy =
  'the copies that it listed are not affected. Follow the steps in docs/volumes.md#reading-a-copy-without-the-cluster';

export function readMirrorFile(dataDir: string): MirrorEntry[] {
  const path = join(dataDir, 'mirrors.json');
  const parse = (text: string) => {
    const stored: (MirrorEntry & { format?: number })[] = JSON.parse(text);
    // A later format need not be an array.
    for (const part of [stored].flat()) refuseNewerFormat(path, part.format, format);
    if (!Array.isArray(stored) || !stored.every(({ id, name, folder }) => id && name && folder))
      throw new Error('it is not a list of copies');
    return stored.map(({ format: _, ...entry }) => entry);
  };
  return readJsonFileSync(path, remedy, parse) ?? [];
}

/** Throws 'not-supported' when a newer version wrote the file. Damage is left to the agent, which reports it. */
export function refuseNewerMirrorFile(dataDir: string): void {
  try {
    readMirrorFile(dataDir);
  } catch (error) {
    if (isShoalError(error, 'not-supported')) throw error;
  }
}

/** Works on a full disk, because a primary that has lost its peer completes no write until it has stored the next pair. */
export function writeMirrorFile(dataDir: string, entries: readonly MirrorEntry[]): Promise<void> {
  const path = join(dataDir, 'mirrors.json');
  const stored = entries.map((entry) => ({ format, ...entry }));
  return stored.length > 0 ? writeReservedFile(path, stored) : removeReservedFile(path);
}
