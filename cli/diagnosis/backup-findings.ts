/** Findings about backups that failed, are overdue, or can't run. Pure. */
import type { BackupReport, BackupStatus } from '../../proto/api/backups.ts';
import type { Finding } from './finding.ts';

export function backupFindings({ Backups, Obstacles }: BackupReport): Finding[] {
  return [
    ...Backups.flatMap(findingsOfStatus),
    ...Obstacles.map(({ Service, Reason }) => ({
      where: `service ${Service}`,
      what: `it has a backup schedule, but ${Reason}`,
      remedy: `backups need a target (shoal swarm update --backup-target TARGET --backup-secret SECRET), and volumes of the service's stack that "shoal volume ls" lists\nto remove the schedule: shoal service update --backup '' ${Service}`,
    })),
  ];
}

function findingsOfStatus({ Volume, LastSuccess, LastError, Schedule, IsOverdue }: BackupStatus): Finding[] {
  const where = Volume ? `volume ${Volume}` : 'cluster';
  const command = Volume ? `shoal volume backup ${Volume}` : 'shoal backup upload';
  const lastGood = LastSuccess ? `the last good one is of ${LastSuccess.At}` : 'none has succeeded yet';
  if (LastError) {
    const what = `its backup failed at ${LastError.At}, and ${lastGood}: ${LastError.Message}`;
    return [{ where, what, remedy: `fix the cause, then run: ${command}` }];
  }
  if (IsOverdue) {
    const what = `its backup was due at ${Schedule?.DueAt} and has not been made; ${lastGood}`;
    const look = Volume ? `see what holds it up: shoal volume inspect --pretty ${Volume}\n` : '';
    return [{ where, what, remedy: `${look}${command}` }];
  }
  if (!LastSuccess?.Warning) return [];
  const what = `its last backup succeeded, but old snapshots were not removed: ${LastSuccess.Warning}`;
  return [{ where, what, remedy: `the next backup tries again: ${command}` }];
}
