/**
 * A program that computes the digest of a whole directory. In: its path. Out: its DirectoryDigest as JSON. It runs as a separate
 * process, so that it can use blocking calls and be killed at any time.
 */
import { createHash, type Hash } from 'node:crypto';
import { closeSync, constants, lstatSync, openSync, readdirSync, readlinkSync, readSync } from 'node:fs';
import type { DirectoryDigest } from '../../../proto/volumes/transfer-requests.ts';

const block = Buffer.alloc(2 ** 18);
const zeros = Buffer.alloc(block.length);
/** Names are bytes and need not be UTF-8. This encoding keeps each byte, and sorts in the same order on every host. */
const encoding = 'latin1';

const content = createHash('sha256');
const links = createHash('sha256');
/** Maps the device and inode of each hard-linked file to the first path at which the file was seen. */
const firstNames = new Map<string, string>();

/** Timestamps are not part of the digest, because file systems store them with different precision. */
function add(name: string): void {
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
  if (stats.isFile()) addFile(path, content.update(`${stats.size}\0`));
  else content.update(`${stats.isSymbolicLink() ? readlinkSync(path, encoding) : stats.rdev}\0`, encoding);
}

function addFile(path: Buffer, hash: Hash): void {
  const file = openSync(path, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK);
  for (let length = fill(file); length > 0; length = length < block.length ? 0 : fill(file)) {
    // Comparing a block with zeros is much faster than hashing it, and sparse files can have terabytes of holes.
    if (length === block.length && block.equals(zeros)) hash.update('0');
    else hash.update('1').update(block.subarray(0, length));
  }
  closeSync(file);
}

/** Fills a whole block even after a short read, because blocks must begin at the same offsets on both nodes. */
function fill(file: number): number {
  let length = 0;
  for (let more = 1; more > 0 && length < block.length; length += more)
    more = readSync(file, block, length, block.length - length, null);
  return length;
}

try {
  process.chdir(process.argv[2] ?? '');
  add('.');
  const digest: DirectoryDigest = { content: content.digest('hex'), links: links.digest('hex') };
  process.stdout.write(JSON.stringify(digest));
} catch (error) {
  process.stderr.write((error as Error).message);
  process.exitCode = 1;
}
