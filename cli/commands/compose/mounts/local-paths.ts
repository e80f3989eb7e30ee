/** Examines what the client has at a mounted path, and whether configs can hold it. */
import { isUtf8 } from 'node:buffer';
import type { Stats } from 'node:fs';
import { lstat, readdir, readFile, realpath, stat } from 'node:fs/promises';
import { join, sep } from 'node:path';
import { hashOf } from '../../../../proto/compose/project/project.ts';
import {
  isPrivate,
  type LocalFile,
  type LocalPath,
} from '../../../../proto/compose/project-mounts/survey.ts';
import { identityOf, pathState } from '../../../../proto/volumes/path-state.ts';

/** The largest config. A directory gets no more, because all files are in one log entry and in the managers' memory. */
const maxBytes = 1000 * 1024;
const maxSecretBytes = 500 * 1024;
/** Each file is a mount of the container. */
const maxEntries = 100;
const sqliteHeader = 'SQLite format 3\0';

/** `mayTravel`: whether the files are wanted. A path that can't be read counts as data, such as that of a database. */
export async function localPath(path: string, mayTravel: boolean): Promise<LocalPath> {
  const state = await pathState(path).catch(() => undefined);
  if (!state) return { Kind: 'directory', ...(await identityOf(path)) };
  if (state.Kind === 'missing' || !mayTravel) return state;
  const walk = new Walk(await realpath(path));
  const isSmall = await walk.add('').catch(() => false);
  return isSmall ? { ...state, files: walk.files, isText: state.Kind === 'file' && walk.isText } : state;
}

/** The value of `originLabel`. Inodes are used again, so there is none where the file system lacks times of birth. */
export async function originOf(directory: string): Promise<string | undefined> {
  const found = await stat(directory, { bigint: true }).catch(() => undefined);
  if (!found?.birthtimeNs) return undefined;
  return `${hashOf(`${found.ino}:${found.birthtimeNs}`)}-${hashOf(await realpath(directory))}`;
}

class Walk {
  readonly files: LocalFile[] = [];
  /** Of the last file. An empty file is no text: it waits for a program to fill it. */
  isText = false;
  readonly #root: string;
  #bytes = 0;

  constructor(root: string) {
    this.#root = root;
  }

  /** Resolves with false as soon as configs can't hold what is there. */
  async add(name: string): Promise<boolean> {
    const path = join(this.#root, name);
    // In a container, a link that leaves the directory leads elsewhere. Its target must not be sent.
    if ((await lstat(path)).isSymbolicLink() && !(await realpath(path)).startsWith(this.#root + sep))
      return false;
    const found = await stat(path);
    const file = fileOf(name, found);
    if (this.files.push(file) > maxEntries + 1) return false;
    if (found.isDirectory()) {
      for (const entry of (await readdir(path)).sort()) {
        if (!(await this.add(name === '' ? entry : `${name}/${entry}`))) return false;
      }
      return true;
    }
    this.#bytes += found.size;
    if (!found.isFile() || this.#bytes > maxBytes) return false;
    if (isPrivate(file) && file.bytes > maxSecretBytes) return false;
    const content = await readFile(path);
    this.isText = content.length > 0 && isUtf8(content) && !content.includes(0);
    return content.toString('latin1', 0, sqliteHeader.length) !== sqliteHeader;
  }
}

function fileOf(name: string, found: Stats): LocalFile {
  // Windows has no modes. Docker Desktop shows its files as executable.
  const mode = process.platform === 'win32' ? 0o755 : found.mode & 0o777;
  return { name, isDirectory: found.isDirectory(), bytes: found.size, mode, uid: found.uid, gid: found.gid };
}
