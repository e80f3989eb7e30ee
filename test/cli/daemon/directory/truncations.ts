/** Lists the ways to truncate one file of a data directory. */
import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';

export interface Truncation {
  /** Path relative to the data directory. */
  readonly file: string;
  readonly bytes: number;
}

/** Lists each file in `dataDir`, truncated to zero and to half of its size. Files that differ only in an id count once. */
export function truncationsOf(dataDir: string): Truncation[] {
  const names = (readdirSync(dataDir, { recursive: true }) as string[]).sort();
  const files = names.filter((name) => statSync(join(dataDir, name)).isFile());
  const kinds = new Map(files.map((file) => [file.replace(/\b[a-z0-9]{25}\b/, 'ID'), file]));
  return [...kinds.values()].flatMap((file) =>
    [0, statSync(join(dataDir, file)).size >> 1].map((bytes) => ({ file, bytes })),
  );
}
