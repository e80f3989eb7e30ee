/** Compresses layers for sending to the cluster, and unpacks layers that the engine saved in compressed form. */
import { createHash } from 'node:crypto';
import { pipeline } from 'node:stream/promises';
import { promisify } from 'node:util';
import zlib from 'node:zlib';
import { countDeadBytes } from '../../../proto/runtime/dead-buffers.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Bytes, Spooled } from './spool.ts';

export type Compression = 'gzip' | 'zstd';

export interface Layer {
  /** The digest and the size both refer to the uncompressed layer. */
  readonly digest: string;
  readonly size: number;
  readonly bytes: Bytes;
  /** Set when `bytes` is a gzip stream. */
  readonly gzipSize?: number;
}

const blockBytes = 2 ** 20;
/** Node's thread pool has four threads, which zlib shares with file operations. */
const parallelBlocks = 3;
const sampleBytes = 4096;
const samples = 4;
/** Compression is worth the CPU time only if it shrinks a block below this fraction of its size. */
const worthwhileShare = 0.9;

export function detectCompression(head: Uint8Array): Compression | undefined {
  const magic = Buffer.from(head.subarray(0, 4)).toString('hex');
  return magic.startsWith('1f8b08') ? 'gzip' : magic === '28b52ffd' ? 'zstd' : undefined;
}

/** Produces one gzip member for each block, so that blocks can be compressed in parallel and incompressible blocks skipped. */
export async function* gzipped(bytes: Bytes): Bytes {
  const gzip = promisify(zlib.gzip);
  const running: Promise<Buffer>[] = [];
  for await (const block of blocksOf(bytes)) {
    running.push(gzip(block, { level: shrinks(block) ? 1 : 0, chunkSize: block.length + 1024 }));
    // The block and its compressed copy will both be garbage soon, so count them towards the next garbage collection.
    countDeadBytes(block.length);
    if (running.length >= parallelBlocks) yield await running.shift()!;
  }
  for (const member of running) yield await member;
}

async function* blocksOf(bytes: Bytes): AsyncIterable<Buffer> {
  let chunks: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of bytes) {
    chunks.push(chunk);
    size += chunk.length;
    if (size < blockBytes) continue;
    const block = Buffer.concat(chunks);
    [chunks, size] = [[], 0];
    yield block;
  }
  yield Buffer.concat(chunks);
}

function shrinks(block: Buffer): boolean {
  const step = Math.floor(block.length / samples);
  const sample = Buffer.concat(
    Array.from({ length: samples }, (_, at) =>
      block.subarray(at * step, at * step + Math.min(step, sampleBytes)),
    ),
  );
  return zlib.deflateRawSync(sample, { level: 1 }).length < sample.length * worthwhileShare;
}

export async function* unpacked(bytes: Bytes, compression: Compression): Bytes {
  const create = compression === 'gzip' ? zlib.createGunzip : zlib.createZstdDecompress;
  const unpacker = create({ chunkSize: 2 ** 18 });
  // Errors of both streams reach the reader, so the pipeline's own rejection is ignored.
  pipeline(bytes, unpacker).catch(() => {});
  for await (const chunk of unpacker) {
    countDeadBytes(chunk.length);
    yield chunk;
  }
}

/** Returns the layer in a form that managers accept. Throws when a compressed layer doesn't unpack to `digest`. */
export async function spooledLayer({ head, size, read }: Spooled, digest: string): Promise<Layer> {
  const compression = detectCompression(head);
  const plainSize = compression ? await unpackedSize(read(), compression, digest) : size;
  const bytes = compression === 'zstd' ? unpacked(read(), compression) : read();
  return { digest, size: plainSize, bytes, ...(compression === 'gzip' && { gzipSize: size }) };
}

/** Returns the size of the unpacked layer. Throws when its content doesn't match `digest`. */
async function unpackedSize(bytes: Bytes, compression: Compression, digest: string): Promise<number> {
  const hash = createHash('sha256');
  let size = 0;
  let reason = 'the result does not match the digest';
  try {
    for await (const chunk of unpacked(bytes, compression)) {
      hash.update(chunk);
      size += chunk.length;
    }
    if (`sha256:${hash.digest('hex')}` === digest) return size;
  } catch (error) {
    reason = messageOf(error);
  }
  const remedy =
    compression === 'zstd' ? 'build the image with gzip layers' : 'pull or build the image again';
  throw new ShoalError(
    'failed-precondition',
    `the ${compression} layer ${digest} can't be unpacked (${reason}): ${remedy}`,
  );
}
