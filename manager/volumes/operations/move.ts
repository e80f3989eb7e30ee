/**
 * Moves volumes to another node with rsync. It copies and hashes the files in passes while the tasks run, makes a last pass after
 * they have stopped, and then compares all data.
 */

import { type NodeId, newId } from '../../../proto/objects/ids.ts';
import type { Service, Volume } from '../../../proto/objects/objects.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { within } from '../../../proto/runtime/runtime.ts';
import { dataBytesOf } from '../../../proto/volumes/mirror-requests.ts';
import type { MoveOperation } from '../../../proto/volumes/operations.ts';
import type { DirectoryDigest, TransferChannel } from '../../../proto/volumes/transfer-requests.ts';
import { sourceOf, volumesMovedWith } from '../../model/volumes/operations.ts';
import { boundUsersOf } from '../../model/volumes/users.ts';
import { refusalOfPlacement } from './move-targets.ts';
import type { OperationRun } from './operation-run.ts';
import { replaceData, requireNoOtherContainer, type SourceNeeds } from './replace-data.ts';

/** A pass that takes longer than this is followed by another pass, to catch up on changes and keep the downtime short. */
const longPassMs = 30_000;
const maxLivePasses = 3;
const sourceWaitMs = 2_000;
/** The target hashes what has arrived about this often in a pass, but not for less data. Each round lists all files. */
const hashRounds = 16;
const minRoundBytes = 2 ** 27;
/** Hashing only saves time, so these errors don't end a move. A failed flush does. */
const harmlessErrors = ['unavailable', 'timeout', 'not-supported'] as const;

type Run = OperationRun<MoveOperation>;

interface Pass {
  readonly isFinal: boolean;
  readonly repair?: keyof DirectoryDigest | undefined;
  readonly text: string;
  readonly totalBytes?: number | undefined;
  readonly onBytes?: (bytes: number) => void;
}

export async function runMove(run: Run): Promise<void> {
  /** The volumes' sizes by name. After a leader change the sizes are unknown, and progress is shown without a total. */
  const sizes = new Map<string, number>();
  await replaceData(run, {
    check: () => check(run),
    prepare: (volume) => prepare(run, volume, sizes),
    fill: (volume, staging) => copyWhileRunning(run, volume, staging, sizes.get(volume.Spec.Name)),
    verify: (volume, staging) => copyRest(run, volume, staging),
  });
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

async function copyWhileRunning(
  run: Run,
  volume: Volume,
  staging: string,
  totalBytes?: number,
): Promise<void> {
  const { clock } = run.context;
  const { Name } = volume.Spec;
  for (let passes = 1; passes <= maxLivePasses; passes += 1) {
    const startedMs = clock.monotonicMs();
    const progress =
      passes === 1 ? { text: `copying ${Name}`, totalBytes } : { text: `copying the changes of ${Name}` };
    await copyAndHash(run, volume, staging, { isFinal: false, ...progress });
    if (clock.monotonicMs() - startedMs < longPassMs) break;
  }
  await requireNoOtherContainer(run, volume, run.operation.Source, 'writes to');
}

/** Both nodes hash during the pass, which mostly waits for the network, and then hash what is left. */
async function copyAndHash(run: Run, volume: Volume, staging: string, pass: Pass): Promise<void> {
  const { Name } = volume.Spec;
  const source = hasher(run, run.operation.Source, Name);
  const target = hasher(run, run.operation.Target, staging);
  const roundBytes = Math.max(minRoundBytes, (pass.totalBytes ?? 0) / hashRounds);
  let hashedBytes = 0;
  const onBytes = (bytes: number): void => {
    if (Math.abs(bytes - hashedBytes) >= roundBytes && target.start()) hashedBytes = bytes;
  };
  source.start();
  await copy(run, volume, staging, { ...pass, onBytes });
  run.report({ Text: `reading ${Name} to verify the copy` });
  await Promise.all([source.finish(), target.finish()]);
}

/** Runs one round of hashing at a time on a node. */
function hasher(run: Run, nodeId: NodeId, name: string) {
  let round: Promise<unknown> | undefined;
  const start = (): boolean => {
    if (round) return false;
    // The end of the operation cancels this request. A node that loses its hashes earlier only has to read the files again.
    run.requestOnce(nodeId, 'keep-hashes', { name }).catch(() => {});
    round = run
      .requestOnce(nodeId, 'hash-files', { name })
      .catch(
        (error: unknown) => harmlessErrors.some((code) => isShoalError(error, code)) || Promise.reject(error),
      )
      .then(() => (round = undefined));
    // A failed round stays, so `finish` throws its error.
    round.catch(() => {});
    return true;
  };
  const finish = async (): Promise<void> => {
    await round;
    start();
    await round;
  };
  return { start, finish };
}

async function copyRest(run: Run, volume: Volume, staging: string): Promise<void> {
  const { Name } = volume.Spec;
  await copy(run, volume, staging, { isFinal: true, text: `copying the rest of ${Name}` });
  const repair = await differenceOf(run, volume, staging, true);
  if (!repair) return;
  // Run a repair pass. A normal pass skips files with unchanged size and time, and keeps hard links that the source no longer has.
  await copy(run, volume, staging, { isFinal: true, repair, text: `correcting the copy of ${Name}` });
  // The cause of the difference is unknown, so this comparison trusts no kept hash.
  if (!(await differenceOf(run, volume, staging, false))) return;
  const [source, target] = [run.operation.Source, run.operation.Target].map((id) => run.nodeName(id));
  throw new ShoalError(
    'failed-precondition',
    `the copy of volume ${Name} on node ${target} differs from the data on node ${source}, although rsync reported success twice. Stop any program on ${source} that writes to the volume, check the disks and rsync of both nodes, and try again`,
  );
}

/** Compares all data of both nodes, because rsync has been seen to report success for an incorrect copy. */
async function differenceOf(
  run: Run,
  volume: Volume,
  staging: string,
  isPerFile: boolean,
): Promise<Pass['repair']> {
  run.report({ Text: `verifying ${volume.Spec.Name}` });
  const [source, staged] = await Promise.all([
    run.request(run.operation.Source, 'digest-source', { ...sourceOf(volume), isPerFile }),
    run.request(run.operation.Target, 'digest-staging', { staging, isPerFile }),
  ]);
  return (['links', 'content'] as const).find((part) => source[part] !== staged[part]);
}

/** Runs one pass of rsync, and repeats the pass if it is interrupted. */
function copy(
  run: Run,
  volume: Volume,
  staging: string,
  { text, totalBytes, isFinal, repair, onBytes }: Pass,
) {
  const { Source, Target } = run.operation;
  return run.retrying(async () => {
    const pass = { channel: newChannel(run), isFinal, isCompared: true } as const;
    const ended = new AbortController();
    const { signal } = ended;
    const onProgress = ({ bytes }: { bytes: number }) => {
      run.report({ Text: text, Bytes: bytes, ...(totalBytes && { TotalBytes: totalBytes }) });
      onBytes?.(bytes);
    };
    const request = { ...pass, staging, repair };
    const received = run.requestOnce(Target, 'receive-copy', request, { signal, onProgress });
    const sent = run.requestOnce(Source, 'send-copy', { ...pass, ...sourceOf(volume) }, { signal });
    try {
      const result = await Promise.race([received, sent.then(() => received)]);
      if (result.interruption === undefined) return void (await sent);
      // The source's error may explain the failure. The wait is limited, because the source may be cut off from the relay.
      await within(run.context.clock, sourceWaitMs, sent);
      throw new ShoalError(
        'unavailable',
        `the copy to node ${run.nodeName(Target)} was interrupted: ${result.interruption}`,
      );
    } finally {
      ended.abort();
    }
  });
}

/** Prefers a relay that is the source or the target, because the data then crosses the network only once. */
function newChannel(run: Run): TransferChannel {
  const { members, selfNodeId, random } = run.context;
  const { Source, Target } = run.operation;
  const [relay] = [Target, Source, selfNodeId].flatMap((id) =>
    members().filter(({ nodeId }) => nodeId === id),
  );
  if (!relay) throw new ShoalError('unavailable', 'no manager can relay the data');
  return { address: relay.address, operation: run.id, id: newId(random) };
}
