/** Examines the client's files at a mounted path, and decides whether they can be sent as configs. */

import { isUtf8 } from 'node:buffer';
import type { Stats } from 'node:fs';
import { lstat, readdir, readFile, realpath, stat } from 'node:fs/promises';
import { hostname } from 'node:os';
import { join, sep } from 'node:path';
import { messageOf, ShoalError } from '../../../../proto/runtime/errors.ts';
import {
  digestOfEntries,
  digestOfListing,
  type Entry,
  listEntries,
} from '../../../../proto/volumes/content-digest.ts';
import { pathState, readIdentity } from '../../../../proto/volumes/path-state.ts';
import { hashOf } from '../../../compose/project/project.ts';
import { isPrivate, type LocalFile, type LocalPath } from '../../../compose/project-mounts/survey.ts';

/** The size limit of a config. It also applies to a whole directory, because all its files go into one Raft log entry and stay in the managers' memory. */
const maxBytes = 1000 * 1024;
const maxSecretBytes = 500 * 1024;
/** The maximum number of files. Each file becomes a separate mount in the container. */
const maxEntries = 100;
const sqliteHeader = 'SQLite format 3\0';

/** `mayTravel` says whether to read the files for sending as configs. An unreadable path counts as data, such as a database's files. */
export async function localPath(path: string, mayTravel: boolean): Promise<LocalPath> {
  const state = await pathState(path).catch(() => undefined);
  if (!state) return { Kind: 'directory', ...(await readIdentity(path)) };
  if (state.Kind === 'missing' || !mayTravel) return state;
  const walk = new Walk(await realpath(path));
  const isSmall = await walk.add('').catch(() => false);
  return isSmall ? { ...state, files: walk.files, isText: state.Kind === 'file' && walk.isText } : state;
}

/** Returns the value of `originLabel`, or undefined if the file system has no birth times. The birth time is needed because inodes are reused. */
export async function readOrigin(directory: string): Promise<string | undefined> {
  const found = await stat(directory, { bigint: true }).catch(() => undefined);
  if (!found?.birthtimeNs) return undefined;
  return `${hashOf(`${found.ino}:${found.birthtimeNs}`)}-${hashOf(await realpath(directory))}`;
}

/** The present state of a mounted file or directory. Only `read` opens the files. */
export class LocalVersion {
  readonly checkout: string;
  /** Unlike the time of modification, the ctime also shows renames, and no program can set it back. */
  readonly changedAtMs: number;
  readonly #path: string;
  readonly #entries: readonly Entry[];
  #digest: Promise<string> | undefined;

  private constructor(path: string, entries: readonly Entry[]) {
    this.checkout = hashOf(`${hostname()}:${path}`);
    this.changedAtMs = entries.reduce((latest, { stats }) => Math.max(latest, stats.ctimeMs), 0);
    this.#path = path;
    this.#entries = entries;
  }

  static async of(path: string): Promise<LocalVersion> {
    return new LocalVersion(path, await listEntries(path).catch(unreadable(path)));
  }

  get listing(): string {
    return digestOfListing(this.#entries);
  }

  async read() {
    this.#digest ??= digestOfEntries(this.#entries).catch(unreadable(this.#path));
    return { Digest: await this.#digest, Checkout: this.checkout, ChangedAtMs: this.changedAtMs };
  }
}

function unreadable(path: string) {
  return (cause: NodeJS.ErrnoException): never => {
    const code = cause.code === 'EACCES' ? 'permission-denied' : 'failed-precondition';
    const remedy = 'Make its files readable, and stop the programs that write to them';
    throw new ShoalError(code, `can’t read ${path}: ${messageOf(cause)}. ${remedy}`, { cause });
  };
}

class Walk {
  readonly files: LocalFile[] = [];
  /** Whether the most recently read file is text. An empty file doesn't count, because a program is expected to fill it. */
  isText = false;
  readonly #root: string;
  #bytes = 0;

  constructor(root: string) {
    this.#root = root;
  }

  /** Resolves with false as soon as the files no longer fit into configs. */
  async add(name: string): Promise<boolean> {
    const path = join(this.#root, name);
    // Don't send the target of a symlink that points out of the directory, because the link resolves to a different file in the container.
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
  // Windows has no file modes. Docker Desktop shows Windows files as executable.
  const mode = process.platform === 'win32' ? 0o755 : found.mode & 0o777;
  return { name, isDirectory: found.isDirectory(), bytes: found.size, mode, uid: found.uid, gid: found.gid };
}
