/**
 * Records the staging directories and paused containers of the backups and copies in progress, and cleans up after a daemon that
 * was killed. The file exists only meanwhile.
 */

import { mkdir, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import pLimit from 'p-limit';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { readRebuildableJsonFile, writeJsonFile } from '../../../proto/runtime/json-file.ts';
import { runProgram } from '../../../proto/runtime/run-program.ts';
import { takingTurns } from '../../../proto/runtime/turns.ts';
import type { VolumeContext } from '../handler-types.ts';
import type { RecordedData } from './data-directories.ts';

/** The context of one backup, restore or copy. */
export interface BackupContext extends VolumeContext {
  readonly journal: Journal;
  readonly signal: AbortSignal;
}

interface Entry {
  readonly directories?: readonly string[];
  readonly containers?: readonly string[];
}

const stagingName = /\/shoal-backup-[\da-f]+$/;

export class Journal {
  readonly #context: VolumeContext;
  readonly #path: string;
  readonly #entries = new Set<Entry>();
  readonly #writes = pLimit(1);
  readonly #inTurn = takingTurns();

  constructor(context: VolumeContext) {
    this.#context = context;
    this.#path = join(context.dataDir, 'backups-in-progress.json');
    // A simulated engine has no files to back up.
    if (context.engine.pauses) void this.#writes(() => this.#recover());
  }

  /**
   * Runs `work` with a new directory beside each data directory. There the new directory is on the same disk, is hidden from containers, and is removed
   * with the volume. For a host directory, the new directory is created in the daemon's directory instead.
   */
  withDirectories<T>(
    beside: readonly Pick<RecordedData, 'directory' | 'isOfHost' | 'mirrorFolder'>[],
    work: (directories: string[]) => Promise<T>,
  ): Promise<T> {
    const { random, dataDir } = this.#context;
    const directories = beside.map(({ directory, isOfHost, mirrorFolder }) =>
      join(
        isOfHost ? dataDir : (mirrorFolder ?? dirname(directory)),
        `shoal-backup-${Buffer.from(random.bytes(6)).toString('hex')}`,
      ),
    );
    return this.#during({ directories }, async () => {
      try {
        for (const directory of directories) await mkdir(directory, { mode: 0o700 });
        return await work(directories);
      } finally {
        await this.#remove(directories);
      }
    });
  }

  /** Runs `work` when no other backup or copy may pause these containers, because the end of that pause would resume them too early. */
  inTurnFor<T>(containers: readonly string[], work: () => Promise<T>): Promise<T> {
    // A fixed order prevents deadlocks.
    const [first, ...others] = containers.toSorted();
    return first === undefined ? work() : this.#inTurn(first, () => this.inTurnFor(others, work));
  }

  /** Records the containers in the journal while `work` pauses and resumes them. */
  withPaused<T>(containers: readonly string[], work: () => Promise<T>): Promise<T> {
    return this.#during({ containers }, work);
  }

  async #during<T>(entry: Entry, work: () => Promise<T>): Promise<T> {
    this.#entries.add(entry);
    try {
      await this.#write();
      return await work();
    } finally {
      this.#entries.delete(entry);
      await this.#write().catch(() => {});
    }
  }

  #write(): Promise<void> {
    return this.#writes(async () => {
      try {
        if (this.#entries.size > 0) await writeJsonFile(this.#path, [...this.#entries]);
        else await rm(this.#path, { force: true });
      } catch (cause) {
        throw new ShoalError('internal', `${this.#path} can't be written: ${messageOf(cause)}`, { cause });
      }
    });
  }

  async #recover(): Promise<void> {
    const { engine, log } = this.#context;
    try {
      const consequence = 'check for paused containers, and for directories shoal-backup-* beside volumes';
      const entries = await readRebuildableJsonFile<Entry[]>(this.#path, log, consequence);
      if (!entries) return;
      log.info({}, 'cleaning up after a backup that was interrupted');
      await engine.pauses?.resume(entries.flatMap(({ containers = [] }) => containers));
      await this.#remove(
        entries.flatMap(({ directories = [] }) => directories).filter((path) => stagingName.test(path)),
      );
      await rm(this.#path, { force: true });
    } catch (error) {
      log.warn({ error: messageOf(error) }, 'can’t clean up after a backup that was interrupted');
    }
  }

  /** Removes the directories with `rm`, so that deleting millions of files does not burden this process. */
  async #remove(directories: readonly string[]): Promise<void> {
    const { clock, log } = this.#context;
    const { status, stderr } = await runProgram(['rm', '-rf', '--', ...directories], { clock }, 'coreutils');
    if (status !== 0)
      log.warn({ directories, error: stderr }, 'staging directories of a backup can’t be removed');
  }
}
