/**
 * Backs up and restores this node's volumes. In: the leader's requests, with the credentials. Out: for a backup, one restic snapshot per volume, with
 * the data in the directory `_data`; for a restore, staging volumes filled from snapshots.
 */

import { basename, dirname, join } from 'node:path';
import pLimit from 'p-limit';
import type { RepositoryAccess } from '../../../proto/backup/backup-secret.ts';
import { Restic, volumeRepository } from '../../../proto/backup/restic.ts';
import { type Snapshot, type SnapshotFacts, shortId } from '../../../proto/backup/snapshot-tags.ts';
import {
  checkAndPrune,
  checkWithoutBackup,
  type Upkeep,
  uploadMakingRoom,
} from '../../../proto/backup/upkeep.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { type Clock, untilAborted, within, withTimeout } from '../../../proto/runtime/runtime.ts';
import { takingTurns } from '../../../proto/runtime/turns.ts';
import type {
  BackupRequest,
  BackupRequests,
  FailedVolume,
  SavedVolume,
} from '../../../proto/volumes/backup-requests.ts';
import type { SourceVolume } from '../../../proto/volumes/transfer-requests.ts';
import type { VolumeCall, VolumeContext, VolumeHandlers } from '../handler-types.ts';
import { dataEntry, type RecordedData, recordedData } from './data-directories.ts';
import { stageDump } from './dump.ts';
import type { BackupContext, Journal } from './journal.ts';
import { completeWithPause, copyWhileRunning } from './paused-copy.ts';
import { restoreSnapshot } from './restore.ts';

/** How long one backup may block the queue. A backup of a directory on a hung file share may never finish. */
const longestTurnMs = 30 * 60_000;
const directoryTimeoutMs = 45_000;

interface Context extends BackupContext, VolumeCall<'backup'> {
  readonly queue: BackupQueue;
  /** Collects the volumes that can't be saved. Without it, the first such volume ends the backup. */
  readonly failed: FailedVolume[] | undefined;
}

interface Source extends RecordedData {
  readonly restic: Restic;
  readonly stack: string;
  readonly series: string;
  readonly upkeep: Upkeep;
  /** The snapshots that an earlier attempt of the same run has made. */
  readonly earlier: readonly Snapshot[];
}

export function backupHandlers(
  context: VolumeContext,
  journal: Journal,
): VolumeHandlers<keyof BackupRequests> {
  const queue = new BackupQueue(context.clock);
  const inTurn = takingTurns();
  return {
    backup: async (request, call) => {
      const failed: FailedVolume[] = [];
      const ofRun = { ...context, ...call, journal, queue, failed: request.mayFailPartly && failed };
      return { saved: await inTurn(request.run, () => save(ofRun, request)), failed };
    },
    snapshots: async ({ access, name }, { signal }) => ({
      snapshots: (await resticFor(context, access, name, signal).snapshots()) ?? [],
    }),
    'check-repository': ({ access, name, check, bytes }, { signal }) =>
      checkWithoutBackup(resticFor(context, access, name, signal), check, bytes),
    async restore(request, { signal, progress }) {
      progress({ text: `downloading and verifying snapshot ${shortId(request.snapshot)}` });
      const restic = resticFor(context, request.access, request.name, signal);
      await inTurn(request.staging, () => restoreSnapshot({ ...context, journal, signal }, restic, request));
      return {};
    },
  };
}

function resticFor(
  { clock, dataDir }: VolumeContext,
  access: RepositoryAccess,
  name: string,
  signal: AbortSignal,
  lostHosts?: readonly string[],
): Restic {
  const cacheDirectory = join(dataDir, 'restic-cache');
  return new Restic({ access, repository: volumeRepository(name), clock, signal, cacheDirectory, lostHosts });
}

async function save(context: Context, request: BackupRequest): Promise<SavedVolume[]> {
  const { queue, signal, progress } = context;
  const readable = await eachVolume(context, request.volumes, (volume) =>
    dataOf(context, volume).then(() => volume),
  );
  if (queue.isBusy) progress({ text: 'waiting for another backup on the node' });
  // Open the repositories first, to detect a wrong password or an unreachable target before any container is paused.
  const sources = await queue.run(() =>
    eachVolume(context, readable, (volume) => open(context, request, volume)),
  );
  let saved = sources.flatMap(({ name, earlier }): SavedVolume[] =>
    earlier.slice(-1).map(({ id, bytes }) => ({ name, snapshot: shortId(id), bytes })),
  );
  if (saved.length < sources.length) {
    // Discard the earlier attempt's snapshots, because all snapshots of one run must be from the same moment.
    for (const { restic, earlier } of sources) {
      if (earlier.length > 0) await restic.forget(earlier.map(({ id }) => id));
    }
    saved = await stageAndUpload(context, request, sources);
  }
  for (const [index, volume] of saved.entries()) {
    const source = sources.find(({ name }) => name === volume.name)!;
    const { name, restic, upkeep } = source;
    if (upkeep.check !== undefined) progress({ text: `checking the repository of ${name}` });
    const facts = factsOf(context, request, source, volume.bytes);
    const result = await queue.run(() => checkAndPrune(restic, volume.snapshot, facts, upkeep));
    saved[index] = { ...volume, ...result };
  }
  signal.throwIfAborted();
  return saved;
}

/** Runs `work` for one volume after the other, and returns the results of those for which it succeeds. */
async function eachVolume<Volume extends { readonly name: string }, Result>(
  { failed, signal }: Context,
  volumes: readonly Volume[],
  work: (volume: Volume) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  for (const volume of volumes) {
    try {
      results.push(await work(volume));
    } catch (error) {
      // An engine or a target that doesn't answer would delay each of the other volumes too.
      if (!failed || signal.aborted || isShoalError(error, 'unavailable') || isShoalError(error, 'timeout'))
        throw error;
      failed.push({ name: volume.name, error: messageOf(error) });
    }
  }
  return results;
}

/** Finds a volume's data. This also runs before the backup is queued, so that a hung directory does not delay other backups. */
function dataOf(context: Context, volume: SourceVolume): Promise<RecordedData> {
  const silence = `the directory of volume ${volume.name} did not answer within ${directoryTimeoutMs / 1000} s: check its file system`;
  return withTimeout(context, directoryTimeoutMs, silence, (late) =>
    untilAborted(recordedData(context.volumes, volume), late),
  ).catch((cause: unknown) => {
    throw isShoalError(cause, 'timeout')
      ? new ShoalError('failed-precondition', cause.message, { cause })
      : cause;
  });
}

async function open(
  context: Context,
  request: BackupRequest,
  volume: BackupRequest['volumes'][number],
): Promise<Source> {
  const { name, repository = name, stack, series } = volume;
  const data = await dataOf(context, volume);
  const restic = resticFor(context, request.access, repository, context.signal, request.lostHosts);
  const earlier = (await restic.open()).filter(({ run }) => run === request.run);
  const upkeep = { ...volume.upkeep, retention: request.retention };
  if (upkeep.check === 'repair' && earlier.length === 0) {
    context.progress({ text: `looking for damage in the repository of ${repository}` });
    await restic.removeDamagedData();
  }
  return { ...data, restic, stack, series, upkeep, earlier };
}

function stageAndUpload(context: Context, request: BackupRequest, sources: Source[]): Promise<SavedVolume[]> {
  const { queue, journal, signal, progress } = context;
  const { method, paused } = request;
  const upload = async (source: Source, folder: string, dumpBytes?: number): Promise<SavedVolume> => {
    progress({ text: `uploading ${source.name}` });
    const bytes = dumpBytes ?? (await context.volumes.measure(source.name, signal))?.bytes ?? 0;
    const facts = factsOf(context, request, source, bytes);
    // restic can't rename an entry in a snapshot, so a live backup uses the directory's own name.
    const hasOwnName = method.mode === 'live' || (method.mode === 'pause' && source.isFile);
    const entry = hasOwnName ? basename(source.directory) : dataEntry;
    const id = await uploadMakingRoom(source.restic, facts, source.upkeep, () =>
      source.restic.backup(folder, entry, facts, method.mode !== 'live'),
    );
    return { name: source.name, snapshot: shortId(id), bytes };
  };
  if (method.mode === 'live')
    return queue.run(() =>
      eachVolume(context, sources, (source) => upload(source, dirname(source.directory))),
    );
  if (method.mode === 'dump') {
    // The dump runs outside the queue, because a slow command must not delay the backups of other services.
    return journal.withDirectories(sources.slice(0, 1), async ([staging = '']) => {
      progress({ text: 'running the dump command' });
      const bytes = await stageDump(context, method, staging);
      return queue.run(() => eachVolume(context, sources, (source) => upload(source, staging, bytes)));
    });
  }
  return queue.run(() =>
    journal.withDirectories(sources, async (stagings) => {
      progress({ text: 'making a local copy' });
      const planned = sources.map((source, index) => ({ ...source, staging: stagings[index]! }));
      let spareBytes = 0;
      const copies = await eachVolume(context, planned, async (copy) => {
        spareBytes = await copyWhileRunning(context, copy, spareBytes);
        return copy;
      });
      if (copies.length === 0) return [];
      const pausedMs = await completeWithPause(context, copies, paused, method.maxPauseMs);
      return eachVolume(context, copies, async (copy) => ({
        ...(await upload(copy, copy.staging)),
        pausedMs,
      }));
    }),
  );
}

function factsOf(
  { failed = [] }: Context,
  request: BackupRequest,
  { name, stack, series }: Source,
  bytes: number,
): SnapshotFacts {
  const { cluster, run, node, method, volumes, together: others = [] } = request;
  const together = [...volumes.map((volume) => volume.name), ...others].filter(
    (other) => other !== name && !failed.some((volume) => volume.name === other),
  );
  return { cluster, stack, series, run, mode: method.mode, node, bytes, together };
}

/**
 * Runs a node's backups one at a time. Volumes often have the same schedule, and serial backups need less disk space and keep the
 * pauses short.
 */
export class BackupQueue {
  readonly #clock: Clock;
  readonly #limit = pLimit(1);

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get isBusy(): boolean {
    return this.#limit.activeCount > 0;
  }

  run<T>(work: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      this.#limit(() => within(this.#clock, longestTurnMs, work().then(resolve, reject))).catch(reject);
    });
  }
}
