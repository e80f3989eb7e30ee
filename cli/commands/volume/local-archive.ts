/** Reads a local directory or tar file as a tar stream, and writes a tar stream to either. Directories need the `tar` program. */

import { spawn, spawnSync } from 'node:child_process';
import { createReadStream, lstatSync, readdirSync, type Stats, statSync } from 'node:fs';
import { mkdir, readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { Readable, Transform } from 'node:stream';
import { text } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { createGunzip, createGzip } from 'node:zlib';
import { replaceFile } from '../../../proto/runtime/durable-file.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { dataBytesOf } from '../../../proto/volumes/mirror-requests.ts';
import { ownerForm } from '../../compose/project-mounts/mac-owners.ts';
import { UsageError } from '../../usage-error.ts';

type Bytes = AsyncIterable<Buffer>;

const statBlockBytes = 512;
const gzipMagic = Buffer.from([0x1f, 0x8b]);

/** Throws when `path` can't be read. The stream fails instead of ending when a part of the data is missing. `owner` is UID[:GID] for all files. */
export async function readArchive(path: string, owner?: string): Promise<Bytes> {
  if (owner !== undefined) {
    if (!ownerForm.test(owner))
      throw new UsageError(`--owner "${owner}": write UID or UID:GID as numbers, such as 1000:1000`);
    if (path === '-' || statSync(path, { throwIfNoEntry: false })?.isFile())
      throw new UsageError(
        '--owner needs a directory, because an archive has its own owners: unpack the archive first',
      );
  }
  if (path === '-') {
    if (process.stdin.isTTY)
      throw new ShoalError('invalid-argument', '"-" reads a tar archive from a pipe, not from a terminal');
    return explained('standard input', decompressed(process.stdin));
  }
  const found = await stat(path).catch((error: NodeJS.ErrnoException) => {
    const reason = error.code === 'ENOENT' ? 'no such file or directory' : error.message;
    throw new ShoalError('invalid-argument', `can't read ${path}: ${reason}`);
  });
  if (found.isDirectory()) return packed(path, tarOptions(), owner);
  return explained(path, decompressed(createReadStream(path)));
}

/** Estimates the space that the data needs. The result is too low for a compressed file, and 0 for a pipe. */
export function estimatedSize(path: string): number {
  let [diskBytes, files] = [0, 0];
  const linked = new Set<number>();
  const add = (one: string, read: (path: string) => Stats = lstatSync): void => {
    try {
      const found = read(one);
      if (linked.has(found.ino)) return;
      if (found.nlink > 1 && found.isFile()) linked.add(found.ino);
      diskBytes += found.blocks * statBlockBytes;
      files += 1;
      if (found.isDirectory()) for (const name of readdirSync(one)) add(join(one, name));
    } catch {
      // tar reports the files that can't be read.
    }
  };
  if (path !== '-') add(path, statSync);
  return dataBytesOf(diskBytes, files);
}

async function* explained(path: string, bytes: Bytes): Bytes {
  try {
    yield* bytes;
  } catch (cause) {
    throw new ShoalError('invalid-argument', `can't read ${path}: ${messageOf(cause)}`, { cause });
  }
}

async function* decompressed(input: Readable): Bytes {
  let head = Buffer.alloc(0);
  for await (const bytes of input.iterator({ destroyOnReturn: false })) {
    head = Buffer.concat([head, bytes]);
    if (head.length >= gzipMagic.length) break;
  }
  async function* whole(): Bytes {
    yield head;
    if (!input.readableEnded) yield* input;
  }
  yield* head.subarray(0, gzipMagic.length).equals(gzipMagic) ? through(whole(), createGunzip()) : whole();
}

/** Errors of both streams reach the reader. `stream.compose` is avoided, because an error at the end of the input would crash the process. */
function through(bytes: Bytes, transform: Transform): Bytes {
  pipeline(bytes, transform).catch(() => {});
  return transform;
}

async function* packed(
  directory: string,
  { isGnu, metadata }: ReturnType<typeof tarOptions>,
  owner?: string,
): Bytes {
  const format = isGnu ? ['--format=pax', '--sparse'] : [];
  const [uid, gid = uid] = owner?.split(':') ?? [];
  const ownerFlags = isGnu ? [`--owner=:${uid}`, `--group=:${gid}`] : [`--uid=${uid}`, `--gid=${gid}`];
  const { child, exited } = startTar(
    ['-c', '-f', '-', ...format, ...metadata, ...(owner ? ownerFlags : [])],
    directory,
    '.',
  );
  child.stdin.end();
  try {
    yield* child.stdout;
    await exited;
  } finally {
    child.kill();
  }
}

function tarOptions() {
  const { error, stdout } = spawnSync('tar', ['--version'], { encoding: 'utf8' });
  if (error)
    throw new ShoalError(
      'failed-precondition',
      'copying a directory needs the program tar: install it, or use a .tar file',
    );
  const isGnu = stdout.includes('GNU tar');
  const extended = ['--acls', '--xattrs', '--xattrs-include=*', '--xattrs-exclude=security.selinux'];
  return { isGnu, metadata: ['--numeric-owner', ...(isGnu ? extended : [])] };
}

function startTar(flags: readonly string[], directory: string, ...entries: string[]) {
  const args = [...flags, '-C', directory, ...entries];
  // Without COPYFILE_DISABLE, macOS's tar adds a file "._NAME" for each file with attributes.
  const child = spawn('tar', args, { env: { ...process.env, TAR_OPTIONS: '', COPYFILE_DISABLE: '1' } });
  const errors = text(child.stderr);
  const exited = new Promise((resolve) => child.on('close', resolve)).then(async (code) => {
    const lines = (await errors).trim().split('\n').slice(0, 3).join('; ');
    if (code !== 0) throw new ShoalError('failed-precondition', `tar failed in ${directory}: ${lines}`);
  });
  // Avoid an unhandled rejection: nothing awaits this promise if the stream fails first.
  exited.catch(() => {});
  return { child, exited };
}

/**
 * Checks the destination, and then writes the stream that `open` returns. A path that ends with .tar, .tar.gz or .tgz is a file,
 * which appears only when it is complete. Any other path is a directory, which must be new or empty.
 */
export async function writeArchive(path: string, open: () => Promise<Bytes>): Promise<void> {
  if (path === '-') {
    if (process.stdout.isTTY)
      throw new ShoalError('invalid-argument', '"-" writes a tar archive to a pipe, not to a terminal');
    return pipeline(await open(), process.stdout, { end: false });
  }
  if (!/\.(tar|tar\.gz|tgz)$/.test(path)) {
    if (!/\.(zip|7z|gz|xz|bz2|zst)$/.test(path)) return unpack(path, open);
    throw new ShoalError(
      'invalid-argument',
      `${path}: only .tar, .tar.gz and .tgz can be written, or a directory`,
    );
  }
  async function* content(): Bytes {
    const bytes = await open();
    yield* path.endsWith('gz') ? through(bytes, createGzip()) : bytes;
  }
  await replaceFile(path, content());
}

async function unpack(directory: string, open: () => Promise<Bytes>): Promise<void> {
  const { metadata } = tarOptions();
  const names = await readdir(directory).catch((error: NodeJS.ErrnoException) =>
    error.code === 'ENOENT' ? [] : undefined,
  );
  if (names?.length !== 0)
    throw new ShoalError(
      'invalid-argument',
      `${directory} is not an empty directory: specify a new directory, or a file that ends with .tar or .tar.gz`,
    );
  const bytes = await open();
  await mkdir(directory, { recursive: true });
  // With --ignore-zeros, tar reads the whole response. Only the end of the response shows whether the export succeeded.
  const { child, exited } = startTar(['-x', '-p', '--ignore-zeros', '-f', '-', ...metadata], directory);
  child.stdout.resume();
  await pipeline(bytes, child.stdin).catch(async (error: NodeJS.ErrnoException) => {
    if (error.code === 'EPIPE') await exited;
    throw new ShoalError(
      'failed-precondition',
      `${messageOf(error)}. The files in ${directory} are incomplete`,
    );
  });
  await exited;
}
