/**
 * Stores blobs on this manager's disk, in files named by their digest. A file exists only once its blob was completely written
 * and verified.
 */

import { createHash } from 'node:crypto';
import { mkdir, open, readdir, rm, stat, statfs } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import pLimit from 'p-limit';
import { isDigest } from '../../proto/images/cluster-images.ts';
import type { ImageBlob } from '../../proto/objects/image.ts';
import { countDeadBytes } from '../../proto/runtime/dead-buffers.ts';
import { flushDirectory, replaceFile, temporarySuffix } from '../../proto/runtime/durable-file.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { type DiskSpace, lackOfSpace } from './disk-reserve.ts';

const pieceBytes = 256 * 1024;
/**
 * Free space is checked and the file is flushed each time this many bytes are written. Other programs may fill the disk meanwhile, and one large flush
 * would delay the Raft log's flushes.
 */
const stepBytes = 16 * 2 ** 20;

export class BlobFiles {
  readonly #directory: string;
  readonly #measure: (directory: string) => Promise<DiskSpace>;
  /** The number of bytes that unfinished writes will still add to the disk. */
  #pendingBytes = 0;
  #writes = 0;
  /** Limits concurrent reads: Node has four threads for file I/O, and the Raft log needs a free thread while nodes pull. */
  readonly #reads = pLimit(2);
  /** Digests of the blobs that are being verified while they are read. Concurrent reads of such a blob skip the verification. */
  readonly #checking = new Set<string>();

  /** `directory` is created with the first blob. */
  constructor(directory: string, measure = spaceOf) {
    this.#directory = directory;
    this.#measure = measure;
  }

  /** Removes files left by interrupted writes. No write may be in progress. Errors are ignored here, and surface when blobs are used. */
  async removeIncomplete(): Promise<void> {
    const names = (await this.#names().catch(() => [])).filter((name) => name.endsWith(temporarySuffix));
    await Promise.allSettled(names.map((name) => rm(join(this.#directory, name))));
  }

  async digests(): Promise<string[]> {
    return (await this.#names()).map((name) => `sha256:${name}`).filter(isDigest);
  }

  /** Returns undefined when there is no such blob. */
  async sizeOf(digest: string): Promise<number | undefined> {
    return (await stat(this.#pathOf(digest)).catch(ignoreMissing))?.size;
  }

  /** Throws 'disk-full' if the blob would use the disk's reserved space, and 'invalid-argument' if the bytes don't match the blob. */
  async write({ Digest, Size }: ImageBlob, pieces: AsyncIterable<Uint8Array>): Promise<void> {
    const path = this.#pathOf(Digest);
    if (await mkdir(this.#directory, { recursive: true, mode: 0o700 })) {
      await flushDirectory(dirname(this.#directory));
      await flushDirectory(dirname(dirname(this.#directory)));
    }
    const left = { bytes: Size };
    this.#pendingBytes += Size;
    this.#writes += 1;
    try {
      const options = { writer: this.#writes, flushEveryBytes: stepBytes };
      await replaceFile(path, this.#checked(Digest, left, pieces), options);
    } finally {
      this.#pendingBytes -= left.bytes;
    }
  }

  /**
   * Throws 'not-found' at once for a missing blob. A read from offset 0 verifies the blob. If the blob is damaged, it is removed, and the read throws
   * 'corrupted' before the last chunk.
   */
  async read(digest: string, offset = 0): Promise<AsyncGenerator<Buffer>> {
    const size = await this.sizeOf(digest);
    if (size === undefined) throw new ShoalError('not-found', `this manager lacks blob ${digest}`);
    return this.#pieces(digest, offset, size);
  }

  remove(digest: string): Promise<void> {
    return rm(this.#pathOf(digest), { force: true });
  }

  async *#checked(digest: string, left: { bytes: number }, pieces: AsyncIterable<Uint8Array>) {
    const hash = createHash('sha256');
    const wrong = (what: string) => new ShoalError('invalid-argument', `the data of blob ${digest} ${what}`);
    await this.#requireSpace();
    let uncheckedBytes = 0;
    for await (const piece of pieces) {
      if (piece.length > left.bytes) throw wrong('is longer than its declared size');
      left.bytes -= piece.length;
      this.#pendingBytes -= piece.length;
      hash.update(piece);
      yield piece;
      uncheckedBytes += piece.length;
      if (uncheckedBytes < stepBytes) continue;
      uncheckedBytes = 0;
      await this.#requireSpace();
    }
    if (left.bytes > 0) throw wrong('is shorter than its declared size');
    if (`sha256:${hash.digest('hex')}` !== digest) throw wrong('has another digest');
  }

  async *#pieces(digest: string, offset: number, size: number): AsyncGenerator<Buffer> {
    const file = await open(this.#pathOf(digest));
    const hash = offset === 0 && !this.#checking.has(digest) ? createHash('sha256') : undefined;
    if (hash) this.#checking.add(digest);
    try {
      for (let at = offset, isLast = false; !isLast;) {
        const { buffer, bytesRead } = await this.#reads(() =>
          file.read(Buffer.allocUnsafe(pieceBytes), 0, pieceBytes, at),
        );
        const piece = buffer.subarray(0, bytesRead);
        countDeadBytes(pieceBytes);
        hash?.update(piece);
        at += bytesRead;
        isLast = at >= size || bytesRead === 0;
        if (isLast && hash && `sha256:${hash.digest('hex')}` !== digest) {
          await this.remove(digest);
          throw new ShoalError('corrupted', `${this.#pathOf(digest)} was damaged, and has been removed`);
        }
        yield piece;
      }
    } finally {
      if (hash) this.#checking.delete(digest);
      await file.close();
    }
  }

  async #requireSpace(): Promise<void> {
    const lack = lackOfSpace(await this.#measure(this.#directory), this.#pendingBytes);
    if (lack === undefined) return;
    throw new ShoalError(
      'disk-full',
      `the disk of ${dirname(this.#directory)} ${lack}: free some space there, or remove images with \`${shoal} image rm\``,
    );
  }

  async #names(): Promise<string[]> {
    return (await readdir(this.#directory).catch(ignoreMissing)) ?? [];
  }

  #pathOf(digest: string): string {
    if (!isDigest(digest)) throw new ShoalError('invalid-argument', 'a digest is sha256: and 64 hex digits');
    return join(this.#directory, digest.slice('sha256:'.length));
  }
}

async function spaceOf(directory: string): Promise<DiskSpace> {
  const { bsize, blocks, bavail, files, ffree } = await statfs(directory);
  return { totalBytes: blocks * bsize, freeBytes: bavail * bsize, freeInodes: files > 0 ? ffree : Infinity };
}

function ignoreMissing(error: NodeJS.ErrnoException): undefined {
  if (error.code !== 'ENOENT') throw error;
  return undefined;
}
