/**
 * Moves volumes to another node with rsync. It copies and hashes the files in passes while the tasks run, makes a last pass after
 * they have stopped, and then compares all data.
 */

import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Service, Volume } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { dataBytesOf } from '../../../proto/volumes/mirror-requests.ts';
import type { MoveOperation } from '../../../proto/volumes/operations.ts';
import { sourceOf, volumesMovedWith } from '../../model/volumes/operations.ts';
import { boundUsersOf } from '../../model/volumes/users.ts';
import { refusalOfPlacement } from './move-targets.ts';
import type { OperationRun } from './operation-run.ts';
import { copy, copyWhileRunning, differenceFrom, lastingDifference, type Transfer } from './passes.ts';
import { replaceData, requireNoOtherContainer, type SourceNeeds } from './replace-data.ts';

/** A pass that takes longer than this is followed by another pass, to catch up on changes and keep the downtime short. */
const longPassMs = 30_000;

type Run = OperationRun<MoveOperation>;

export async function runMove(run: Run): Promise<void> {
  /** The volumes' sizes by name. After a leader change the sizes are unknown, and progress is shown without a total. */
  const sizes = new Map<string, number>();
  await replaceData(run, {
    check: () => check(run),
    prepare: (volume) => prepare(run, volume, sizes),
    async fill(volume, staging) {
      await copyWhileRunning(transferOf(run, volume, staging), longPassMs, sizes.get(volume.Spec.Name));
      await requireNoOtherContainer(run, volume, run.operation.Source, 'writes to');
    },
    verify: (volume, staging) => copyRest(transferOf(run, volume, staging)),
  });
}

function transferOf(run: Run, volume: Volume, staging: string): Transfer {
  const { Source, Target } = run.operation;
  return { run, sender: Source, source: sourceOf(volume), receiver: Target, staging };
}

/** Services and nodes may have changed since the move started. */
function check(run: Run): void {
  const { view, operation } = run;
  const volumes = run.volumes();
  if (volumes.some(({ NodeID }) => NodeID !== operation.Source))
    throw new ShoalError(
      'failed-precondition',
      `the volume has left node ${run.nodeName(operation.Source)}: try again`,
    );
  if (operation.Kind === 'conversion') return;
  const added = volumesMovedWith(view, volumes[0]!).find(({ Operation }) => Operation?.ID !== run.id);
  const refusal = added
    ? `a service now also mounts volume ${added.Spec.Name}, which is not part of this move: start the move again`
    : refusalOfPlacement(view, volumes, operation.Target);
  if (refusal) throw new ShoalError('failed-precondition', refusal);
}

async function prepare(run: Run, volume: Volume, sizes: Map<string, number>): Promise<SourceNeeds> {
  const { Source, Target } = run.operation;
  await requireNoOtherContainer(run, volume, Source, 'writes to');
  const described = await run.request(Source, 'describe-source', sourceOf(volume));
  const { labels, bytes, diskBytes, files, remap } = described;
  sizes.set(volume.Spec.Name, bytes);
  for (const { service } of boundUsersOf(run.view, volume.Spec.Name)) {
    if (service.Spec.Mode.Replicated?.Replicas !== 0 && Source !== Target)
      await pullImage(run, Target, service);
  }
  return { labels, freeBytes: diskBytes, dataBytes: dataBytesOf(diskBytes, files), program: 'rsync', remap };
}

/** Pulls the image on the target. Managers send a stored image only to nodes for which `needsImage` is true. */
export async function pullImage(
  run: Pick<OperationRun, 'report' | 'request'>,
  nodeId: NodeId,
  service: Service,
): Promise<void> {
  const { Image, PullOptions } = service.Spec.TaskTemplate.ContainerSpec;
  const Text = `pulling the image of ${service.Spec.Name}`;
  run.report({ Text });
  const onProgress = ({ waitsFor }: { waitsFor: string }) => run.report({ Text: `${Text}: ${waitsFor}` });
  const request = { image: Image, registryAuth: PullOptions?.RegistryAuth };
  await run.request(nodeId, 'pull-image', request, { onProgress });
}

async function copyRest(transfer: Transfer): Promise<void> {
  const { name } = transfer.source;
  await copy(transfer, { isFinal: true, text: `copying the rest of ${name}` });
  const repair = await compare(transfer, true);
  if (!repair) return;
  // Run a repair pass. A normal pass skips files with unchanged size and time, and keeps hard links that the source no longer has.
  await copy(transfer, { isFinal: true, repair, text: `correcting the copy of ${name}` });
  // The cause of the difference is unknown, so this comparison trusts no kept hash.
  if (await compare(transfer, false)) throw lastingDifference(transfer);
}

function compare(transfer: Transfer, isPerFile: boolean) {
  const { run, sender, source } = transfer;
  return differenceFrom(transfer, run.request(sender, 'digest-source', { ...source, isPerFile }), isPerFile);
}
