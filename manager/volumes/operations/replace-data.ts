/**
 * The steps that give volumes new data, for moves, copies, imports and restores. A staging volume on the target is filled while the tasks
 * run. Then the tasks are stopped, one log entry changes owner and generation, and the target activates the data. A failure
 * before that entry leaves everything as it was. After that entry, nothing is rolled back automatically.
 */

import type { NodeId } from '../../../proto/objects/ids.ts';
import type { ClusterNode, Volume } from '../../../proto/objects/objects.ts';
import { membersOf } from '../../../proto/objects/pair.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { stagingName } from '../../../proto/volumes/copy-names.ts';
import type { ReplaceOperation, ReplaceStep } from '../../../proto/volumes/operations.ts';
import type { StagingNeeds } from '../../../proto/volumes/transfer-requests.ts';
import { nodeReferenceById } from '../../model/view.ts';
import { refusalOfNewDirectories } from '../../model/volumes/directories.ts';
import { afterActivation, hasData, refusalOfOverwrite } from '../../model/volumes/operations.ts';
import { newMirrorOn } from '../../model/volumes/pairs.ts';
import { nextGeneration, withEndedGeneration } from '../../model/volumes/records.ts';
import { liveTasksOf, tasksUsing } from '../../model/volumes/users.ts';
import { refusalOfNewOwner } from './move-targets.ts';
import type { OperationRun } from './operation-run.ts';

const activationRetryMs = 1_000;

/** `dataBytes` is the room that the data needs in a mirror. */
export type SourceNeeds = Partial<StagingNeeds> & { readonly dataBytes?: number | undefined };

/** The steps that differ between moves, copies, imports and restores. Each function may be called again, even by another leader. */
export interface DataSource {
  /** Checks preconditions before anything is copied. The resulting `freeBytes` covers only this volume, and is the default of `dataBytes`. */
  prepare?(volume: Volume): Promise<SourceNeeds>;
  /** Fills the engine volume `staging` on the target, which may have the data of an earlier attempt. */
  fill(volume: Volume, staging: string): Promise<void>;
  /** Completes the staged data after the tasks have stopped. If this step exists, the owner must stay reachable until it ends. */
  verify?(volume: Volume, staging: string): Promise<void>;
  /** Completes the staged data of all volumes after the tasks have stopped. This step doesn't need the owner. */
  finish?(): Promise<void>;
  /** Throws when the data must no longer be replaced. Called before the tasks are stopped, and again at the commit. */
  check?(): void;
  /** Transforms each record in the log entry that commits the new data. */
  committed?(volume: Volume): Volume;
}

type Run = OperationRun<ReplaceOperation>;

/** Runs the remaining steps, and ends the operation after a success. */
export async function replaceData<Operation extends ReplaceOperation>(
  ofKind: OperationRun<Operation>,
  source: DataSource,
): Promise<void> {
  const run = ofKind as unknown as Run;
  const enter = (Step: ReplaceStep, Text: string, more: Partial<ReplaceOperation> = {}) =>
    run.update({ Step, Progress: { Text }, ...more });
  if (run.operation.Step === 'prepare') {
    check(run, source);
    await prepare(run, source);
    await enter('copy', 'copying');
  }
  if (run.operation.Step === 'copy') {
    await stage(run, source.fill);
    check(run, source);
    await requireOnlyTasks(run);
    await enter('stop', 'stopping the tasks', { StopsUsers: true });
  }
  if (run.operation.Step === 'stop') {
    const needsOwner = source.verify !== undefined || run.operation.Source === run.operation.Target;
    await untilUsersStopped(run, needsOwner);
    await enter('verify', source.verify ? 'copying the rest and verifying' : 'replacing the data');
  }
  if (run.operation.Step === 'verify') {
    await source.finish?.();
    await stage(run, source.verify);
    await requireOnlyTasks(run);
    await commit(run, source);
  }
  await activate(run);
}

function withData(run: Run): Volume[] {
  return run.volumes().filter(hasData);
}

export function targetOf(run: Pick<Run, 'view' | 'operation'>): ClusterNode {
  const target = run.view.get('node', run.operation.Target);
  if (!target) throw new ShoalError('failed-precondition', 'the target node was removed from the cluster');
  return target;
}

function check(run: Run, source: DataSource): void {
  for (const volume of withData(run)) {
    const refusal = refusalOfOverwrite(volume, targetOf(run), run.operation.Force === true);
    if (refusal) throw new ShoalError('failed-precondition', refusal);
  }
  source.check?.();
  const refusal =
    refusalOfNewDirectories(run.view, withData(run), run.operation.Target) ??
    withData(run)
      .map((volume) => refusalOfNewOwner(run.view, volume, run.operation.Target))
      .find(Boolean);
  if (refusal) throw new ShoalError('failed-precondition', refusal);
}

async function prepare(run: Run, source: DataSource): Promise<void> {
  await requireOnlyTasks(run);
  let freeBytes = 0;
  for (const volume of withData(run)) {
    const { dataBytes, ...needs } = (await source.prepare?.(volume)) ?? {};
    freeBytes += needs.freeBytes ?? 0;
    const { Target, Copies, Force } = run.operation;
    const mirror = newMirrorOn(run.view, targetOf(run), volume, Copies && Copies === 2);
    await run.request(Target, 'create-staging', {
      name: volume.Spec.Name,
      staging: stagingName(run.id, volume.ID),
      labels: volume.Spec.Labels,
      ...needs,
      directory: volume.Path ? { path: volume.Path, isForced: Force === true } : undefined,
      mirror: mirror && { ...mirror, dataBytes: dataBytes ?? needs.freeBytes ?? 0 },
      freeBytes,
    });
  }
}

/** Runs `work` on each staging volume and flushes it. The flush also proves that the target is up and still has the data. */
async function stage(run: Run, work: DataSource['verify']): Promise<void> {
  for (const volume of withData(run)) {
    const staging = stagingName(run.id, volume.ID);
    await work?.(volume, staging);
    await run.request(run.operation.Target, 'flush-staging', { staging });
  }
}

/** Throws if a container other than the tasks mounts a volume on the target. Even with a read-only mount, it would keep using the replaced directory. */
async function requireOnlyTasks(run: Run): Promise<void> {
  for (const volume of withData(run))
    await requireNoOtherContainer(run, volume, run.operation.Target, 'mounts');
}

/** Throws if a container on the node mounts or writes to the volume, and the cluster won't stop that container. */
export async function requireNoOtherContainer(
  run: Pick<OperationRun, 'view' | 'request' | 'nodeName'>,
  { Spec: { Name } }: Volume,
  nodeId: NodeId,
  use: 'mounts' | 'writes to',
): Promise<void> {
  const { containers } = await run.request(nodeId, 'list-containers', { name: Name });
  const tasks = new Set<string | undefined>(tasksUsing(run.view, Name, nodeId).map(({ ID }) => ID));
  const other = containers.find(
    ({ taskId, isWriter }) => !tasks.has(taskId) && (isWriter || use === 'mounts'),
  );
  if (!other) return;
  throw new ShoalError(
    'in-use',
    `container ${other.name} on node ${run.nodeName(nodeId)} ${use} volume ${Name}, and the cluster does not stop that container automatically: stop it first`,
  );
}

/**
 * Waits until the tasks have stopped. Call this after storing StopsUsers. If the owner is down, its tasks never report that they have stopped. With
 * `needsOwner`, the wait then fails after a while. Otherwise those tasks are stopped when their node returns.
 */
export async function untilUsersStopped(
  run: Pick<OperationRun, 'view' | 'volumes' | 'until' | 'unreachableMs' | 'nodeName'>,
  needsOwner: boolean,
): Promise<void> {
  for (const { ID, NodeID } of run.volumes()) {
    const isLost = () => (run.view.get('node', NodeID)?.Status.State ?? 'down') === 'down';
    const haveStopped = () => liveTasksOf(run.view, run.view.get('volume', ID)!).length === 0;
    while (!haveStopped()) {
      await run.until(() => haveStopped() || isLost());
      if (haveStopped() || !needsOwner) break;
      if (!(await run.until(() => !isLost(), run.unreachableMs)))
        throw new ShoalError('unavailable', `node ${run.nodeName(NodeID)} is down`);
    }
  }
}

async function commit(run: Run, source: DataSource): Promise<void> {
  const Progress = { Text: `activating the data on node ${run.nodeName(run.operation.Target)}` };
  await run.update({ Step: 'activate', IsCommitted: true, Progress }, (volume) => {
    if (volume.Operation?.IsCommitted) return volume;
    check(run, source);
    const isMoved = run.operation.Kind === 'move' || run.operation.Kind === 'conversion';
    const ended = withEndedGeneration(run.view, volume, run.context.clock.now(), isMoved);
    return nextGeneration(withCopies(source.committed?.(ended) ?? ended, run.operation), targetOf(run));
  });
}

/** Records the number of copies after the operation. The mirrors of the replaced data become old copies. */
function withCopies({ Copies: before, ...volume }: Volume, { Copies = before }: ReplaceOperation): Volume {
  const { Pair, Generation, FormerOwners } = volume;
  const earlier = FormerOwners?.Generation === Generation ? FormerOwners.NodeIDs : [];
  return {
    ...volume,
    ...(Copies === 2 && { Copies }),
    ...(Pair && { FormerOwners: { Generation, NodeIDs: [...earlier, ...membersOf(Pair)] } }),
  };
}

/** Waits for the target without a time limit, because only the target has the data of this generation. */
async function activate(run: Run): Promise<void> {
  const { Source, Target } = run.operation;
  const lost: string[] = [];
  for (const { ID, Spec, Generation } of withData(run)) {
    const request = { name: Spec.Name, staging: stagingName(run.id, ID), marker: { ID, Generation } };
    for (;;) {
      try {
        await run.requestOnce(Target, 'activate', request);
        break;
      } catch (error) {
        run.signal.throwIfAborted();
        if (isShoalError(error, 'not-found') || !run.view.get('node', Target)) {
          lost.push(Spec.Name);
          break;
        }
        run.report({ Text: `waiting to activate the data: ${messageOf(error)}` });
        await run.until(() => false, activationRetryMs);
      }
    }
  }
  if (lost.length === 0) {
    return run.end({ change: (volume) => (hasData(volume) ? afterActivation(volume, Source) : volume) });
  }
  const error = `the new data of ${lost.join(', ')} was lost before it was activated: its node or its staging volume was removed. To continue with the former data, run "${shoal} volume assign ${lost[0]} ${nodeReferenceById(run.view, Source)}"`;
  // With `Seen: 'marker'`, tasks can't start on other data that the target has under this volume's name.
  await run.end({ error, change: (volume) => (hasData(volume) ? { ...volume, Seen: 'marker' } : volume) });
}
