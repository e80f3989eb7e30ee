/** Writes and reads the two archive formats of a Debian package: tar with gzip, and ar. */
import { dirname } from 'node:path/posix';
import { Readable } from 'node:stream';
import { promisify } from 'node:util';
import { createGunzip, gzip } from 'node:zlib';
import { packTar, unpackTar } from 'modern-tar';

export interface ArchivedFile {
  readonly data: Uint8Array;
  readonly isExecutable: boolean;
}

/** Files by their relative paths. */
export type Files = ReadonlyMap<string, ArchivedFile>;

export function fileOf(data: string | Uint8Array, isExecutable = false): ArchivedFile {
  return { data: typeof data === 'string' ? Buffer.from(data) : data, isExecutable };
}

/** Higher levels take three times as long for Node's binary, and save only a tenth of its size. */
const gzipLevel = 2;

/** Packs files that belong to root. dpkg needs an entry for each folder before the files in that folder. */
export async function packFiles(files: Files, mtime: Date, emptyFolders: string[] = []): Promise<Buffer> {
  const withParents = (path: string): string[] =>
    path === '.' ? ['./'] : [`./${path}/`, ...withParents(dirname(path))];
  const paths = [...files.keys()];
  const folders = new Set([...paths.map(dirname), ...emptyFolders].flatMap(withParents));
  const entries = [...folders, ...paths.map((path) => `./${path}`)].sort().map((name) => {
    const file = files.get(name.slice('./'.length));
    const header = {
      name,
      mtime,
      uname: 'root',
      gname: 'root',
      mode: file?.isExecutable === false ? 0o644 : 0o755,
    };
    return file
      ? { header: { ...header, type: 'file' as const, size: file.data.length }, body: file.data }
      : { header: { ...header, type: 'directory' as const, size: 0 } };
  });
  return promisify(gzip)(await packTar(entries), { level: gzipLevel, chunkSize: 1 << 20 });
}

/** Unpacks the regular files of a tar archive with gzip. `mtime` is the time of the first file. */
export async function unpackFiles(
  archive: Uint8Array,
  isWanted: (path: string) => boolean = () => true,
): Promise<{ files: Files; mtime: Date }> {
  const pathOf = (name: string) => name.replace(/^\.\//, '');
  const tar = Readable.toWeb(createGunzip({ chunkSize: 1 << 20 }).end(archive)) as ReadableStream<Uint8Array>;
  const entries = await unpackTar(tar, {
    filter: ({ type, name }) => type === 'file' && isWanted(pathOf(name)),
  });
  const files = entries.map(
    ({ header, data }) =>
      [pathOf(header.name), fileOf(data ?? '', ((header.mode ?? 0) & 0o100) !== 0)] as const,
  );
  return { files: new Map(files), mtime: entries[0]?.header.mtime ?? new Date(0) };
}

const arMagic = '!<arch>\n';
const arHeaderBytes = 60;

/** Returns the parts of an ar archive in the format of deb(5). */
export function packAr(members: Record<string, Uint8Array>, mtime: Date): Uint8Array[] {
  const seconds = String(Math.floor(mtime.getTime() / 1000));
  const parts = Object.entries(members).flatMap(([name, data]) => [
    Buffer.from(
      `${name.padEnd(16)}${seconds.padEnd(12)}0     0     100644  ${String(data.length).padEnd(10)}\`\n`,
    ),
    data,
    Buffer.from(data.length % 2 === 1 ? '\n' : ''),
  ]);
  return [Buffer.from(arMagic), ...parts];
}

/** Returns the members by name, or undefined if `archive` is not a complete ar archive. */
export function unpackAr(archive: Buffer): Map<string, Buffer> | undefined {
  if (archive.toString('latin1', 0, arMagic.length) !== arMagic) return undefined;
  const members = new Map<string, Buffer>();
  for (let at = arMagic.length; at < archive.length;) {
    const start = at + arHeaderBytes;
    const header = /^(.{16}).{32}(\d+) *`\n$/.exec(archive.toString('latin1', at, start));
    const size = Number(header?.[2]);
    if (!header || start + size > archive.length) return undefined;
    members.set(header[1]!.replace(/[ /]+$/, ''), archive.subarray(start, start + size));
    at = start + size + (size % 2);
  }
  return members;
}
