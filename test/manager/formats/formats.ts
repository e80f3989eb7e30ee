/** Loads the files that earlier releases wrote, from the folders beside this file (see README.md). */

import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { Kind, ObjectOf } from '../../../manager/model/tables.ts';
import { type Backup, openBackup } from '../../../proto/backup/backup-file.ts';
import type { AuditRecord } from '../../../proto/objects/access.ts';
import type { SimulatedDisk } from '../../simulation/effects/disk.ts';

const root = join(dirname(fileURLToPath(import.meta.url)), '..', '..', '..', '..');
export const formats = join(root, 'test', 'manager', 'formats');
export const backupKey = 'a key for tests only';

/** Opens the backup that `version` created. */
export function openOldBackup(version: string): Promise<Backup> {
  return openBackup(readFileSync(join(formats, `${version}.backup`)), backupKey);
}

/** Returns the objects from the data folder and the backup of release `version`, as that release read them. */
export function oldContents(version: string): {
  objects: { [K in Kind]?: ObjectOf[K][] };
  audit: AuditRecord[];
} {
  return JSON.parse(readFileSync(join(formats, `${version}.json`), 'utf8'));
}

/** The releases whose data folders hold the cluster that 0.1.0 created. */
export const oldVersions: readonly string[] = ['0.1.0', '0.1.0-release', '0.2.0'];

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
