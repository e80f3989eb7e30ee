/** Files written by earlier versions, in the folders beside this file (see README.md). */
import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { SimulatedDisk } from '../../simulation/effects/disk.ts';

const root = join(dirname(fileURLToPath(import.meta.url)), '..', '..', '..', '..');
const formats = join(root, 'test', 'manager', 'formats');

/** A backup that 0.2.0 created, and its key. */
export const oldBackup = { path: join(formats, '0.2.0.backup'), key: 'a key for tests only' };

/** Versions with a folder. */
export const oldVersions: readonly string[] = readdirSync(formats, { withFileTypes: true })
  .filter((entry) => entry.isDirectory())
  .map((entry) => entry.name);

/** The versions whose snapshots have a format that is no longer written. */
export const oldFormats: readonly string[] = ['0.1.0'];

const read = new Map<string, readonly { readonly name: string; readonly data: Uint8Array }[]>();

/** Puts the files of `version` on `disk`. */
export function placeOldFormat(disk: Pick<SimulatedDisk, 'place'>, version: string): void {
  const files =
    read.get(version) ??
    readdirSync(join(formats, version)).map((name) => ({
      name,
      data: readFileSync(join(formats, version, name)),
    }));
  read.set(version, files);
  for (const { name, data } of files) disk.place(name, data);
}
