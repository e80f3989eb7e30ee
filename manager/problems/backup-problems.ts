/** Finds backups that failed, are overdue, or can't run. Pure. */
import type { BackupStatus } from '../../proto/api/backups.ts';
import type { Problem, ProblemObject, Remedy } from '../../proto/api/problems.ts';
import type { Service } from '../../proto/objects/objects.ts';
import { readOnly } from '../../proto/problems/remedies.ts';
import { problemOf, serviceObject, theCluster } from '../model/problem.ts';
import type { View } from '../model/view.ts';
import { unsavedData } from '../model/volumes/mount-warnings.ts';

export function scheduleProblems(view: View, service: Service, sinceMs: number): Problem[] {
  return unsavedData(view, service, sinceMs).map(({ Message, Remedy: Text }) =>
    problemOf(serviceObject(service), 'backup', {
      Cause: `it has a backup schedule, but ${Message}`,
      Advice: [
        { Text },
        { Text: 'to remove the schedule', Command: `shoal service update --backup '' ${service.Spec.Name}` },
      ],
      sinceMs,
    }),
  );
}

export function backupProblems(status: BackupStatus): Problem[] {
  const { Volume, LastSuccess, LastError, Schedule, IsOverdue } = status;
  const found = (Cause: string, since: string, ...Advice: Remedy[]) => [
    problemOf(Volume ? volumeObject(Volume) : theCluster, 'backup', {
      Cause,
      Advice,
      sinceMs: Date.parse(since),
    }),
  ];
  const Command = Volume ? `shoal volume backup ${Volume}` : 'shoal backup upload';
  const lastGood = LastSuccess ? `the last success was at ${LastSuccess.At}` : 'none has succeeded yet';
  if (LastError) {
    const cause = `its backup failed at ${LastError.At}, and ${lastGood}: ${LastError.Message}`;
    return found(cause, LastError.DueSince ?? LastError.At, { Text: 'fix the cause, then run', Command });
  }
  if (IsOverdue && Schedule) {
    const cause = `its backup was due at ${Schedule.DueAt} and has not run; ${lastGood}`;
    const look = Volume ? [readOnly('see what delays it', `shoal volume inspect --pretty ${Volume}`)] : [];
    return found(cause, Schedule.DueAt, ...look, { Text: 'to run the backup now', Command });
  }
  if (!LastSuccess?.Warning) return [];
  const cause = `its last backup succeeded, but old snapshots were not removed: ${LastSuccess.Warning}`;
  return found(cause, LastSuccess.At, { Text: 'the next backup tries again', Command });
}

/** The volume is identified by name, because it can have a problem before it has a record. */
export function volumeObject(Name: string): ProblemObject {
  return { Type: 'volume', ID: '', Name };
}
