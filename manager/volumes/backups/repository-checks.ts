/**
 * Checks backup repositories one at a time, when a check is due and no upcoming backup will run it in time. In: the schedule of the checks, and the
 * backup state. Out: the results, stored in that state. The leader has a timer only while there is a backup target.
 *
 * These checks only read and take no lock, so they don't delay backups or other operations. A backup that removes data at the same time would look like
 * damage, so a result counts only if no backup has run meanwhile.
 */
import { isDeepStrictEqual } from 'node:util';
import { clusterRepository, Restic } from '../../../proto/backup/restic.ts';
import { type CheckResult, checkWithoutBackup } from '../../../proto/backup/upkeep.ts';
import type { BackupState } from '../../../proto/objects/objects.ts';
import { backupSettingsOf, checkScheduleOf } from '../../../proto/options/backup-options.ts';
import { nextRunAt } from '../../../proto/options/cron-schedule.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Timer } from '../../../proto/runtime/runtime.ts';
import type { Commit } from '../../model/store-event.ts';
import { backupCredentials } from '../../model/volumes/backup-credentials.ts';
import { afterCheck, checkBetweenBackups } from '../../model/volumes/backup-schedule.ts';
import { checkableState, withBackupState } from '../../model/volumes/backup-status.ts';
import { volumeNamed } from '../../model/volumes/claims.ts';
import type { OperationContext } from '../operations/operation-run.ts';

/** A skipped check is retried after this time. */
const longestWaitMs = 600_000;

type Context = Pick<OperationContext, 'store' | 'propose' | 'hosts' | 'clock' | 'log'>;

export class RepositoryChecks {
  readonly #context: Context;
  readonly #stopped = new AbortController();
  #timer: Timer | undefined;
  #isBusy = false;

  constructor(context: Context) {
    this.#context = context;
  }

  start(): void {
    const { store, clock } = this.#context;
    const labels = store.cluster()?.Spec.Labels;
    this.#timer?.cancel();
    if (this.#isBusy || this.#stopped.signal.aborted || !backupSettingsOf(labels)) return;
    const { text, timezone } = checkScheduleOf(labels);
    const now = clock.now();
    const waitMs = Math.min((nextRunAt(text, timezone, now) ?? Infinity) - now, longestWaitMs);
    this.#timer = clock.after(waitMs, () => void this.#checkAll());
  }

  onCommit(commit: Commit): void {
    const hasNewSettings =
      commit.kind !== 'changed' ||
      commit.events.some((event) => event.kind === 'cluster' && event.object.Spec !== event.previous?.Spec);
    if (hasNewSettings) this.start();
  }

  stop(): void {
    this.#timer?.cancel();
    this.#stopped.abort(new ShoalError('not-leader', 'this manager is no longer the leader'));
  }

  async #checkAll(): Promise<void> {
    const { store, log } = this.#context;
    this.#isBusy = true;
    for (const volume of ['', ...store.list('volume').map(({ Spec }) => Spec.Name)]) {
      if (this.#stopped.signal.aborted) return;
      await this.#checkIfDue(volume).catch((error: unknown) =>
        log.debug({ volume, error: messageOf(error) }, 'the check of a repository is postponed'),
      );
    }
    this.#isBusy = false;
    this.start();
  }

  /** The empty name stands for the cluster's own repository. */
  async #checkIfDue(name: string): Promise<void> {
    const { store, propose, clock } = this.#context;
    const now = clock.now();
    const state = checkableState(store, name, now);
    const check = state && checkBetweenBackups(state, checkScheduleOf(store.cluster()?.Spec.Labels), now);
    if (!state || check === undefined) return;
    const result = await this.#check(name, state, check).catch((error: unknown): CheckResult => {
      this.#stopped.signal.throwIfAborted();
      // A lost connection to the node says nothing about the repository, so no result is stored.
      if (isShoalError(error, 'unavailable')) throw error;
      return { error: messageOf(error) };
    });
    if (!isDeepStrictEqual(checkableState(store, name, clock.now()), state)) return;
    await propose(withBackupState(store, name, afterCheck(state, result, new Date(now).toISOString())));
  }

  /** The node that writes the backups also checks them, because other nodes may lack a directory that is the target. */
  async #check(name: string, state: BackupState, check: 'all' | number): Promise<CheckResult> {
    const { store, hosts, clock } = this.#context;
    const { signal } = this.#stopped;
    const { access } = backupCredentials(store);
    const bytes = state.LastSuccess?.Bytes ?? 0;
    const volume = volumeNamed(store, name);
    if (volume)
      return hosts.request(volume.NodeID, 'check-repository', { access, name, check, bytes }, { signal });
    const restic = new Restic({ access, repository: clusterRepository, clock, signal });
    return checkWithoutBackup(restic, check, bytes);
  }
}
