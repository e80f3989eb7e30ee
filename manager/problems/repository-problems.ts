/** Finds backup repositories that are damaged or could not be checked. Pure. */
import type { BackupStatus } from '../../proto/api/backups.ts';
import type { Problem, Remedy } from '../../proto/api/problems.ts';
import { backupSettingsOf } from '../../proto/options/backup-options.ts';
import { featureVersionOf } from '../model/feature-version.ts';
import { problemOf, theCluster } from '../model/problem.ts';
import type { View } from '../model/view.ts';
import { refusalOfCheck } from '../model/volumes/backup-policy.ts';
import { volumeNamed } from '../model/volumes/claims.ts';
import { refusalOfSource } from '../model/volumes/operations.ts';
import { volumeObject } from './backup-problems.ts';

export function repositoryProblems(view: View, { Volume, Check }: BackupStatus): Problem[] {
  if (!Check || (!Check.Damage && Check.Error === undefined)) return [];
  const found = (Cause: string, since: string, Advice: Remedy[]) => [
    problemOf(Volume ? volumeObject(Volume) : theCluster, 'backup', {
      topic: 'repository',
      Cause,
      Advice,
      sinceMs: Date.parse(since),
    }),
  ];
  const obstacle = obstacleOf(view, Volume);
  const command = Volume ? `shoal volume backup ${Volume}` : 'shoal backup upload';
  if (!Check.Damage) {
    const again = obstacle
      ? { Text: 'the next backup checks again' }
      : { Text: 'fix the cause, then run', Command: `${command} --check` };
    return found(`the repository of its backups could not be checked: ${Check.Error}`, Check.At, [again]);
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
    Check.Removed ? advice.slice(1) : advice,
  );
}

/** Why a backup with --check or --repair would be refused. */
function obstacleOf(view: View, name: string): string | undefined {
  if (!backupSettingsOf(view.cluster()?.Spec.Labels)) return 'the cluster has no backup target';
  if (featureVersionOf(view) < 3) return 'a manager runs a release before 0.4.0';
  const volume = volumeNamed(view, name);
  return volume && (refusalOfSource(view, volume) ?? refusalOfCheck(view, volume));
}
