/**
 * Runs restores of volumes. In: the restore operations in the volume records. Out: requests to the node that gets the data. A dump is loaded into the
 * staging volumes while the tasks are stopped, so no task ever runs on a database that is half loaded.
 */
import { retryOnConflict } from '../../../proto/api/conflict-retry.ts';
import { shortId } from '../../../proto/backup/snapshot-tags.ts';
import { asId, type VolumeId } from '../../../proto/objects/ids.ts';
import type { Volume } from '../../../proto/objects/objects.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { RestoreOperation } from '../../../proto/volumes/backup-requests.ts';
import { stagingName } from '../../../proto/volumes/copy-names.ts';
import { backupCredentials } from '../../model/volumes/backup-credentials.ts';
import { afterCheck } from '../../model/volumes/backup-schedule.ts';
import { withBackupState } from '../../model/volumes/backup-status.ts';
import { volumeNamed } from '../../model/volumes/claims.ts';
import { seriesOf } from '../../model/volumes/records.ts';
import { pullImage } from '../operations/move.ts';
import type { OperationRun } from '../operations/operation-run.ts';
import { type DataSource, replaceData, targetOf } from '../operations/replace-data.ts';
import { ask } from './backups.ts';
import { withCheckedPipes } from './checked-pipes.ts';
import { loadAssignment } from './load-assignment.ts';

type Run = OperationRun<RestoreOperation>;

export function runRestore(run: Run): Promise<void> {
  const { Load } = run.operation;
  return replaceData(run, {
    prepare: async (volume) => ({ freeBytes: snapshotOf(run, volume).Bytes }),
    fill: (volume, staging) => download(run, volume, staging),
    committed(volume) {
      const At = new Date(run.context.clock.now()).toISOString();
      return { ...volume, Restored: { Series: seriesOf(volume), At } };
    },
    ...(Load && loadedDump(run, Load)),
  });
}

function snapshotOf(run: Run, { Spec }: Volume) {
  return run.operation.Snapshots.find(({ To }) => To === Spec.Name)!;
}

async function download(run: Run, volume: Volume, staging: string): Promise<void> {
  const { From: name, ID: snapshot } = snapshotOf(run, volume);
  const request = () => ({ access: backupCredentials(run.view).access, name, snapshot, staging });
  try {
    await ask(run, run.operation.Target, 'restore', request);
  } catch (cause) {
    if (!isShoalError(cause, 'corrupted')) throw cause;
    // If the damage can't be stored now, the next check will find it.
    await retryOnConflict(() => storeDamage(run, name, cause.message)).catch(() => {});
    // A repair is not advised here, because it would remove the snapshot that the user needs.
    const message = `${cause.message}. Nothing was replaced. Restore another snapshot listed by "${shoal} volume snapshots ${name}", or get the intact files of this snapshot with "restic restore" (docs/backups.md#single-files)`;
    throw new ShoalError('failed-precondition', message, { cause });
  }
}

/** Stores the damage in the same form as a repository check would. The volume `name` need not be part of the operation. */
async function storeDamage({ view, context }: Run, name: string, damage: string): Promise<void> {
  const volume = volumeNamed(view, name);
  // A backup may have removed the snapshot during the download.
  if (!volume || volume.Operation?.Kind === 'backup') return;
  const state = afterCheck(volume.Backup ?? {}, { damage }, new Date(context.clock.now()).toISOString());
  await context.propose(withBackupState(view, name, state));
}

/** The dump is downloaded into a separate staging volume. The volumes that it doesn't stand for get their files first. */
function loadedDump(
  run: Run,
  { ServiceID, Slot, Volumes }: NonNullable<RestoreOperation['Load']>,
): DataSource {
  const { Target, Snapshots } = run.operation;
  const isLoaded = (name: string) => Volumes?.includes(name) ?? true;
  const { From, To, ID, Bytes } = Snapshots.find((snapshot) => isLoaded(snapshot.To))!;
  const dump = stagingName(run.id, asId<VolumeId>('dump'));
  const loader = () => {
    const service = run.view.get('service', ServiceID);
    const command = service && serviceOption(service.Spec.Labels, 'backup.load');
    if (service && command) return { service, command };
    throw new ShoalError('failed-precondition', 'the service or its label shoal.backup.load was removed');
  };
  return {
    async fill(volume, staging) {
      if (!isLoaded(volume.Spec.Name)) return download(run, volume, staging);
      if (volume.Spec.Name !== To) return;
      await pullImage(run, Target, loader().service);
      // The loaded database needs at least as much disk space as the dump, so twice the dump's size must be free.
      await run.request(Target, 'create-staging', {
        name: To,
        staging: dump,
        labels: {},
        freeBytes: 2 * Bytes,
      });
      await download(run, volume, dump);
    },
    async finish() {
      const { service, command } = loader();
      const target = targetOf(run);
      const mounts = volumeMountsOf(service.Spec, service.ID);
      const staged = run.volumes().map(({ ID, Spec: { Name } }) => ({
        name: Name,
        staging: stagingName(run.id, ID),
        targets: mounts.filter(({ nameIn }) => nameIn(Slot) === Name).map((mount) => mount.target),
      }));
      const request = {
        assignment: loadAssignment(run.view, service, Slot, target, run.id),
        command: withCheckedPipes(command),
        dump,
        volumes: staged.filter(({ name }) => isLoaded(name)),
        restored: staged.filter(({ name }) => !isLoaded(name)),
      };
      try {
        await run.request(Target, 'load-dump', request, {
          onProgress: ({ text, bytes, totalBytes }) =>
            run.report({ Text: text, ...(totalBytes && { Bytes: bytes ?? 0, TotalBytes: totalBytes }) }),
        });
      } catch (cause) {
        if (!isShoalError(cause) || run.signal.aborted) throw cause;
        const inspect = `${shoal} volume restore ${From} ${shortId(ID)} --as ${From}_dump`;
        const others = mounts
          .filter(({ isWritable, nameIn }) => isWritable && !staged.some(({ name }) => name === nameIn(Slot)))
          .flatMap(({ nameIn }) => volumeNamed(run.view, nameIn(Slot))?.Spec.Name ?? []);
        const readOnly =
          others.length > 0
            ? ` During the load, ${others.join(', ')} was read-only; if it belongs to the database, add --with NAME.`
            : '';
        const message = `${cause.message}. Nothing was replaced.${readOnly} Correct the cause, which may be the label shoal.backup.load of service ${service.Spec.Name}, and restore again. To get the dump as a file, run "${inspect}"`;
        throw new ShoalError(cause.code, message, { cause });
      }
    },
  };
}
