/** Judges a backup that may have saved only a part. In: the outcome of each part. Out: the operation's error, and each volume's backup state. Pure. */
import type { MountWarning } from '../../../proto/api/volumes.ts';
import type { BackupState, Volume } from '../../../proto/objects/objects.ts';
import { capital, nounWithNames } from '../../../proto/syntax/wording.ts';
import type { FailedVolume, SavedVolume } from '../../../proto/volumes/backup-requests.ts';
import type { BackupOperation } from '../../model/volumes/backup-policy.ts';
import { afterCheck, afterFailure, afterSuccess } from '../../model/volumes/backup-schedule.ts';

export interface BackupResult {
  readonly saved: SavedVolume[];
  readonly failed: FailedVolume[];
  /** The mounts that no backup can save. */
  readonly unsaved: MountWarning[];
  /** The outcome of a dump that stands for no volume. `name` is its repository. */
  dump?: SavedVolume | FailedVolume;
}

/** Names everything that was not saved. Returns undefined if the backup is complete. */
export function errorOf(result: BackupResult): string | undefined {
  const { saved, failed, dump } = result;
  const reasons = [...Map.groupBy(failed, ({ error }) => error)];
  const isTotal = saved.length === 0 && reasons.length === 1;
  const ofVolumes = reasons.map(([error, volumes]) => {
    const names = nounWithNames(
      'volume',
      volumes.map(({ name }) => name),
    );
    return isTotal ? error : `${names} could not be saved: ${error}`;
  });
  if (failed.length > 0 && dump && 'snapshot' in dump)
    ofVolumes.push(
      `the dump is saved in ${dump.name}, as snapshot ${dump.snapshot}. To save it instead of the database's files, name the database's mount in the label shoal.backup.dump-of`,
    );
  return [...ofVolumes, ...gapsOf(result)].join('; ') || undefined;
}

/** Describes the missing data that has no record in which its failure could be stored. */
function gapsOf({ unsaved, dump }: BackupResult): string[] {
  return [
    ...(dump && 'error' in dump ? [`the dump could not be saved: ${dump.error}`] : []),
    ...unsaved.map(({ Service, Message, Remedy }) => `in service ${Service}, ${Message}. ${capital(Remedy)}`),
  ];
}

export function stateAfter(
  { Spec, Backup }: Volume,
  { ID, StartedAt, IsScheduled }: BackupOperation,
  result: BackupResult,
  now: number,
  lostHost?: string,
): BackupState {
  const isOwn = ({ name }: { readonly name: string }) => name === Spec.Name;
  const saved = result.saved.find(isOwn);
  if (!saved)
    return afterFailure(Backup, result.failed.find(isOwn)?.error ?? '', IsScheduled === true, now, lostHost);
  const { snapshot, bytes, pausedMs, warning, check } = saved;
  const { dump } = result;
  const LastSuccess = {
    At: StartedAt,
    Snapshot: snapshot,
    Bytes: bytes,
    OperationID: ID,
    ...(pausedMs !== undefined && { PausedMs: pausedMs }),
    ...(warning !== undefined && { Warning: warning }),
    ...(dump &&
      'snapshot' in dump && { Dump: { Name: dump.name, Snapshot: dump.snapshot, Bytes: dump.bytes } }),
  };
  const checked = afterCheck(Backup ?? {}, check, StartedAt);
  const gaps = gapsOf(result).join('; ');
  // A failed dump leaves the run due, so it is tried again. That would not help a mount that can't be saved.
  if (dump && 'error' in dump)
    return afterFailure({ ...checked, LastSuccess }, gaps, IsScheduled === true, now);
  const succeeded = afterSuccess(checked, LastSuccess, now);
  return gaps ? afterFailure(succeeded, gaps, false, now) : succeeded;
}
