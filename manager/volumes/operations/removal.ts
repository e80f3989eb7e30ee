/** Removes a volume: the data on its owner, and then the record. No task starts on the volume meanwhile. */
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { liveTasksOf, presentUsersOf } from '../../model/volumes/users.ts';
import type { OperationRun } from './operation-run.ts';

export async function runRemoval(run: OperationRun): Promise<void> {
  await run.update({ IsCommitted: true }, (volume) => {
    // The API has checked this too, but a service may have been deployed before the operation was stored.
    const isUsed =
      presentUsersOf(run.view, volume.Spec.Name).length > 0 || liveTasksOf(run.view, volume).length > 0;
    if (isUsed && !volume.Operation?.IsCommitted)
      throw new ShoalError('in-use', 'a service that mounts it was deployed in the meantime');
    return volume;
  });
  for (const { NodeID, Spec, Pair } of run.volumes()) {
    await run.request(NodeID, 'remove', { name: Spec.Name });
    // A second copy that can't be removed now stays as the left-over copy of a removed volume.
    if (Pair?.Secondary) await run.requestOnce(Pair.Secondary, 'remove', { name: Spec.Name }).catch(() => {});
  }
  await run.end({ change: () => undefined });
}
