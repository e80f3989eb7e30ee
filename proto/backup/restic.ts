/**
 * The adapter for restic 0.14 and later. In: a target with its credentials. Out: the snapshots of one repository, new snapshots,
 * and restored directories. Only child processes access the target, because a hanging share would block the few threads that do
 * all file operations of this process.
 */

import { isS3Target, type Retention } from '../options/backup-options.ts';
import { ShoalError } from '../runtime/errors.ts';
import { type ProgramResult, runProgram } from '../runtime/run-program.ts';
import { withTimeout } from '../runtime/runtime.ts';
import { shoal } from '../syntax/recommended-commands.ts';
import { findDamage, removeDamagedData, showsDamage } from './restic-checks.ts';
import { runLocking } from './restic-locks.ts';
import { type ResticOptions, ResticProgram } from './restic-program.ts';
import { resticFault, resticVersionOf } from './restic-version.ts';
import {
  formatTag,
  formatTags,
  parseSnapshots,
  type Snapshot,
  type SnapshotFacts,
  shortId,
} from './snapshot-tags.ts';

/** restic records a host name. This name is the same on all nodes, so moving a volume doesn't start a new series of snapshots. */
const hostName = 'shoal';
const listTimeoutMs = 45_000;
/** Limits restic's retries, because restic 0.18 keeps repeating a failed request even when the server has refused the keys. */
const listRetries = 3;
const partialStatus = 3;
const missingStatus = 10;
const outputLength = 4_000;
/** Matches the errors for a file that was removed, or replaced with a different file type, after restic had listed it. */
const vanished =
  /(no such file or directory|not a directory|too many levels of symbolic links|changed type, refusing to archive|readlink .*: invalid argument)$/i;
/**
 * restic must write a lock and an index before it can delete anything. So a repository in a directory has a reserve file, which is deleted when the
 * target is full. Its content is random, so that a compressing file system can't shrink it.
 */
const reserveFile = '"$0/shoal-reserve"';
const makeReserve = `[ -e ${reserveFile} ] || head -c 524288 /dev/urandom >${reserveFile} || rm -f ${reserveFile}`;
const unconfinedStatus = 99;
/**
 * restic opens files by path, so a task could replace a directory with a symlink to the host's files while restic reads that directory. The kernel
 * follows no symlinks on this mount, which only restic sees. Older kernels silently ignore the option.
 */
const withoutLinks = `mount -n --bind -o ro,nosymfollow "./$0" "./$0" && findmnt -no VFS-OPTIONS -M "./$0" | grep -q nosymfollow || exit ${unconfinedStatus}; exec "$@"`;

export const clusterRepository = 'cluster';
/** The only file in the snapshots of the cluster's own repository. */
export const clusterEntry = 'cluster.backup';

/** Throws 'invalid-argument' for an invalid volume name, because such a name might point to another repository. */
export function volumeRepository(name: string): string {
  if (/^[a-zA-Z0-9][\w.-]{0,254}$/.test(name)) return `volumes/${name}`;
  throw new ShoalError(
    'invalid-argument',
    `${JSON.stringify(name)} is not the name of a volume: "${shoal} volume ls" lists the names of volumes and host directories`,
  );
}

export class Restic {
  readonly location: string;
  readonly #program: ResticProgram;
  #isRepairing = false;

  constructor(options: ResticOptions) {
    this.#program = new ResticProgram(options);
    this.location = this.#program.location;
  }

  /** Returns the snapshots, oldest first, or undefined when the repository doesn't exist. */
  async snapshots(): Promise<Snapshot[] | undefined> {
    const program = this.#program;
    await this.#requireVersion();
    const suspect = isS3Target(this.location) ? 'the address and the firewall' : 'the share and its server';
    const silence = `${this.location} did not answer within ${listTimeoutMs / 1000} s: check ${suspect}`;
    const givenUp = new AbortController();
    const retries: string[] = [];
    const onErrorLine = (line: string): void => {
      if (line.includes('returned error, retrying') && retries.push(line) >= listRetries)
        givenUp.abort(program.failureOf({ status: 1, stderr: retries.join('\n') }));
    };
    const result = await withTimeout(program.options, listTimeoutMs, silence, async (late) => {
      await this.#requireDirectory(late);
      const signal = AbortSignal.any([late, givenUp.signal]);
      return program.run(['snapshots', '--json', '--no-lock'], { signal, onErrorLine });
    }).catch((error: unknown) => {
      // restic 0.18.0, which Debian 13 has, retries if the bucket is missing.
      if (givenUp.signal.aborted && retries.every((line) => /bucket does not exist/i.test(line))) return;
      throw error;
    });
    if (!result || isMissing(result)) return undefined;
    return parseSnapshots(program.outputOf(result));
  }

  /** Like `snapshots`, but creates a missing repository. */
  async open(): Promise<Snapshot[]> {
    const snapshots = await this.snapshots();
    if (!snapshots) await this.#program.createRepository();
    if (!isS3Target(this.location)) await this.#program.shell(makeReserve);
    return snapshots ?? [];
  }

  /**
   * Backs up `entry` in `directory` with its owner and mode, and returns the snapshot's id. `isCopy` means that no task writes to
   * the files and that their timestamps don't indicate changes. An unreadable file discards the snapshot, unless a task removed
   * the file.
   */
  async backup(directory: string, entry: string, facts: SnapshotFacts, isCopy: boolean): Promise<string> {
    const program = this.#program;
    // Don't pass --json: with that flag, restic 0.14 omits the reasons for errors.
    const flags = ['--host', hostName, '--tag', formatTags(facts).join(','), '--one-file-system'];
    if (isCopy || this.#isRepairing) flags.push('--force');
    let output = '';
    let hasVanished = false;
    let unread: string | undefined;
    const result = await runLocking(program, ['backup', ...flags, '--', entry], {
      directory,
      wrapper: isCopy ? [] : ['unshare', '--mount', '--propagation=slave', 'sh', '-c', withoutLinks, entry],
      position: () => output.match(/\d+ files .*, total \d+/g)?.at(-1) ?? '',
      onOutput(text) {
        output = (output + text).slice(-outputLength);
      },
      onErrorLine(line) {
        if (!line.startsWith('error: ')) return;
        if (!isCopy && vanished.test(line)) hasVanished = true;
        else unread ??= line;
      },
    });
    if (result.status === unconfinedStatus || result.stderr.startsWith('unshare:')) throw unconfined(result);
    const id = [...output.matchAll(/^snapshot ([\da-f]+) saved$/gm)].at(-1)?.[1];
    if (result.status === partialStatus && id) {
      if (hasVanished && !unread) return id;
      const left = await this.forget([id]).then(
        () => '',
        () => `; remove the incomplete snapshot with "restic forget ${id}"`,
      );
      // Shorten the middle of the line, because the reason comes after the path, which can be very long.
      const stderr = unread?.replace(/^(.{200}).+(.{200})$/, '$1…$2') ?? result.stderr;
      const message = `restic could not read all files: ${program.reasonOf({ ...result, stderr })}${left}`;
      throw new ShoalError('failed-precondition', message);
    }
    program.outputOf(result);
    if (!id) throw new ShoalError('internal', `restic reported no snapshot in ${this.location}`);
    return id;
  }

  async forget(ids: readonly string[]): Promise<void> {
    await this.#change(['forget', '--quiet', ...ids]);
  }

  /** Removes the snapshots of this cluster, stack and series that no retention rule keeps, and then prunes unreferenced data. */
  async applyRetention(retention: Retention, facts: SnapshotFacts): Promise<void> {
    const flags = retentionFlags(retention, facts);
    if (flags) await this.#change(['forget', '--quiet', '--prune', ...flags]);
  }

  /** The ids of the snapshots that `applyRetention` would remove. */
  async expired(retention: Retention, facts: SnapshotFacts): Promise<string[]> {
    const flags = retentionFlags(retention, facts);
    if (!flags) return [];
    const result = await this.#program.run(['forget', '--dry-run', '--no-lock', '--json', ...flags]);
    const groups = JSON.parse(this.#program.outputOf(result) || 'null') as
      | { remove: { id: string }[] | null }[]
      | null;
    return (groups ?? []).flatMap(({ remove }) => remove ?? []).map(({ id }) => id);
  }

  /** Removes the snapshots and all files that no snapshot needs. It rewrites no data, so it works on a full target. */
  async freeSpace(ids: readonly string[]): Promise<void> {
    if (!isS3Target(this.location)) await this.#program.shell(`rm -f ${reserveFile}`);
    if (ids.length > 0) await this.forget(ids);
    await this.#change(['prune', '--quiet', '--max-repack-size', '0']);
    if (!isS3Target(this.location)) await this.#program.shell(makeReserve);
  }

  /** Returns a sentence that describes any damage. `subset` is the part of the data to read, such as 2/7. The default is all data. */
  async findDamage(subset?: string, { locks = true } = {}): Promise<string | undefined> {
    const damage = await findDamage(this.#program, subset, locks);
    return damage && `${this.location}: ${damage.reason}`;
  }

  /** Removes damaged data. The next backup then reads all files, and saves the removed data again if the files still have it. */
  async removeDamagedData(): Promise<void> {
    await removeDamagedData(this.#program);
    this.#isRepairing = true;
  }

  /** Whether the snapshot needs data that the index doesn't list. */
  async lacksData(id: string): Promise<boolean> {
    const result = await this.#program.run(['stats', '--no-lock', '--mode', 'raw-data', id]);
    if (result.status !== 0 && /\b(blob|id) \S+ not found/.test(result.stderr)) return true;
    this.#program.outputOf(result);
    return false;
  }

  /**
   * Writes a snapshot's entry into `directory`, and reads it again to verify it. It takes no lock, because the target may be
   * read-only, full, or locked by the lost node whose data is being restored. A concurrent prune can at worst make the restore
   * fail. Throws 'corrupted' when data of the snapshot is damaged or missing.
   */
  async restore(id: string, directory: string): Promise<void> {
    const args = ['restore', '--no-lock', '--quiet', '--verify', '--target', directory, id];
    const program = this.#program;
    let damage: string | undefined;
    const result = await program.run(args, {
      onErrorLine(line) {
        if (showsDamage(program, line)) damage ??= line.replace(/^ignoring error for /, '');
      },
    });
    if (result.status === 0) return;
    // An old restic may try, because it can read the repositories that it created.
    await this.#requireVersion();
    if (!damage) throw program.failureOf(result);
    const reason = program.reasonOf({ ...result, stderr: damage });
    throw new ShoalError('corrupted', `snapshot ${shortId(id)} in ${this.location} is damaged: ${reason}`);
  }

  async #change(args: readonly string[]): Promise<void> {
    this.#program.outputOf(await runLocking(this.#program, args));
  }

  async #requireVersion(): Promise<void> {
    const { clock, signal } = this.#program.options;
    const { stdout } = await runProgram(['restic', 'version'], { clock, signal });
    const fault = resticFault(resticVersionOf(stdout));
    if (fault) throw new ShoalError('failed-precondition', fault);
  }

  /** The target directory must exist. If a share is not mounted, restic would create the directory and fill the node's own disk. */
  async #requireDirectory(signal: AbortSignal): Promise<void> {
    const { access, clock } = this.#program.options;
    if (isS3Target(access.target)) return;
    const { status } = await runProgram(['/bin/sh', '-c', 'test -d "$0"', access.target], { clock, signal });
    if (status === 0) return;
    const message = `the backup target ${access.target} is not a directory on this machine: mount or create it`;
    throw new ShoalError('failed-precondition', message);
  }
}

/** Returns restic's flags for the retention rules, or undefined when all snapshots are kept. */
function retentionFlags(
  retention: Retention,
  { cluster, stack, series }: SnapshotFacts,
): string[] | undefined {
  const rules = Object.entries(retention).map(([rule, count]) => `--keep-${rule}=${count}`);
  const tags = [formatTag('cluster', cluster), formatTag('stack', stack), formatTag('series', series)];
  return rules.length > 0 ? ['--tag', tags.join(','), '--group-by', 'host', ...rules] : undefined;
}

function unconfined({ stderr }: ProgramResult): ShoalError {
  return new ShoalError(
    'failed-precondition',
    `the backup mode live needs a mount that does not follow symbolic links, which requires root, Linux 5.10 and util-linux 2.37 or newer${stderr && ` (${stderr.split('\n')[0]})`}: upgrade the node, or remove the label shoal.backup.mode`,
  );
}

/** Before 0.17, restic exits with status 1 for every error. */
function isMissing({ status, stderr }: ProgramResult): boolean {
  const missing = /unable to open config file: .*(no such file or directory|(key|bucket) does not exist)/i;
  return status === missingStatus || (status === 1 && missing.test(stderr));
}
