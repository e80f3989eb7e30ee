/** Runs restores of volumes. In: their operations in the records. Out: requests to the node that gets the data. */
import type { Volume } from '../../../proto/objects/objects.ts';
import type { RestoreOperation } from '../../../proto/volumes/backup-requests.ts';
import { backupCredentials } from '../../model/volumes/backup-credentials.ts';
import { seriesOf } from '../../model/volumes/records.ts';
import type { OperationRun } from '../operations/operation-run.ts';
import { replaceData } from '../operations/replace-data.ts';
import { ask } from './backups.ts';

export function runRestore(run: OperationRun<RestoreOperation>): Promise<void> {
  const snapshotOf = ({ Spec }: Volume) => run.operation.Snapshots.find(({ To }) => To === Spec.Name)!;
  return replaceData(run, {
    prepare: async (volume) => ({ freeBytes: snapshotOf(volume).Bytes }),
    async fill(volume, staging) {
      const { From: name, ID: snapshot } = snapshotOf(volume);
      const request = () => ({ access: backupCredentials(run.view).access, name, snapshot, staging });
      await ask(run, run.operation.Target, 'restore', request);
    },
    committed: (volume) => ({
      ...volume,
      Restored: { Series: seriesOf(volume), At: new Date(run.context.clock.now()).toISOString() },
    }),
  });
}
