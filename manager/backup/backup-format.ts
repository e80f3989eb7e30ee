/** Chooses the format of a new backup. Pure. */
import type { BackupFormat } from '../../proto/backup/backup-file.ts';
import { daemonVersionLabel } from '../../proto/objects/node-labels.ts';
import { compareVersions } from '../../proto/syntax/release.ts';
import type { View } from '../model/view.ts';

const firstReleaseWithFormat2 = '0.6.0';

/** Any manager must be able to restore the backup. `readableFormat` is the latest format that its receiver reads. */
export function backupFormatFor(view: View, readableFormat: number): BackupFormat {
  const releases = view
    .find('node', 'role', 'manager')
    .map(({ Description }) => Description.Engine.Labels[daemonVersionLabel] ?? '');
  const haveAll = releases.every((release) => compareVersions(release, firstReleaseWithFormat2) >= 0);
  return haveAll && readableFormat >= 2 ? 2 : 1;
}
