/**
 * The adapter for the engine's bind mounts of mirrors. It runs the steps of engine-mount.sh.
 *
 * The engine counts a volume's users, and mounts it only for the first. After a crash or a forced unmount, that count can be wrong, and the engine
 * gives containers the bare directory below the mount point. So only the kernel is asked what is mounted.
 */
import { readFileSync } from 'node:fs';
import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { runProgram } from '../../../proto/runtime/run-program.ts';
import { type Clock, withTimeout } from '../../../proto/runtime/runtime.ts';
import { formatDurationMs } from '../../../proto/syntax/duration.ts';
import { dataDirectoryOf, type MirrorEntry } from './devices.ts';
import { bareDirectoryNotice, drbdMajor, minorOf } from './drbd-text.ts';

/** The steps take a fraction of a second, unless they have to copy files to another disk. */
const limitMs = 30_000;
const copyLimitMs = 3_600_000;

export interface EngineMount {
  readonly entry: MirrorEntry;
  /** The directory that the engine gives to containers. */
  readonly mountPoint: string;
}

export class EngineMounts {
  readonly #clock: Clock;
  readonly #deviceNumberOf: (entry: MirrorEntry) => string;
  /** The script is read only once, because an upgrade replaces its file while this process runs. */
  #script: string | undefined;

  /** `deviceNumberOf` returns MAJOR:MINOR of the device that has a mirror's data. */
  constructor(clock: Clock, deviceNumberOf = (entry: MirrorEntry) => `${drbdMajor}:${minorOf(entry)}`) {
    this.#clock = clock;
    this.#deviceNumberOf = deviceNumberOf;
  }

  /** Creates the mount point, if a forced unmount has removed it. */
  async ensureMountPoint(mount: EngineMount): Promise<void> {
    await stat(mount.mountPoint).catch(() => this.#run('create', mount));
  }

  /**
   * Resolves when the mount point shows the mirror's device, with whether it had to add a mount. A container must refer to the volume, so that
   * the engine can't remove the volume meanwhile.
   */
  async bind(mount: EngineMount): Promise<boolean> {
    return (await this.#run('bind', mount)).includes('added');
  }

  /** Removes the mount that `bind` has added for a container, unless the engine has started the container without a mount of its own. */
  async unbind(mount: EngineMount, containerId: string): Promise<void> {
    await this.#run('unbind', mount, [containerId]);
  }

  /** Removes the second mount that an interrupted start has left. */
  async leaveOneMount(mount: EngineMount): Promise<void> {
    await this.#run('leave-one-mount', mount);
  }

  /** Returns those of the containers that run on the bare directory. */
  usersOfBareDirectory(mount: EngineMount, containerIds: readonly string[]): Promise<string[]> {
    return this.#run('find-users', mount, containerIds);
  }

  /** Moves the files of the bare directory to a new directory, because the engine would delete them with its volume. */
  async keepFiles(mount: EngineMount): Promise<void> {
    await this.#run('keep-files', mount);
  }

  /** Returns the directories that `keepFiles` has made, the oldest first. */
  async keptDirectories(entry: MirrorEntry): Promise<string[]> {
    const folder = keptFolderOf(entry);
    const names = await readdir(folder).catch(() => []);
    return names
      .filter((name) => !name.startsWith('.'))
      .sort()
      .map((name) => join(folder, name));
  }

  /** Resolves with the lines that the step has printed. */
  async #run(
    step: 'create' | 'bind' | 'unbind' | 'leave-one-mount' | 'find-users' | 'keep-files',
    { entry, mountPoint }: EngineMount,
    containerIds: readonly string[] = [],
  ): Promise<string[]> {
    this.#script ??= readFileSync(new URL('./engine-mount.sh', import.meta.url), 'utf8');
    const namespace = step === 'keep-files' ? ['unshare', '--mount', '--propagation', 'private'] : [];
    const command = [...namespace, 'sh', '-c', this.#script, 'engine-mount.sh', step, ...containerIds];
    const environment = {
      NAME: entry.name,
      DATA: dataDirectoryOf(entry),
      DEVICE_NUMBER: this.#deviceNumberOf(entry),
      MOUNT_POINT: mountPoint,
      NOTICE: bareDirectoryNotice,
      KEPT: keptFolderOf(entry),
    };
    const options = { clock: this.#clock, environment };
    const timeoutMs = step === 'keep-files' ? copyLimitMs : limitMs;
    const failure = `the check of the mount of volume ${entry.name} failed`;
    const late = `${failure}, because it did not end within ${formatDurationMs(timeoutMs)}: run "dmesg" on the host to see why`;
    const { status, stdout, stderr } = await withTimeout(options, timeoutMs, late, (signal) =>
      runProgram(command, { ...options, signal }, 'util-linux'),
    );
    if (status !== 0) throw new ShoalError('failed-precondition', `${failure}: ${stderr.split('\n').at(-1)}`);
    return stdout.split('\n').filter(Boolean);
  }
}

/** The folder is in the engine's directory but in no volume, so that a move is a rename, and no prune deletes the files. */
function keptFolderOf({ folder, name }: MirrorEntry): string {
  return join(folder, '../../shoal-unreplicated', name);
}
