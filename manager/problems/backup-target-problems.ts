/** Lists a backup target whose snapshots would be lost with a node. Pure. */
import type { Problem } from '../../proto/api/problems.ts';
import { problemOf, theCluster } from '../model/problem.ts';
import type { View } from '../model/view.ts';
import { describeFaults, storedFaults, targetRemedy } from '../model/volumes/backup-target.ts';

export function backupTargetProblems(view: View, sinceMs: number): Problem[] {
  const faults = storedFaults(view);
  if (faults.length === 0) return [];
  const Cause = describeFaults(view, view.cluster()!.BackupTarget!.Path, faults);
  const Text = `${targetRemedy}. Then back up the volumes and the cluster again`;
  return [problemOf(theCluster, 'backup', { topic: 'backup-target', Cause, Advice: [{ Text }], sinceMs })];
}
