/**
 * A program that computes the digests of directories. In: a DigestCommand on each line. Out: a line of JSON for each command. It runs
 * as a separate process, so that it can use blocking calls and be killed at any time. It exits after an error.
 */
import { createCipheriv, createHash } from 'node:crypto';
import {
  type BigIntStats,
  closeSync,
  constants,
  fstatSync,
  lstatSync,
  openSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  readSync,
  statSync,
} from 'node:fs';
import { createInterface } from 'node:readline';
import type { DirectoryDigest } from '../../../proto/volumes/transfer-requests.ts';

export type DigestCommand =
  /** Responds with the DirectoryDigest. With `isPerFile`, files whose hashes were kept are not read. */
  | { readonly kind: 'digest'; readonly directory: string; readonly isPerFile: boolean }
  /** Notes which files are open for writing. kept-hashes.ts explains this command and the next. */
  | { readonly kind: 'find-writers' }
  /** Keeps the hashes of the files that last changed before the time `beforeMs`. */
  | { readonly kind: 'keep'; readonly directory: string; readonly beforeMs: number };

const block = Buffer.alloc(2 ** 18);
const zeros = Buffer.alloc(block.length);
/** Names are bytes and need not be UTF-8. This encoding keeps each byte, and sorts in the same order on every host. */
const encoding = 'latin1';
/** Linux's O_PATH, which Node.js doesn't define. It refers to a file without opening it, so it is harmless for devices. */
const pathOnly = 0o10000000;
/** A write sets the ctime when it begins. No write is assumed to last this long. */
const longestWriteMs = 600_000;
/** This many hashes take about 125 MB. Beyond that, only those of files with at least one whole block are kept. */
const manyHashes = 250_000;

/** Maps a file's version to the hash of its content. */
const kept = new Map<string, string>();
const versionOf = ({ dev, ino, ctimeNs, mtimeNs, size }: BigIntStats) =>
  [dev, ino, ctimeNs, mtimeNs, size].join();
/** Maps inode numbers to the links in /proc through which processes can write to them. */
const writers = new Map<string, string[]>();

/** Timestamps are not part of the digest, because file systems store them with different precision. */
function digestOf(directory: string, isPerFile: boolean): DirectoryDigest {
  const [content, links] = [createHash('sha256'), createHash('sha256')];
  /** Maps the device and inode of each hard-linked file to the first path at which the file was seen. */
  const firstNames = new Map<string, string>();
  const add = (name: string): void => {
    const path = Buffer.from(name, encoding);
    const stats = lstatSync(path, { bigint: true });
    // Sockets are skipped, because they have no data and rsync skips sockets with a long path.
    if (stats.isSocket()) return;
    content.update(`${name}\0${stats.mode} ${stats.uid} ${stats.gid}\0`, encoding);
    if (stats.isDirectory()) {
      for (const entry of readdirSync(path, encoding).sort()) add(`${name}/${entry}`);
      return;
    }
    if (stats.nlink > 1n) {
      const inode = `${stats.dev} ${stats.ino}`;
      const first = firstNames.get(inode);
      if (first !== undefined) {
        links.update(`${name}\0${first}\0`, encoding);
        return;
      }
      firstNames.set(inode, name);
    }
    if (!stats.isFile())
      content.update(`${stats.isSymbolicLink() ? readlinkSync(path, encoding) : stats.rdev}\0`, encoding);
    else if (isPerFile) content.update(kept.get(versionOf(stats)) ?? hashOf(path, constants.O_NOFOLLOW));
    else {
      content.update(`${stats.size}\0`);
      readContent(path, constants.O_NOFOLLOW, (bytes) => content.update(bytes));
    }
  };
  process.chdir(directory);
  add('.');
  // A working directory would keep a mirror from being unmounted.
  process.chdir('/');
  return { content: content.digest('hex'), links: links.digest('hex') };
}

/**
 * GMAC is many times as fast as SHA-2. With a known key, it finds accidental differences, but two files can be made to collide. That would only let a
 * task hide a difference in a volume that it can write to anyway.
 */
function hashOf(path: Buffer | string, flags = 0): string {
  const gmac = createCipheriv('aes-128-gcm', zeros.subarray(0, 16), zeros.subarray(0, 12));
  readContent(path, flags, (bytes) => gmac.setAAD(bytes));
  gmac.final();
  return gmac.getAuthTag().toString('base64');
}

function readContent(path: Buffer | string, flags: number, add: (bytes: Buffer) => void): void {
  const file = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK | flags);
  try {
    for (let length = fill(file); length > 0; length = length < block.length ? 0 : fill(file)) {
      // Comparing a block with zeros is much faster than hashing it, and sparse files can have terabytes of holes.
      const isZero = length === block.length && block.equals(zeros);
      add(Buffer.from(isZero ? '0' : '1'));
      if (!isZero) add(block.subarray(0, length));
    }
  } finally {
    closeSync(file);
  }
}

/** Fills a whole block even after a short read, because blocks must begin at the same offsets on both nodes. */
function fill(file: number): number {
  let length = 0;
  for (let more = 1; more > 0 && length < block.length; length += more)
    more = readSync(file, block, length, block.length - length, null);
  return length;
}

/** Processes and files vanish while the tasks run. */
function unlessFailing<T>(work: () => T): T | undefined {
  try {
    return work();
  } catch {
    return undefined;
  }
}

/** Avoids `stat`, which would hang on a file of a lost NFS server. Linux names the inode in fdinfo since 5.14. */
function findWriters(): void {
  const read = (path: string) => unlessFailing(() => readFileSync(path, encoding)) ?? '';
  const add = (link: string, inode = String(unlessFailing(() => statSync(link, { bigint: true }).ino))) =>
    writers.get(inode)?.push(link) ?? writers.set(inode, [link]);
  writers.clear();
  for (const pid of readdirSync('/proc').filter(Number)) {
    for (const [, range, inode] of read(`/proc/${pid}/maps`).matchAll(/^(\S+) .w.s \S+ \S+ (\d+)/gm))
      add(`/proc/${pid}/map_files/${range}`, inode);
    for (const file of unlessFailing(() => readdirSync(`/proc/${pid}/fdinfo`)) ?? []) {
      const info = read(`/proc/${pid}/fdinfo/${file}`);
      // The last octal digit is 1 for O_WRONLY and 2 for O_RDWR.
      if (/^flags:\s*\d*[12]$/m.test(info)) add(`/proc/${pid}/fd/${file}`, /^ino:\s*(\d+)/m.exec(info)?.[1]);
    }
  }
}

/** Other file systems have the same inode numbers. A link that can't be followed counts as a writer. */
function hasWriter({ dev, ino }: BigIntStats): boolean {
  const deviceOf = (link: string) => unlessFailing(() => statSync(link, { bigint: true }).dev) ?? dev;
  return writers.get(String(ino))?.some((link) => deviceOf(link) === dev) ?? false;
}

/** Reaches each entry through its directory's descriptor, so that a task can't lead the walk out of the volume with a symlink. */
function keep(path: string, device: bigint, beforeMs: number): void {
  const file = openSync(Buffer.from(path, encoding), pathOnly | constants.O_NOFOLLOW);
  try {
    const [opened, stats] = [`/proc/self/fd/${file}`, fstatSync(file, { bigint: true })];
    if (stats.dev !== device) return;
    for (const entry of stats.isDirectory() ? readdirSync(opened, encoding) : [])
      unlessFailing(() => keep(`${opened}/${entry}`, device, beforeMs));
    if (!stats.isFile() || (kept.size >= manyHashes && stats.size < block.length)) return;
    // ext4 with small inodes stores only whole seconds.
    const roundingMs = stats.ctimeNs % 1_000_000_000n === 0n ? 1_000 : 0;
    if (Number(stats.ctimeMs) + roundingMs + (hasWriter(stats) ? longestWriteMs : 0) > beforeMs) return;
    // If the file changes while it is read, it gets a new version, and this hash is never used.
    if (!kept.has(versionOf(stats))) kept.set(versionOf(stats), hashOf(opened));
  } finally {
    closeSync(file);
  }
}

function execute(command: DigestCommand): object {
  if (command.kind === 'digest') return digestOf(command.directory, command.isPerFile);
  if (command.kind === 'find-writers') findWriters();
  else {
    const root = `${command.directory}/.`;
    keep(Buffer.from(root).toString(encoding), statSync(root, { bigint: true }).dev, command.beforeMs);
  }
  return {};
}

try {
  for await (const line of createInterface({ input: process.stdin }))
    process.stdout.write(`${JSON.stringify(execute(JSON.parse(line)))}\n`);
} catch (error) {
  process.stderr.write((error as Error).message, () => process.exit(1));
}
