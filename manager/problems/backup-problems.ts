/** Finds backups that failed, are overdue or can't run, and repositories that are damaged or could not be checked. Pure. */
import type { BackupStatus } from '../../proto/api/backups.ts';
import type { Problem, ProblemObject, Remedy } from '../../proto/api/problems.ts';
import { leastKeyLength } from '../../proto/backup/backup-file.ts';
import { clusterKeyVariable } from '../../proto/backup/backup-secret.ts';
import type { Service } from '../../proto/objects/objects.ts';
import { backupSettingsOf } from '../../proto/options/backup-options.ts';
import { readOnly } from '../../proto/problems/remedies.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { problemOf, serviceObject, theCluster } from '../model/problem.ts';
import type { View } from '../model/view.ts';
import { hasShortClusterKey } from '../model/volumes/backup-credentials.ts';
import { disagreementsOf } from '../model/volumes/backup-policy.ts';
import { volumeNamed } from '../model/volumes/claims.ts';
import { refusalOfSource } from '../model/volumes/operations.ts';
import { describeDisagreement, unsavedData } from '../model/volumes/unsaved-data.ts';

/** Workers get the password of the repositories, so only this key keeps them from reading the cluster's backups. */
export function backupKeyProblems(view: View, sinceMs: number): Problem[] {
  const settings = backupSettingsOf(view.cluster()?.Spec.Labels);
  if (!settings || !hasShortClusterKey(view)) return [];
  const Advice = [
    { Text: 'put a new key into that variable; to make one', Command: 'openssl rand -hex 24' },
    {
      Text: 'then, with the path of your file as FILE',
      Command: `${shoal} secret update ${settings.secret} FILE`,
    },
    {
      Text: 'then make a backup; the existing backups keep the old key until the retention removes them',
      Command: `${shoal} backup upload`,
    },
  ];
  return [
    problemOf(theCluster, 'configuration', {
      topic: 'backup-key',
      Cause: 'the key of its backups is weak',
      AdminDetail: `${clusterKeyVariable} in secret ${settings.secret} has fewer than ${leastKeyLength} characters, so it may be guessed`,
      Advice,
      sinceMs,
    }),
  ];
}

export function scheduleProblems(view: View, service: Service, sinceMs: number): Problem[] {
  const ignored = disagreementsOf(view, service)
    .filter(({ ignored }) => ignored.ID === service.ID)
    .map(describeDisagreement)
    .map(({ Message, Remedy: Text }) =>
      problemOf(serviceObject(service), 'backup', {
        Cause: `its backup labels are ignored, because ${Message}`,
        Advice: [{ Text }],
        sinceMs,
      }),
    );
  const unsaved = unsavedData(view, service, sinceMs).map(({ Message, Remedy: Text }) =>
    problemOf(serviceObject(service), 'backup', {
      Cause: `it has a backup schedule, but ${Message}`,
      Advice: [
        { Text },
        {
          Text: 'to remove the schedule',
          Command: `${shoal} service update --backup '' ${service.Spec.Name}`,
        },
      ],
      sinceMs,
    }),
  );
  return [...ignored, ...unsaved];
}

/** Returns a function that reports a problem with the backups of a volume or of the cluster, and the command for such a backup. */
function reporterFor(volume: BackupStatus['Volume'], topic: string) {
  const object = volume ? volumeObject(volume) : theCluster;
  const found = (Cause: string, since: string, ...Advice: Remedy[]) => [
    problemOf(object, 'backup', { topic, Cause, Advice, sinceMs: Date.parse(since) }),
  ];
  return { found, Command: volume ? `${shoal} volume backup ${volume}` : `${shoal} backup upload` };
}

export function backupProblems(status: BackupStatus): Problem[] {
  const { Volume, LastSuccess, FormerTarget, LastError, Schedule, IsOverdue } = status;
  const { found, Command } = reporterFor(Volume, 'backup');
  const none = FormerTarget ? 'none has succeeded with this target' : 'none has succeeded yet';
  const lastGood = LastSuccess ? `the last success was at ${LastSuccess.At}` : none;
  if (LastError) {
    const cause = `its backup failed at ${LastError.At}, and ${lastGood}: ${LastError.Message}`;
    return found(cause, LastError.DueSince ?? LastError.At, { Text: 'fix the cause, then run', Command });
  }
  if (IsOverdue && Schedule) {
    const cause = `its backup was due at ${Schedule.DueAt} and has not run; ${lastGood}`;
    const look = Volume ? [readOnly('see what delays it', `${shoal} volume inspect --pretty ${Volume}`)] : [];
    return found(cause, Schedule.DueAt, ...look, { Text: 'to run the backup now', Command });
  }
  if (FormerTarget) {
    const { At } = FormerTarget.LastSuccess;
    const cause = `its last backup, of ${At}, went to the former target ${FormerTarget.Name}`;
    return found(cause, At, { Text: 'to back it up to the present target', Command });
  }
  if (!LastSuccess?.Warning) return [];
  const cause = `its last backup succeeded, but old snapshots were not removed: ${LastSuccess.Warning}`;
  return found(cause, LastSuccess.At, { Text: 'the next backup tries again', Command });
}

/** The volume is identified by name, because it can have a problem before it has a record. */
export function volumeObject(Name: string): ProblemObject {
  return { Type: 'volume', ID: '', Name };
}

export function repositoryProblems(view: View, { Volume, Check }: BackupStatus): Problem[] {
  if (!Check || (!Check.Damage && Check.Error === undefined)) return [];
  const { found, Command: command } = reporterFor(Volume, 'repository');
  const obstacle = obstacleOf(view, Volume);
  if (!Check.Damage) {
    const again = obstacle
      ? { Text: 'the next backup checks again' }
      : { Text: 'fix the cause, then run', Command: `${command} --check` };
    return found(`the repository of its backups could not be checked: ${Check.Error}`, Check.At, again);
  }
  const repair = 'save the damaged data again, and remove the snapshots whose data is lost';
  const advice: Remedy[] = [
    obstacle
      ? { Text: `a backup with --repair can ${repair}, but not yet: ${obstacle}` }
      : { Text: `to ${repair}`, Command: `${command} --repair` },
    {
      Text: `check the disks of the target. If a repair does not help, move the repository away: "${command} --check" then creates a new one`,
    },
  ];
  return found(
    `the repository of its backups is damaged, so restores can fail and old snapshots are not removed: ${Check.Damage.Message}`,
    Check.Damage.Since,
    // A repair is not suggested again if an earlier repair didn't fix the damage.
    ...(Check.Removed ? advice.slice(1) : advice),
  );
}

/** Why a backup with --check or --repair would be refused. */
function obstacleOf(view: View, name: string): string | undefined {
  if (!backupSettingsOf(view.cluster()?.Spec.Labels)) return 'the cluster has no backup target';
  const volume = volumeNamed(view, name);
  return volume && refusalOfSource(view, volume);
}
