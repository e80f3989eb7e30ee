/** Reads the repository's files without git, because a downloaded archive has no git metadata. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

export const root = join(import.meta.dirname, '..', '..', '..');

const notOurs = /^(\.(?!ci$|github$).*|dist|generated|node_modules)$/;
/** The tests unpack Docker's packages here. */
const unpacked = 'deploy/engine';

/** Returns the paths of all files below `folder`, relative to the repository root. */
export function filesBelow(folder: string): string[] {
  return readdirSync(join(root, folder), { withFileTypes: true }).flatMap((entry) => {
    const path = join(folder, entry.name);
    if (notOurs.test(entry.name) || path === unpacked) return [];
    return entry.isDirectory() ? filesBelow(path) : [path];
  });
}

export function read(path: string): string {
  return readFileSync(join(root, path), 'utf8');
}
