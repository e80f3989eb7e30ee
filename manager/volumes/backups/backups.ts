/**
 * Runs backups of volumes. In: the backup operations in the volume records. Out: the backup state in those records, and requests with the credentials,
 * which go only to the node that makes the backup.
 */
import { engineImageName } from '../../../proto/images/cluster-images.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { type Service, stackLabel, type Volume } from '../../../proto/objects/objects.ts';
import { backupSettingsOf, checkScheduleOf } from '../../../proto/options/backup-options.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { isSlotPin } from '../../../proto/options/volume-mounts.ts';
import { isAgentUpgraded } from '../../../proto/rpc/upgraded.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type {
  BackupMethod,
  BackupRequest,
  FailedVolume,
  SavedVolume,
} from '../../../proto/volumes/backup-requests.ts';
import type { VolumeRequestOf, VolumeResponseOf } from '../../../proto/volumes/requests.ts';
import type { View } from '../../model/view.ts';
import { backupCredentials } from '../../model/volumes/backup-credentials.ts';
import {
  type BackupOperation,
  backupServiceOf,
  isDumped,
  servicesSavedWith,
} from '../../model/volumes/backup-policy.ts';
import { afterTargetChange, planUpkeep } from '../../model/volumes/backup-schedule.ts';
import { lostHosts } from '../../model/volumes/backup-status.ts';
import { refusalOfHost, refusalOfSource, sourceOf } from '../../model/volumes/operations.ts';
import { seriesOf } from '../../model/volumes/records.ts';
import { unsavedMounts } from '../../model/volumes/unsaved-data.ts';
import { liveTasksOf, namesPlacedWith, usersOf } from '../../model/volumes/users.ts';
import type { OperationRun } from '../operations/operation-run.ts';
import { type BackupResult, errorOf, stateAfter } from './backup-result.ts';
import { withCheckedPipes } from './checked-pipes.ts';

type Run = OperationRun<BackupOperation>;

export async function runBackup(run: Run): Promise<void> {
  const { NodeID } = run.volumes()[0]!;
  const result: BackupResult = { saved: [], failed: [], unsaved: [] };
  let lostHost: string | undefined;
  const target = () => backupSettingsOf(run.view.cluster()?.Spec.Labels)?.target;
  const firstTarget = target();
  try {
    await save(run, NodeID, result);
  } catch (thrown) {
    const reason: unknown = run.signal.aborted ? run.signal.reason : thrown;
    if (isShoalError(reason, 'not-leader')) throw reason;
    const ended = [...result.saved, ...result.failed].map(({ name }) => name);
    const rest = run.volumes().filter(({ Spec }) => !ended.includes(Spec.Name));
    result.failed.push(...failures(rest, reason));
    if (isShoalError(reason, 'unavailable')) lostHost = run.nodeName(NodeID);
  }
  if (run.view.get('node', NodeID)?.Status.State === 'down') lostHost = run.nodeName(NodeID);
  const error = errorOf(result);
  const { operation } = run;
  await run.end({
    error,
    change(volume) {
      const state = stateAfter(volume, operation, result, run.context.clock.now(), lostHost);
      return { ...volume, Backup: afterTargetChange(state, firstTarget, target()) };
    },
  });
  if (error !== undefined) throw new ShoalError('failed-precondition', error);
}

function failures(volumes: readonly Volume[], reason: unknown): FailedVolume[] {
  return volumes.map(({ Spec }) => ({ name: Spec.Name, error: messageOf(reason) }));
}

/** Saves what can be saved, and adds each outcome to `result`. Throws only if the run can't continue. */
async function save(run: Run, nodeId: NodeId, result: BackupResult): Promise<void> {
  const { view } = run;
  const readable: Volume[] = [];
  for (const volume of run.volumes().sort((left, right) => left.Spec.Name.localeCompare(right.Spec.Name))) {
    const refusal = refusalOfSource(view, volume);
    if (refusal) result.failed.push(...failures([volume], refusal));
    else readable.push(volume);
  }
  if (!readable[0]) return;
  const service = backupServiceOf(view, readable[0]);
  const labels = service?.Spec.Labels ?? {};
  const command = serviceOption(labels, 'backup.dump');
  let dumped: Volume[] = [];
  for (const user of servicesSavedWith(view, readable)) {
    const image = engineImageName(user.Spec.TaskTemplate.ContainerSpec.Image);
    const { paths = [] } = await run.request(nodeId, 'image-volumes', { image });
    if (!run.operation.IsForDeploy)
      result.unsaved.push(...unsavedMounts(view, user, { imageVolumes: paths }));
    if (command !== undefined) dumped = readable.filter(({ Spec }) => isDumped(view, user, Spec.Name, paths));
  }
  const files = readable.filter((volume) => !dumped.includes(volume));
  const savePart = async (volumes: Volume[], method: () => BackupMethod, others: readonly string[]) => {
    const { saved, failed = [] } = await attempt(run, volumes, () => ({
      ...backupRequest(run, volumes, method()),
      together: others,
    }));
    result.saved.push(...saved);
    result.failed.push(...failed);
  };
  // The dump comes first, so that the files to which its rows refer are saved too.
  if (service && command !== undefined) {
    const method = () => dumpMethod(view, readable[0]!, service, command);
    if (dumped.length > 0)
      await savePart(
        dumped,
        method,
        files.map(({ Spec }) => Spec.Name),
      );
    else result.dump = await saveDumpApart(run, readable[0], service, method);
  }
  const mode = serviceOption(labels, 'backup.mode');
  const method = mode === 'live' ? { mode } : { mode, maxPauseMs: serviceOption(labels, 'backup.maxPause') };
  if (files.length > 0)
    await savePart(
      files,
      () => method,
      result.saved.map(({ name }) => name),
    );
}

/** Sends one request, whose failure doesn't keep the next request from being sent. */
async function attempt(
  run: Run,
  volumes: readonly Volume[],
  request: () => BackupRequest,
): Promise<VolumeResponseOf<'backup'>> {
  try {
    const { NodeID } = volumes[0]!;
    const { saved, failed } = await ask(run, NodeID, 'backup', request);
    const reported = volumes.map(({ Spec: { Name: name } }) => {
      const { error = 'the node did not report a snapshot' } =
        failed?.find((other) => other.name === name) ?? {};
      return (
        saved.find((other) => other.name === name) ?? {
          name,
          error: `on node ${run.nodeName(NodeID)}: ${error}`,
        }
      );
    });
    return {
      saved: reported.filter((volume) => 'snapshot' in volume),
      failed: reported.filter((volume) => 'error' in volume),
    };
  } catch (error) {
    if (run.signal.aborted || isShoalError(error, 'unavailable')) throw error;
    return { saved: [], failed: failures(volumes, error) };
  }
}

/** Saves a dump that stands for no volume in a repository of its own, where it displaces no files. The node stages it beside `volume`. */
async function saveDumpApart(
  run: Run,
  volume: Volume,
  service: Service,
  method: () => BackupMethod,
): Promise<SavedVolume | FailedVolume> {
  const { slot } = usersOf(run.view, volume.Spec.Name).find((user) => user.service.ID === service.ID) ?? {};
  const name = [service.Spec.Name, slot ?? [], 'dump'].flat().join('.');
  // An agent of the previous release stores the dump in the volume's repository.
  const node = run.view.get('node', volume.NodeID);
  const isApart = node !== undefined && isAgentUpgraded(node);
  const {
    saved: [dump],
    failed: [failure] = [],
  } = await attempt(run, [volume], () => {
    const request = backupRequest(run, [volume], method());
    const source = request.volumes[0]!;
    const upkeep = { check: source.upkeep.check, lastGood: volume.Backup?.LastSuccess?.Dump?.Snapshot };
    return {
      ...request,
      run: `${run.id}-dump`,
      volumes: [isApart ? { ...source, repository: name, upkeep } : source],
    };
  });
  const error = failure?.error ?? dump?.check?.damage;
  return error === undefined ? { ...dump!, ...(isApart && { name }) } : { name, error };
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

function backupRequest(run: Run, volumes: readonly Volume[], method: BackupMethod): BackupRequest {
  const { view } = run;
  const first = volumes[0]!;
  const node = view.get('node', first.NodeID);
  const refusal = node && refusalOfHost(node);
  if (refusal) throw new ShoalError('failed-precondition', refusal);
  const labels = backupServiceOf(view, first)?.Spec.Labels ?? {};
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
    method,
    // After `compose down`, nothing says how many snapshots the project wants to keep.
    retention: usersOf(view, first.Spec.Name).length > 0 ? serviceOption(labels, 'backup.keep') : {},
    mayFailPartly: true,
    lostHosts: lostHosts(view, first.Backup),
  };
}

/** The snapshots that were made before a stack's deploys. */
function keptSnapshots(view: View, { Spec }: Volume): { kept?: string[] } {
  const backups = view.list('stack').flatMap(({ Backups = [] }) => Backups);
  const kept = backups.filter(({ Volume }) => Volume === Spec.Name).map(({ Snapshot }) => Snapshot);
  return kept.length > 0 ? { kept } : {};
}

function dumpMethod(view: View, volume: Volume, service: Service, command: string): BackupMethod {
  const task = liveTasksOf(view, volume).find(
    ({ ServiceID, Status }) => ServiceID === service.ID && Status.State === 'running',
  );
  const containerId = task?.Status.ContainerStatus?.ContainerID;
  if (containerId) return { mode: 'dump', command: withCheckedPipes(command), containerId };
  throw new ShoalError(
    'failed-precondition',
    `service ${service.Spec.Name} has no running task for its dump command`,
  );
}
