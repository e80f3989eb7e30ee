/**
 * Computes the digest by which a client and a node compare a mounted file or directory. It covers the names and contents of files and links. Like git,
 * it ignores owners and empty directories. It also ignores modes, because many images change them at each start.
 */
import { createHash, type Hash } from 'node:crypto';
import { constants, type Stats } from 'node:fs';
import { type FileHandle, lstat, open, readdir, readlink, realpath } from 'node:fs/promises';
import { sep } from 'node:path';
import { ShoalError } from '../runtime/errors.ts';

export interface Entry {
  /** The path below the listed directory. Empty for a single file. */
  readonly name: string;
  /** A name need not be UTF-8. */
  readonly path: string | Buffer;
  readonly stats: Stats;
}

/** Each part of a digest has this many hexadecimal digits. */
const partLength = 24;

/** Lists a file, or a directory with all that it contains. Only `path` itself may be a link that is followed. */
export async function listEntries(path: string, signal?: AbortSignal): Promise<Entry[]> {
  const entries: Entry[] = [];
  const add = async (name: string, path: Buffer, stats: Stats): Promise<void> => {
    signal?.throwIfAborted();
    entries.push({ name, path, stats });
    if (!stats.isDirectory()) return;
    // macOS's Finder writes .DS_Store without the user's doing, and its file systems may decompose accents.
    const names = (await readdir(path, 'buffer')).filter((child) => String(child) !== '.DS_Store');
    const paths = names.map((child) => Buffer.concat([path, Buffer.from(sep), child]));
    const found = await Promise.all(paths.map((child) => lstat(child)));
    for (const [at, child] of names.entries())
      await add(`${name}/${String(child).normalize()}`, paths[at]!, found[at]!);
  };
  const root = await realpath(path, 'buffer');
  await add('', root, await lstat(root));
  return entries.sort((one, other) => (one.name < other.name ? -1 : 1));
}

/** A digest begins with this part, which needs only names and sizes. Most differences therefore show without reading any file. */
export function digestOfListing(entries: readonly Entry[]): string {
  const files = withContent(entries).map(({ name, stats }) => [name, stats.isFile() ? stats.size : 'link']);
  return partOf(createHash('sha256').update(JSON.stringify(files)));
}

export async function digestOfEntries(entries: readonly Entry[], signal?: AbortSignal): Promise<string> {
  const hash = createHash('sha256');
  for (const { path, stats } of withContent(entries)) {
    if (stats.isSymbolicLink()) hash.update(`${await readlink(path)}\0`);
    else {
      await using file = await openRegularFile(path, constants.O_RDONLY);
      for await (const bytes of file.createReadStream({ autoClose: false, signal })) hash.update(bytes);
    }
  }
  return `${digestOfListing(entries)}-${partOf(hash)}`;
}

/** Returns the digest that a single file with this content has. */
export function digestOfContent(content: Uint8Array): string {
  const parts = [JSON.stringify([['', content.byteLength]]), content];
  return parts.map((part) => partOf(createHash('sha256').update(part))).join('-');
}

/** Opens a file that a task may replace at any time, for example with a pipe or with a link to a file of the host. `path` must have no links. */
export async function openRegularFile(path: string | Buffer, flags: number): Promise<FileHandle> {
  const file = await open(path, flags | constants.O_NOFOLLOW | constants.O_NONBLOCK, 0o600);
  const opened = await readlink(`/proc/self/fd/${file.fd}`).catch(() => path);
  if (String(opened) === String(path) && (await file.stat()).isFile()) return file;
  await file.close();
  throw new ShoalError('conflict', `${path} was replaced while it was opened: try again`);
}

function withContent(entries: readonly Entry[]): Entry[] {
  return entries.filter(({ stats }) => stats.isFile() || stats.isSymbolicLink());
}

function partOf(hash: Hash): string {
  return hash.digest('hex').slice(0, partLength);
}
