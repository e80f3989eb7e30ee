/**
 * Writes the files of secrets and configs. In: a task and the contents of its secrets and configs. Out: a directory for each task in memory (a tmpfs),
 * and the path of each file in the container. Secrets are never written to a disk: if the directory is not in memory and no tmpfs can be mounted there,
 * the task is rejected. The files are deleted with the task.
 *
 * Writable files (hosts, resolv.conf and some configs) are kept on disk, like the engine's own files. If they were in memory, a container could use them
 * to fill the host's /run.
 */
import { isUtf8 } from 'node:buffer';
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { chmod, chown, mkdir, open, readdir, readFile, rm, statfs, writeFile } from 'node:fs/promises';
import { dirname, isAbsolute, join } from 'node:path';
import { promisify } from 'node:util';
import type { ConfigReference__Output } from '../../proto/generated/docker/swarmkit/v1/ConfigReference.ts';
import { serviceOption } from '../../proto/options/service-options.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { expand } from '../../proto/syntax/template.ts';
import { writtenVolumeOf } from '../../proto/volumes/sent-files.ts';
import {
  type Attachment,
  containerOf,
  type FileMount,
  type NodeForTasks,
  templateValues,
} from '../engine/container-spec.ts';
import type { Engine, FileOwner } from '../engine/engine.ts';
import type { WireConfig, WireSecret, WireTask } from '../message-conversion.ts';

/** statfs(2)'s f_type of tmpfs and ramfs. */
const memoryFilesystems: ReadonlySet<number> = new Set([0x01021994, 0x858458f6]);
/** Where a file with a relative name is mounted. */
const targetFolders = { secret: '/run/secrets/', config: '/' };
const defaultMode = 0o444;
/** The name under which our tmpfs appears in /proc/self/mounts. */
const tmpfsName = 'shoal-files';
const run = promisify(execFile);

/** Looks up this node's secrets and configs by id. A lookup returns undefined if the managers did not send the object. */
export interface TaskSecrets {
  secret(id: string): WireSecret | undefined;
  config(id: string): WireConfig | undefined;
}

interface Reference extends Pick<ConfigReference__Output, 'file' | 'runtime'> {
  readonly kind: keyof TaskSecrets;
  readonly id: string | undefined;
  readonly name: string | undefined;
}

/** A file to write: its path in the container, and its content. */
export interface PlannedFile {
  readonly target: string;
  readonly data: Uint8Array;
  readonly uid: number;
  readonly gid: number;
  /** Permission bits. */
  readonly mode: number;
  /** Whether the container may write to the file. Such a file is kept on disk, so it must not contain a secret. */
  readonly isWritable?: boolean;
  /** Whether the file gets what other containers write. It is kept on disk too. */
  readonly isFollowed?: boolean;
  /** Whether the container's user replaces `uid` and `gid`, unless that user is root. */
  readonly isUserOwned?: boolean;
  /** Whether this file replaces a file that the engine provides. The container keeps the engine's file if SELinux would deny access to our file. */
  readonly replacesEngineFile?: boolean;
}

export interface TaskFiles {
  /** Writes a task's files, replacing any existing files, and resolves with their mounts. */
  write(taskId: string, files: readonly PlannedFile[]): Promise<readonly FileMount[]>;
  /** Overwrites the files that `write` created in place, so that a running container sees the new contents. */
  rewrite(taskId: string, files: readonly PlannedFile[]): Promise<void>;
  /** Gives the files with `isUserOwned` to `user`. */
  giveTo(taskId: string, files: readonly PlannedFile[], user: FileOwner): Promise<void>;
  remove(taskId: string): Promise<void>;
  /** Ids of the tasks that have files. */
  list(): Promise<readonly string[]>;
  /** Removes all files and the mount. */
  clear(): Promise<void>;
}

/**
 * Returns the files that a task needs for its networks. List them after the secrets and configs, because `rewrite` finds secrets and configs by
 * position.
 */
export function networkFiles(task: WireTask, attachment: Attachment): PlannedFile[] {
  if (attachment.kind === 'mode' || attachment.resolvConf === undefined) return [];
  const { target, text } = attachment.resolvConf;
  const isWritable = containerOf(task).read_only !== true;
  return [{ target, data: Buffer.from(text), uid: 0, gid: 0, mode: 0o644, isWritable }];
}

/** Lists a task's secrets, and then its configs. */
function referencesOf(task: WireTask): Reference[] {
  const { secrets = [], configs = [] } = containerOf(task);
  return [
    ...secrets.map(
      (one): Reference => ({ ...one, kind: 'secret', id: one.secret_id, name: one.secret_name }),
    ),
    ...configs.map(
      (one): Reference => ({ ...one, kind: 'config', id: one.config_id, name: one.config_name }),
    ),
  ];
}

/** Returns the versions of a task's secrets and configs as one string, for comparison. */
export function filesNamedBy(task: WireTask): string {
  const ids = referencesOf(task).map(({ id }) => id);
  return ids.join(' ');
}

/**
 * Returns the files that `task` gets. Throws `not-found` when the managers did not send a secret or config, and
 * `invalid-argument` for an invalid template.
 */
export function planFiles(task: WireTask, node: NodeForTasks, payloads: TaskSecrets): PlannedFile[] {
  const files: PlannedFile[] = [];
  const labels = task.service_annotations?.labels ?? {};
  const writable = serviceOption(labels, 'files.writable');
  const userOwned = serviceOption(labels, 'files.userOwned');
  for (const { kind, id = '', name, file, runtime } of referencesOf(task)) {
    if (runtime !== undefined && file === undefined) continue;
    const payload = payloads[kind](id);
    if (payload === undefined)
      throw new ShoalError('not-found', `${kind} ${name ?? id} is not available on this node`);
    const given = file?.name || name || '';
    const target = isAbsolute(given) ? given : targetFolders[kind] + given;
    // A writable file is on disk, and a template can insert secrets.
    const mayChange = kind === 'config' && !payload.spec?.templating?.name;
    const isWritable = mayChange && writable.includes(target);
    const isFollowed = mayChange && task.written_volumes?.includes(writtenVolumeOf(name ?? ''));
    files.push({
      target,
      data: contentOf(payload, task, node, payloads),
      ...ownership(file),
      ...(isWritable && { isWritable }),
      ...(isFollowed && { isFollowed }),
      ...((isWritable || userOwned.includes(target)) && { isUserOwned: true }),
    });
  }
  return files;
}

function ownership(file: Reference['file']) {
  const number = (text: string | undefined): number => {
    const value = Number(text || 0);
    if (Number.isInteger(value) && value >= 0) return value;
    throw new ShoalError('invalid-argument', `"${text}" is not a user or group ID: use a number`);
  };
  return { uid: number(file?.uid), gid: number(file?.gid), mode: (file?.mode ?? defaultMode) & 0o7777 };
}

function contentOf(
  { spec }: WireSecret | WireConfig,
  task: WireTask,
  node: NodeForTasks,
  payloads: TaskSecrets,
): Uint8Array {
  const data = spec?.data ?? new Uint8Array();
  const driver = spec?.templating?.name;
  if (!driver) return data;
  if (driver !== 'golang') {
    throw new ShoalError('not-supported', `template driver "${driver}" is not supported; use "golang"`);
  }
  const references = referencesOf(task);
  const insertable = references.map(
    ({ kind, id = '' }) => payloads[kind](id)?.spec?.data ?? new Uint8Array(),
  );
  const { text, own, bytes } = encodingFor([data, ...insertable]);
  const insert = (kind: Reference['kind'], target: string): string => {
    const reference = references.find((one) => one.kind === kind && own(one.file?.name ?? '') === target);
    const payload = reference && payloads[kind](reference.id ?? '');
    if (payload === undefined) throw new ShoalError('not-found', `${kind} target ${target} not found`);
    return text(payload.spec?.data);
  };
  const expanded = expand(text(data), own(templateValues(task, node)), {
    env: (name) => {
      const entry = own(containerOf(task).env ?? []).find((line) => line.startsWith(`${name}=`));
      return entry === undefined ? '' : entry.slice(name.length + 1);
    },
    secret: (target) => insert('secret', target),
    config: (target) => insert('config', target),
  });
  return bytes(expanded);
}

interface Encoding {
  readonly text: (content: Uint8Array | undefined) => string;
  /** Converts our own strings to the encoding that `text` returns. */
  readonly own: <T>(value: T) => T;
  readonly bytes: (text: string) => Uint8Array;
}

/**
 * Chooses the encoding for reading and writing templates. If any content is not UTF-8, each byte becomes one character, so that
 * no byte is lost.
 */
function encodingFor(contents: readonly Uint8Array[]): Encoding {
  const name = contents.every((content) => isUtf8(content)) ? 'utf8' : 'latin1';
  return {
    text: (content) => Buffer.from(content ?? []).toString(name),
    own: (value) => JSON.parse(Buffer.from(JSON.stringify(value)).toString(name)),
    bytes: (text) => Buffer.from(text, name),
  };
}

/** Keeps what containers have written to their files from being lost (volumes/written-files.ts). */
interface Keeper {
  renew(source: string, write: () => Promise<void>): Promise<void>;
  release<T>(taskId: string, work: () => Promise<T>): Promise<T>;
}

const noKeeper: Keeper = { renew: (_, write) => write(), release: (_, work) => work() };

/** Keeps tasks' files in memory, mounting a tmpfs if necessary. Writable files are kept on disk. */
export class TmpfsTaskFiles implements TaskFiles {
  readonly #folder: string;
  readonly #diskFolder: string;
  readonly #engine: Pick<Engine, 'describe'> | undefined;
  readonly #keeper: Keeper;
  #ready: Promise<void> | undefined;

  /**
   * `folder` (e.g. /run/shoal/files) and `diskFolder` are directories that only the agent uses. `engine` tells how user and group ids in containers map
   * to ids on the host.
   */
  constructor(folder: string, diskFolder: string, engine?: Pick<Engine, 'describe'>, keeper = noKeeper) {
    this.#keeper = keeper;
    this.#engine = engine;
    this.#folder = folder;
    this.#diskFolder = diskFolder;
  }

  async write(taskId: string, files: readonly PlannedFile[]): Promise<readonly FileMount[]> {
    if (files.length === 0) return [];
    this.#ready ??= keepInMemory(this.#folder).catch((error: unknown) => {
      this.#ready = undefined;
      throw error;
    });
    await this.#ready;
    return this.#keeper.release(taskId, () => this.#write(taskId, files));
  }

  async #write(taskId: string, files: readonly PlannedFile[]): Promise<readonly FileMount[]> {
    // The engine is asked each time, because it may have been restarted with other settings.
    const engine = await this.#engine?.describe();
    const root = engine?.remappedRoot ?? { uid: 0, gid: 0 };
    await this.#remove(taskId);
    const mounts: FileMount[] = [];
    for (const [index, file] of files.entries()) {
      if (file.replacesEngineFile && engine?.usesSelinux) continue;
      const source = this.#sourceOf(taskId, index, file);
      await mkdir(dirname(source), { recursive: true, mode: 0o700 });
      await writeFile(source, file.data, { mode: 0o600 });
      if (process.getuid?.() === 0) await chown(source, root.uid + file.uid, root.gid + file.gid);
      await chmod(source, file.mode);
      mounts.push({ source, target: file.target, ...(file.isWritable ? { isWritable: true } : {}) });
    }
    return mounts;
  }

  async rewrite(taskId: string, files: readonly PlannedFile[]): Promise<void> {
    for (const [index, file] of files.entries()) {
      // The service's labels may have changed since the file was written.
      const isWritable = existsSync(this.#sourceOf(taskId, index, { isWritable: true }));
      const source = this.#sourceOf(taskId, index, { isWritable });
      const write = () => writeInPlace(source, file);
      await (isWritable ? this.#keeper.renew(source, write) : write());
    }
  }

  async giveTo(taskId: string, files: readonly PlannedFile[], user: FileOwner): Promise<void> {
    if (process.getuid?.() !== 0) return;
    const root = (await this.#engine?.describe())?.remappedRoot ?? { uid: 0, gid: 0 };
    for (const [index, file] of files.entries())
      if (file.isUserOwned)
        await chown(this.#sourceOf(taskId, index, file), root.uid + user.uid, root.gid + user.gid);
  }

  remove(taskId: string): Promise<void> {
    return this.#keeper.release(taskId, () => this.#remove(taskId));
  }

  async #remove(taskId: string): Promise<void> {
    for (const folder of [this.#folder, this.#diskFolder])
      await rm(join(folder, taskId), { recursive: true, force: true });
  }

  async list(): Promise<readonly string[]> {
    const lists = [this.#folder, this.#diskFolder].map((folder) => readdir(folder).catch(() => []));
    return [...new Set((await Promise.all(lists)).flat())];
  }

  async clear(): Promise<void> {
    for (const taskId of await this.list()) await this.remove(taskId);
    await rm(this.#diskFolder, { recursive: true, force: true });
    await removeFromMemory(this.#folder);
    this.#ready = undefined;
  }

  #sourceOf(taskId: string, index: number, file: Pick<PlannedFile, 'isWritable' | 'isFollowed'>): string {
    return join(file.isWritable || file.isFollowed ? this.#diskFolder : this.#folder, taskId, String(index));
  }
}

/** The container's bind mount would keep pointing to the old file if it were replaced. */
async function writeInPlace(source: string, { data, mode }: PlannedFile): Promise<void> {
  const isRoot = process.getuid?.() === 0;
  if (!isRoot) await chmod(source, 0o600);
  const file = await open(source, 'r+');
  try {
    await file.truncate(data.byteLength);
    await file.write(data, 0, data.byteLength, 0);
  } finally {
    await file.close();
  }
  if (!isRoot) await chmod(source, mode);
}

/** Creates a directory that only its owner can read, and mounts a tmpfs there unless it is in memory already. */
export async function keepInMemory(folder: string): Promise<void> {
  await mkdir(folder, { recursive: true, mode: 0o700 });
  if (await isInMemory(folder)) return;
  try {
    await run('mount', ['-t', 'tmpfs', '-o', 'mode=0700,nosuid,nodev', tmpfsName, folder]);
  } catch (error) {
    throw new ShoalError(
      'failed-precondition',
      `secrets must be kept in memory, but ${folder} is on a disk and no tmpfs can be mounted there ` +
        `(${messageOf(error).split('\n')[0]}): run the daemon as root, or put its run directory on a tmpfs such as /run`,
    );
  }
  if (!(await isInMemory(folder))) {
    throw new ShoalError('failed-precondition', `${folder} is on a disk although a tmpfs was mounted there`);
  }
}

/** Undoes `keepInMemory`. */
export async function removeFromMemory(folder: string): Promise<void> {
  const mounts = await readFile('/proc/self/mounts', 'utf8').catch(() => '');
  if (mounts.includes(`${tmpfsName} ${folder} `)) await run('umount', [folder]);
  await rm(folder, { recursive: true, force: true });
}

async function isInMemory(folder: string): Promise<boolean> {
  return memoryFilesystems.has((await statfs(folder)).type);
}
