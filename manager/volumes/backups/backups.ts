/**
 * Runs backups of volumes. In: the backup operations in the volume records. Out: the backup state in those records, and requests with the credentials,
 * which go only to the node that makes the backup.
 */
import type { NodeId } from '../../../proto/objects/ids.ts';
import { type Service, stackLabel, type Volume } from '../../../proto/objects/objects.ts';
import { checkScheduleOf } from '../../../proto/options/backup-options.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { isSlotPin } from '../../../proto/options/volume-mounts.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { BackupMethod, BackupRequest, SavedVolume } from '../../../proto/volumes/backup-requests.ts';
import type { VolumeRequestOf, VolumeResponseOf } from '../../../proto/volumes/requests.ts';
import type { View } from '../../model/view.ts';
import { backupCredentials } from '../../model/volumes/backup-credentials.ts';
import { type BackupOperation, backupServiceOf } from '../../model/volumes/backup-policy.ts';
import { afterCheck, afterFailure, afterSuccess, planUpkeep } from '../../model/volumes/backup-schedule.ts';
import { lostHosts } from '../../model/volumes/backup-status.ts';
import { refusalOfSource, sourceOf } from '../../model/volumes/operations.ts';
import { seriesOf } from '../../model/volumes/records.ts';
import { liveTasksOf, namesPlacedWith } from '../../model/volumes/users.ts';
import type { OperationRun } from '../operations/operation-run.ts';

export async function runBackup(run: OperationRun<BackupOperation>): Promise<void> {
  const { clock } = run.context;
  const { StartedAt, IsScheduled = false } = run.operation;
  const { NodeID } = run.volumes()[0]!;
  let saved: readonly SavedVolume[];
  try {
    ({ saved } = await ask(run, NodeID, 'backup', () => backupRequest(run)));
  } catch (thrown) {
    const reason: unknown = run.signal.aborted ? run.signal.reason : thrown;
    if (isShoalError(reason, 'not-leader')) throw reason;
    const error = messageOf(reason);
    const isLost =
      isShoalError(reason, 'unavailable') || run.view.get('node', NodeID)?.Status.State === 'down';
    const lostHost = isLost ? run.nodeName(NodeID) : undefined;
    const change = (volume: Volume) => ({
      ...volume,
      Backup: afterFailure(volume.Backup, error, IsScheduled, clock.now(), lostHost),
    });
    await run.end({ error, change });
    throw reason;
  }
  await run.end({
    change(volume) {
      const { snapshot, bytes, pausedMs, warning, check } = saved.find(
        ({ name }) => name === volume.Spec.Name,
      )!;
      const success = {
        At: StartedAt,
        Snapshot: snapshot,
        Bytes: bytes,
        ...(pausedMs !== undefined && { PausedMs: pausedMs }),
        ...(warning !== undefined && { Warning: warning }),
      };
      const state = afterSuccess(volume.Backup, success, clock.now());
      return { ...volume, Backup: afterCheck(state, check, StartedAt) };
    },
  });
}

/** Retries the request while the node is unreachable, but not when the node reports that a step timed out. */
export function ask<Kind extends 'backup' | 'restore'>(
  run: Pick<OperationRun, 'retrying' | 'requestOnce' | 'report'>,
  nodeId: NodeId,
  kind: Kind,
  request: () => VolumeRequestOf<Kind>,
): Promise<VolumeResponseOf<Kind>> {
  const onProgress = (progress: unknown) => run.report({ Text: (progress as { text: string }).text });
  return run.retrying(() =>
    run.requestOnce(nodeId, kind, request(), { onProgress }).catch((cause: unknown) => {
      throw isShoalError(cause, 'timeout')
        ? new ShoalError('failed-precondition', cause.message, { cause })
        : cause;
    }),
  );
}

function backupRequest(run: OperationRun<BackupOperation>): BackupRequest {
  const { view } = run;
  const volumes = run.volumes();
  const first = volumes[0]!;
  const refusal = volumes.map((volume) => refusalOfSource(view, volume)).find(Boolean);
  if (refusal) throw new ShoalError('failed-precondition', refusal);
  const service = backupServiceOf(view, first);
  const checks = checkScheduleOf(view.cluster()?.Spec.Labels);
  return {
    access: backupCredentials(view).access,
    cluster: view.cluster()?.ID ?? '',
    run: run.id,
    node: run.nodeName(first.NodeID),
    volumes: volumes.map((volume) => ({
      ...sourceOf(volume),
      upkeep: {
        ...planUpkeep(volume.Backup, checks, run.operation.Check, run.context.clock.now()),
        ...keptSnapshots(view, volume),
      },
      stack: volume.Spec.Labels[stackLabel] ?? '',
      series: seriesOf(volume),
    })),
    paused: [...new Set(volumes.flatMap(({ Spec }) => namesPlacedWith(view, Spec.Name)))].filter(
      (name) => !isSlotPin(name),
    ),
    method: methodOf(view, first, service),
    retention: serviceOption(service?.Spec.Labels ?? {}, 'backup.keep'),
    lostHosts: lostHosts(view, first.Backup),
  };
}

/** The snapshots that were made before a stack's deploys. */
function keptSnapshots(view: View, { Spec }: Volume): { kept?: string[] } {
  const backups = view.list('stack').flatMap(({ Backups = [] }) => Backups);
  const kept = backups.filter(({ Volume }) => Volume === Spec.Name).map(({ Snapshot }) => Snapshot);
  return kept.length > 0 ? { kept } : {};
}

function methodOf(view: View, volume: Volume, service: Service | undefined): BackupMethod {
  const labels = service?.Spec.Labels ?? {};
  const command = serviceOption(labels, 'backup.dump');
  if (command === undefined) {
    const mode = serviceOption(labels, 'backup.mode');
    return mode === 'live' ? { mode } : { mode, maxPauseMs: serviceOption(labels, 'backup.maxPause') };
  }
  const task = liveTasksOf(view, volume).find(
    ({ ServiceID, Status }) => ServiceID === service?.ID && Status.State === 'running',
  );
  const containerId = task?.Status.ContainerStatus?.ContainerID;
  if (containerId) return { mode: 'dump', command, containerId };
  throw new ShoalError(
    'failed-precondition',
    `service ${service?.Spec.Name} has no running task for its dump command`,
  );
}
