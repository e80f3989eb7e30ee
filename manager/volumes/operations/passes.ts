/** The passes of rsync with which moves and copies fill a staging volume, and the comparison of the result with its source. */

import { type NodeId, newId } from '../../../proto/objects/ids.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { within } from '../../../proto/runtime/runtime.ts';
import type {
  DirectoryDigest,
  SourceVolume,
  TransferChannel,
} from '../../../proto/volumes/transfer-requests.ts';
import type { OperationRun } from './operation-run.ts';

const maxLivePasses = 3;
const sourceWaitMs = 2_000;
/** The target hashes what has arrived about this often in a pass, but not for less data. Each round lists all files. */
const hashRounds = 16;
const minRoundBytes = 2 ** 27;
/** Hashing only saves time, so these errors don't end an operation. A failed flush does. */
const harmlessErrors = ['unavailable', 'timeout', 'not-supported'] as const;

export interface Transfer {
  readonly run: Omit<OperationRun, 'operation' | 'update'>;
  readonly sender: NodeId;
  readonly source: SourceVolume;
  readonly receiver: NodeId;
  readonly staging: string;
}

/** The part of two digests that differs; undefined if they are equal. */
export type Difference = keyof DirectoryDigest | undefined;

interface Pass {
  readonly isFinal: boolean;
  readonly repair?: Difference;
  readonly text: string;
  readonly totalBytes?: number | undefined;
  readonly onBytes?: (bytes: number) => void;
}

/** Copies while tasks may write. A pass that takes longer than `longPassMs` is followed by another, which leaves less for the final pass. */
export async function copyWhileRunning(
  transfer: Transfer,
  longPassMs: number,
  totalBytes?: number,
): Promise<void> {
  const { clock } = transfer.run.context;
  const { name } = transfer.source;
  for (let passes = 1; passes <= maxLivePasses; passes += 1) {
    const startedMs = clock.monotonicMs();
    const progress =
      passes === 1 ? { text: `copying ${name}`, totalBytes } : { text: `copying the changes of ${name}` };
    await copyAndHash(transfer, { isFinal: false, ...progress });
    if (clock.monotonicMs() - startedMs < longPassMs) break;
  }
}

/** Both nodes hash during the pass, which mostly waits for the network, and then hash what is left. */
async function copyAndHash(transfer: Transfer, pass: Pass): Promise<void> {
  const { run, sender, receiver, staging } = transfer;
  const { name } = transfer.source;
  const source = hasher(run, sender, name);
  const target = hasher(run, receiver, staging);
  const roundBytes = Math.max(minRoundBytes, (pass.totalBytes ?? 0) / hashRounds);
  let hashedBytes = 0;
  const onBytes = (bytes: number): void => {
    if (Math.abs(bytes - hashedBytes) >= roundBytes && target.start()) hashedBytes = bytes;
  };
  source.start();
  await copy(transfer, { ...pass, onBytes });
  run.report({ Text: `reading ${name} to verify the copy` });
  await Promise.all([source.finish(), target.finish()]);
}

/** Runs one round of hashing at a time on a node. */
function hasher(run: Transfer['run'], nodeId: NodeId, name: string) {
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

/** Runs one pass of rsync, and repeats the pass if it is interrupted. */
export async function copy(transfer: Transfer, pass: Pass): Promise<void> {
  const { run, sender, source } = transfer;
  const request = { ...source, isFinal: pass.isFinal, isCompared: true } as const;
  await run.retrying(() =>
    copyOnce(transfer, pass, (channel, signal) =>
      run.requestOnce(sender, 'send-copy', { ...request, channel }, { signal }),
    ),
  );
}

/** Runs one pass of rsync, and returns the result of `send`, which makes the request to the sender. */
export async function copyOnce<Sent>(
  transfer: Transfer,
  { text, totalBytes, isFinal, repair, onBytes }: Pass,
  send: (channel: TransferChannel, signal: AbortSignal) => Promise<Sent>,
): Promise<Sent> {
  const { run, receiver, staging } = transfer;
  const channel = newChannel(transfer);
  const ended = new AbortController();
  const { signal } = ended;
  const onProgress = ({ bytes }: { bytes: number }) => {
    run.report({ Text: text, Bytes: bytes, ...(totalBytes && { TotalBytes: totalBytes }) });
    onBytes?.(bytes);
  };
  const request = { channel, isFinal, isCompared: true, staging, repair } as const;
  const received = run.requestOnce(receiver, 'receive-copy', request, { signal, onProgress });
  const sent = send(channel, signal);
  try {
    const result = await Promise.race([received, sent.then(() => received)]);
    if (result.interruption === undefined) return await sent;
    // The source's error may explain the failure. The wait is limited, because the source may be cut off from the relay.
    await within(run.context.clock, sourceWaitMs, sent);
    throw new ShoalError(
      'unavailable',
      `the copy to node ${run.nodeName(receiver)} was interrupted: ${result.interruption}`,
    );
  } finally {
    ended.abort();
  }
}

/** Prefers a relay that is the source or the target, because the data then crosses the network only once. */
function newChannel({ run, sender, receiver }: Transfer): TransferChannel {
  const { members, selfNodeId, random } = run.context;
  const [relay] = [receiver, sender, selfNodeId].flatMap((id) =>
    members().filter(({ nodeId }) => nodeId === id),
  );
  if (!relay) throw new ShoalError('unavailable', 'no manager can relay the data');
  return { address: relay.address, operation: run.id, id: newId(random) };
}

/** Compares all staged data with the source's digest, because rsync has been seen to report success for an incorrect copy. */
export async function differenceFrom(
  { run, source, receiver, staging }: Transfer,
  sourceDigest: DirectoryDigest | Promise<DirectoryDigest>,
  isPerFile: boolean,
): Promise<Difference> {
  run.report({ Text: `verifying ${source.name}` });
  const [original, staged] = await Promise.all([
    sourceDigest,
    run.request(receiver, 'digest-staging', { staging, isPerFile }),
  ]);
  return (['links', 'content'] as const).find((part) => original[part] !== staged[part]);
}

/** The error for a copy that differs even after a repair. */
export function lastingDifference({ run, sender, source, receiver }: Transfer): ShoalError {
  const [from, to] = [sender, receiver].map((id) => run.nodeName(id));
  return new ShoalError(
    'failed-precondition',
    `the copy of volume ${source.name} on node ${to} differs from the data on node ${from}, although rsync reported success twice. Stop any program on ${from} that writes to the volume, check the disks and rsync of both nodes, and try again`,
  );
}
