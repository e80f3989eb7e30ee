/** Chooses the format of a new backup. Pure. */
import type { BackupFormat } from '../../proto/backup/backup-file.ts';
import { haveAllManagers } from '../model/manager-releases.ts';
import type { View } from '../model/view.ts';

const firstReleaseWithFormat2 = '0.6.0';

/** Any manager must be able to restore the backup. `readableFormat` is the latest format that its receiver reads. */
export function backupFormatFor(view: View, readableFormat: number): BackupFormat {
  return haveAllManagers(view, firstReleaseWithFormat2) && readableFormat >= 2 ? 2 : 1;
}
