/**
 * Manages the host directories and single files that the cluster treats as volumes, including their staging directories and old copies. In: the leader's requests. Out: a
 * file with the directories' names, paths and markers. LocalVolumes lists these directories together with the engine's volumes. This file never deletes
 * a directory that holds a user's data.
 */
import { readFileSync } from 'node:fs';
import { mkdir, readdir, rmdir, stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import pLimit from 'p-limit';
import { type Labels, stackLabel } from '../../proto/objects/objects.ts';
import type { VolumeMarker } from '../../proto/objects/volume.ts';
import { flushDirectory, renameDurably } from '../../proto/runtime/durable-file.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { writeJsonFile } from '../../proto/runtime/json-file.ts';
import { runProgram } from '../../proto/runtime/run-program.ts';
import { type ClockAndLog, type Log, withTimeout } from '../../proto/runtime/runtime.ts';
import { directoryName, hostPathLabel, isOfSystem, isWithin } from '../../proto/syntax/host-directory.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { oldCopyLabel, oldCopyName, stagingLabel, timeOfOldCopy } from '../../proto/volumes/copy-names.ts';
import type { PathState } from '../../proto/volumes/host-paths.ts';
import { pathState } from '../../proto/volumes/path-state.ts';
import type { VolumeRequestOf } from '../../proto/volumes/requests.ts';
import type { StagingNeeds } from '../../proto/volumes/transfer-requests.ts';
import type { ContainerMount, EngineHost, EngineVolume } from '../engine/engine-volumes.ts';
import { isOnNetwork, mountTable } from './mount-table.ts';

/** This timeout is long enough for a disk to spin up. */
const answerTimeoutMs = 30_000;
const watchIntervalMs = 10_000;

interface Entry {
  /** The path as the tasks mount it. */
  readonly path: string;
  readonly labels: Labels;
  readonly marker?: VolumeMarker | undefined;
  /** Set when the path is a single file. For a staging volume, it is set when the only file in `_data` is the staged data. */
  readonly isFile?: true | undefined;
  /** Whether a file system was mounted on the directory when it last had data. */
  readonly isMountPoint?: boolean;
  /** Whether the path is on a network file system now. Absent if the directory is treated as the node's own in either case. */
  readonly isShared?: boolean;
  /** Set only for a staging volume. `folder` contains the staged `_data`, and `replaces` is the sibling directory that this data will replace. */
  readonly staging?: { readonly folder: string; readonly replaces: string };
}

export interface HostDirectoriesOptions extends ClockAndLog {
  readonly dataDir: string;
  readonly host: Pick<EngineHost, 'sharesFiles'>;
}

function refuse(message: string): never {
  throw new ShoalError('failed-precondition', message);
}

export class HostDirectories {
  readonly #options: HostDirectoriesOptions;
  /** Like the markers of volumes, this file is kept when the node leaves its cluster. */
  readonly #file: string;
  readonly #writes = pLimit(1);
  #entries: ReadonlyMap<string, Entry>;
  /** The names of the directories that were missing at the last check. They may reappear, for example when a disk is mounted. */
  readonly #missing = new Set<string>();
  #onChange = () => {};

  constructor(options: HostDirectoriesOptions) {
    this.#options = options;
    this.#file = join(options.dataDir, 'host-directories.json');
    this.#entries = storedEntries(this.#file, options.log);
  }

  has(name: string): boolean {
    return this.#entries.has(name);
  }

  /** Lists the directories that are not missing. It doesn't access them, so a hung file server does not delay reports. */
  list(): EngineVolume[] {
    return [...this.#entries].flatMap(([name, entry]) =>
      this.#missing.has(name) ? [] : volumeOf(name, entry),
    );
  }

  /** Calls `onChange` when a directory disappears or reappears. Returns a function that stops watching. */
  watch(onChange: () => void): () => void {
    const { clock, log } = this.#options;
    this.#onChange = onChange;
    const pending = new Set<string>();
    const checkAll = () => {
      timer = clock.after(watchIntervalMs, checkAll);
      for (const name of [...this.#entries.keys()].filter((one) => !pending.has(one))) {
        pending.add(name);
        void this.inspect(name)
          .catch((error) => log.debug({ name, reason: messageOf(error) }, 'a directory can’t be examined'))
          .finally(() => pending.delete(name));
      }
    };
    let timer = clock.after(0, checkAll);
    return () => timer.cancel();
  }

  async inspect(name: string): Promise<EngineVolume | undefined> {
    const entry = this.#entries.get(name);
    if (!entry) return undefined;
    const directory = entry.staging
      ? await this.#resolve(join(entry.staging.folder, '_data'))
      : await this.#examine(name, entry);
    return { ...volumeOf(name, entry), ...(directory && { directory }) };
  }

  /** Records whether the directory is missing. An empty mount point counts as missing when its disk is not mounted. */
  async #examine(name: string, entry: Entry): Promise<string | undefined> {
    const isShared = entry.isShared === undefined ? undefined : await this.#isShared(entry.path);
    if (isShared !== entry.isShared) {
      await this.#change(name, (stored) => stored && { ...stored, isShared: isShared === true });
      this.#onChange();
    }
    if (isShared) {
      if (this.#missing.delete(name)) this.#onChange();
      return undefined;
    }
    const found = await (entry.isFile ? this.#resolveFile(entry.path) : this.#resolve(entry.path));
    const isMountPoint = found !== undefined && (await mountPoints()).includes(found);
    const lacksDisk =
      found && entry.isMountPoint && !isMountPoint && (await pathState(found)).Kind === 'empty';
    const directory = lacksDisk ? undefined : found;
    if (entry !== this.#entries.get(name)) return directory;
    if (!directory !== this.#missing.has(name)) {
      if (directory) this.#missing.delete(name);
      else if (oldCopyLabel in entry.labels && !entry.marker) await this.remove(name);
      else this.#missing.add(name);
      this.#onChange();
    }
    if (directory && isMountPoint !== Boolean(entry.isMountPoint))
      await this.#change(name, (stored) => stored && { ...stored, isMountPoint });
    return directory;
  }

  /** A path that is a file, or doesn't exist yet, is on the file system of the directory above it. */
  async #isShared(path: string): Promise<boolean> {
    const found = await this.#resolve(path);
    if (found) return isOnNetwork(await mountTable(), found);
    return dirname(path) !== path && this.#isShared(dirname(path));
  }

  async add({
    name,
    path,
    labels,
    contents,
    mayBeFile,
    mayBeShared,
  }: VolumeRequestOf<'add-directory'>): Promise<void> {
    await this.#requireHostFiles();
    if (mayBeShared && (await this.#isShared(path))) {
      await this.#change(name, (entry) => (entry?.isShared ? entry : { path, labels, isShared: true }));
      this.#missing.delete(name);
      return;
    }
    const isFile = mayBeFile && (await this.#resolveFile(path)) ? true : undefined;
    if (contents === 'none' && !isFile && !(await this.#resolve(path)))
      await mkdir(path, { recursive: true }).catch((error) => refuse(messageOf(error)));
    const directory = await this.#resolve(path);
    const holdsData = isFile || (contents && directory && (await pathState(directory)).Kind === 'directory');
    if (contents === 'data' && !holdsData)
      refuse(`${path} is missing or empty. Copy the data there, or add --empty to start without data`);
    if (contents === 'none' && holdsData)
      refuse(`${path} holds data. Leave out --empty to use that data, or move it away first`);
    if (!directory && !isFile) refuse(`${path} is neither a directory nor a regular file`);
    await this.#change(name, (entry) => {
      if (entry?.path !== path || entry.isFile !== isFile)
        return { path, labels, isFile, ...(mayBeShared && { isShared: false }) };
      return contents ? { ...entry, isMountPoint: false } : entry;
    });
    await this.inspect(name);
  }

  /** Resolves with false when the name is unknown. */
  async writeMarker(name: string, marker: VolumeMarker | undefined): Promise<boolean> {
    return (await this.#change(name, (entry) => entry && { ...entry, marker })) !== undefined;
  }

  /** Unregisters the name. The directory's data is deleted only if it is a staging volume. */
  async remove(name: string): Promise<void> {
    const { staging } = this.#entries.get(name) ?? {};
    if (staging) {
      const command = ['rm', '-rf', '--one-file-system', '--', staging.folder];
      const { status, stderr } = await runProgram(command, this.#options, 'coreutils');
      if (status !== 0) refuse(`${staging.folder} can't be removed: ${stderr}`);
    }
    await this.#change(name, () => undefined);
  }

  /**
   * Returns a function that tests whether a mount gives a container access to the directory `name`. This also works for a directory that is only staged
   * so far. Returns undefined for unknown names.
   */
  async mountTest(name: string): Promise<((mount: ContainerMount) => boolean) | undefined> {
    const entries = this.#entries;
    const { path } =
      entries.get(name) ?? [...entries.values()].find(({ labels }) => labels[stagingLabel] === name) ?? {};
    if (!path) return undefined;
    const paths = [path, (await this.#resolve(path)) ?? path];
    return (mount) => {
      const source = mount.name ? entries.get(mount.name)?.path : mount.source;
      // A tmpfs has an empty source.
      if (!source) return false;
      // Ignore mounts of system paths: monitoring and management tools mount / or /var, and must not be paused for each backup.
      const writesAround = (own: string) => mount.isWritable && !isOfSystem(source) && isWithin(source, own);
      return paths.some((own) => isWithin(own, source) || writesAround(own));
    };
  }

  /** Creates a staging folder beside the host directory, because a rename needs both on the same file system. */
  async createStaging(
    staging: string,
    labels: Labels,
    { path, isForced }: NonNullable<StagingNeeds['directory']>,
  ) {
    await this.#requireHostFiles();
    const entries = this.#entries;
    const replaces =
      (await this.#resolve(path)) ?? (await this.#resolveFile(path)) ?? (await this.#placeOfMissing(path));
    if (isOfSystem(replaces) || isWithin(replaces, this.#options.dataDir))
      refuse(
        `${replaces} belongs to the system, so it can't be replaced: restore with --as NAME, and copy the files`,
      );
    const mountPoint = (await mountPoints()).find((one) => isWithin(replaces, one));
    if (mountPoint)
      refuse(
        `${mountPoint} is a mount point, so ${path} can't be replaced. Change the service to mount a directory below the mount point, or copy the files by hand (docs/volumes.md#directories)`,
      );
    const isKnown = entries.get(labels[stagingLabel] ?? '')?.path === path;
    if (!isForced && !isKnown && hasData(await pathState(replaces)))
      refuse(`${path} holds other data. With --force, that data is kept as ${replaces}.old-DATE-TIME`);
    const folder = join(dirname(replaces), `.${staging}`);
    // Save the entry first, so that the leader can still request the folder's removal after a crash.
    await this.#change(staging, () => ({ path, labels, staging: { folder, replaces } }));
    await mkdir(folder, { recursive: true, mode: 0o700 });
    await mkdir(join(folder, '_data'), { recursive: true });
    await flushDirectory(dirname(folder));
  }

  /** Says what the data of a staging volume is. Throws if a file would replace a directory with data, or the reverse. */
  async setStagedKind(name: string, kind: 'file' | 'directory'): Promise<void> {
    const { path, staging } = this.#entries.get(name) ?? {};
    if (!staging) return;
    const present = await pathState(staging.replaces);
    if (hasData(present) && present.Kind !== kind)
      refuse(
        `${path} is a ${present.Kind}, and the new data is a ${kind}. To replace it, move it away first`,
      );
    await this.#change(name, (entry) => entry && { ...entry, isFile: kind === 'file' || undefined });
  }

  /** Returns the directory or file that will replace the host path. Returns undefined once a file has done that. */
  async stagedPath(name: string): Promise<string | undefined> {
    const { staging, isFile } = this.#entries.get(name) ?? {};
    if (!staging) return undefined;
    const data = join(staging.folder, '_data');
    return isFile ? (await readdir(data)).map((file) => join(data, file))[0] : data;
  }

  /** Moves the directory aside, and renames the staged directory into its place. It can resume after a crash at any point. */
  async activate(name: string, stagingName: string, marker: VolumeMarker): Promise<void> {
    const { path, labels: stagedLabels = {}, staging, isFile } = this.#entries.get(stagingName) ?? {};
    const { [stagingLabel]: _, ...labels } = stagedLabels;
    if (!path || !staging || !(await exists(staging.folder)))
      throw new ShoalError('not-found', `the staging directory of ${name} was removed`);
    const { replaces } = staging;
    const staged = await this.stagedPath(stagingName);
    // If the staged data is missing, it was already renamed before a crash.
    if (staged && (await exists(staged))) {
      await this.#keepAsOld(replaces);
      await renameDurably(staged, replaces);
    }
    await flushDirectory(dirname(replaces));
    await this.#addOldCopies(replaces, name, labels);
    await this.#change(name, () => ({ path, labels, marker, isFile }));
    this.#missing.delete(name);
  }

  async #keepAsOld(directory: string): Promise<void> {
    // This succeeds only for an empty directory.
    await rmdir(directory).catch(() => {});
    for (let timeMs = this.#options.clock.now(); await exists(directory); timeMs += 1_000) {
      const old = join(dirname(directory), oldCopyName(basename(directory), timeMs));
      if (!(await exists(old))) await renameDurably(directory, old);
    }
  }

  /** Registers the old copies under volume names, so that the managers can list and measure them. */
  async #addOldCopies(directory: string, name: string, labels: Labels): Promise<void> {
    for (const file of await readdir(dirname(directory))) {
      const timeMs = timeOfOldCopy(file);
      if (timeMs === undefined || file !== oldCopyName(basename(directory), timeMs)) continue;
      const path = join(dirname(directory), file);
      const isFile = (await this.#resolveFile(path)) ? true : undefined;
      const old: Entry = { path, isFile, labels: { ...labels, [oldCopyLabel]: name } };
      await this.#change(directoryName(labels[stackLabel] ?? 'host', old.path), (entry) => entry ?? old);
    }
  }

  async #placeOfMissing(path: string): Promise<string> {
    const command = ['sh', '-c', '[ ! -e "$1" ] && [ ! -L "$1" ]', 'sh', path];
    const { status } = await runProgram(command, this.#options);
    if (status !== 0) refuse(`${path} is neither a directory nor a regular file: move it away`);
    await mkdir(dirname(path), { recursive: true }).catch((error) => refuse(messageOf(error)));
    return join((await this.#resolve(dirname(path))) ?? dirname(path), basename(path));
  }

  /**
   * Resolves symlinks as a bind mount does. This runs in a shell before this process accesses the path, so that a hung file server blocks only the
   * shell. `stat -f` contacts the file server even when the directory is cached.
   */
  #resolve(path: string): Promise<string | undefined> {
    return this.#printedPath('cd -P -- "$1" && { stat -f . >/dev/null; pwd -P; }', path);
  }

  #resolveFile(path: string): Promise<string | undefined> {
    return this.#printedPath('[ -f "$1" ] && { stat -f -- "$1" >/dev/null; readlink -f -- "$1"; }', path);
  }

  async #printedPath(script: string, path: string): Promise<string | undefined> {
    const { clock } = this.#options;
    const command = ['sh', '-c', script, 'sh', path];
    const silence = `the file system of ${path} does not answer: check its server`;
    const { status, stdout } = await withTimeout({ clock }, answerTimeoutMs, silence, (signal) =>
      runProgram(command, { clock, signal }),
    );
    return status === 0 ? stdout.slice(0, -1) : undefined;
  }

  async #requireHostFiles(): Promise<void> {
    if (!(await this.#options.host.sharesFiles()))
      refuse('shoald runs where it can’t see the host’s files, such as in a container');
  }

  #change(name: string, next: (entry: Entry | undefined) => Entry | undefined): Promise<Entry | undefined> {
    return this.#writes(async () => {
      const entries = new Map(this.#entries);
      const entry = next(entries.get(name));
      if (entry === entries.get(name)) return entry;
      if (entry) entries.set(name, entry);
      else entries.delete(name);
      await writeJsonFile(this.#file, Object.fromEntries(entries));
      this.#entries = entries;
      return entry;
    });
  }
}

/** Read the file synchronously. If a report were sent without the directories, the managers would consider them lost. */
function storedEntries(file: string, log: Log): Map<string, Entry> {
  try {
    return new Map(Object.entries(JSON.parse(readFileSync(file, 'utf8'))));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT')
      log.warn(
        { file, reason: messageOf(error) },
        `the list of directories is damaged: run "${shoal} volume assign" for each directory of this node`,
      );
    return new Map();
  }
}

function volumeOf(
  name: string,
  { path, labels, marker, staging, isFile, isShared = false }: Entry,
): EngineVolume {
  if (staging || isShared) return { name, labels, isExternal: isShared };
  return {
    name,
    labels: { ...labels, [hostPathLabel]: path },
    isExternal: false,
    hostPath: path,
    ...(isFile && { isFile }),
    ...(marker && { marker }),
  };
}

function hasData({ Kind }: PathState): boolean {
  return Kind === 'directory' || Kind === 'file';
}

function exists(path: string): Promise<boolean> {
  return stat(path).then(Boolean, (error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') return false;
    throw error;
  });
}

async function mountPoints(): Promise<string[]> {
  return (await mountTable()).map(({ point }) => point);
}

/**
 * Throws when another file system is mounted inside a host directory. Copies never cross file system boundaries, so a copy would lack files that the
 * containers see.
 */
export async function requireOneFileSystem({ hostPath, directory }: EngineVolume): Promise<void> {
  if (!hostPath || !directory) return;
  const inner = (await mountPoints()).find((one) => one !== directory && isWithin(directory, one));
  if (inner)
    refuse(
      `a copy of ${hostPath} would not include the file system that is mounted at ${inner}. Give the service separate mounts for that file system and for the directories next to it. The label shoal.backup.exclude leaves that file system out of backups`,
    );
}
