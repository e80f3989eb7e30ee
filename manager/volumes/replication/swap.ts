/** Moves replicated volumes to their secondary. No data is copied: the tasks stop, and the nodes swap their roles. */
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { MoveOperation } from '../../../proto/volumes/operations.ts';
import { boundUsersOf } from '../../model/volumes/users.ts';
import { pullImage } from '../operations/move.ts';
import type { OperationRun } from '../operations/operation-run.ts';
import { requireNoOtherContainer } from '../operations/replace-data.ts';
import { refusalOfFailover } from './placement.ts';

export async function runSwap(run: OperationRun<MoveOperation>): Promise<void> {
  const { Source, Target } = run.operation;
  const left = () => run.volumes().filter(({ NodeID }) => NodeID !== Target);
  if (!run.operation.StopsUsers) {
    for (const volume of left()) {
      await requireNoOtherContainer(run, volume, Source, 'mounts');
      for (const { service } of boundUsersOf(run.view, volume.Spec.Name)) {
        if (service.Spec.Mode.Replicated?.Replicas !== 0) await pullImage(run, Target, service);
      }
    }
    // The pair's reconciler does the rest.
    await run.update({ StopsUsers: true, Progress: { Text: 'stopping the tasks, and swapping the roles' } });
  }
  const refusal = () =>
    left()
      .map((volume) =>
        volume.Pair?.State === 'current' && volume.Pair.Secondary === Target
          ? refusalOfFailover(run.view, volume)
          : `the copy of volume ${volume.Spec.Name} on node ${run.nodeName(Target)} is no longer current`,
      )
      .find(Boolean);
  await run.until(() => left().length === 0 || refusal() !== undefined);
  if (left().length > 0) throw new ShoalError('failed-precondition', refusal()!);
}
