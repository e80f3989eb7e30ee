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
import { type Clock, untilAborted, within, withTimeout } from '../../../proto/runtime/runtime.ts';
import { takingTurns } from '../../../proto/runtime/turns.ts';
import type { BackupRequest, BackupRequests, SavedVolume } from '../../../proto/volumes/backup-requests.ts';
import type { SourceVolume } from '../../../proto/volumes/transfer-requests.ts';
import type { VolumeCall, VolumeContext, VolumeHandlers } from '../handler-types.ts';
import { dataEntry, type RecordedData, recordedData } from './data-directories.ts';
import { stageDump } from './dump.ts';
import { type BackupContext, Journal } from './journal.ts';
import { stageWithPause } from './paused-copy.ts';
import { restoreSnapshot } from './restore.ts';

/** How long one backup may block the queue. A backup of a directory on a hung file share may never finish. */
const longestTurnMs = 30 * 60_000;
const directoryTimeoutMs = 45_000;

type Context = BackupContext & VolumeCall<'backup'> & { readonly queue: BackupQueue };

interface Source extends RecordedData {
  readonly restic: Restic;
  readonly stack: string;
  readonly series: string;
  readonly upkeep: Upkeep;
  /** The snapshots that an earlier attempt of the same run has made. */
  readonly earlier: readonly Snapshot[];
}

export function backupHandlers(context: VolumeContext): VolumeHandlers<keyof BackupRequests> {
  const journal = new Journal(context);
  const queue = new BackupQueue(context.clock);
  const inTurn = takingTurns();
  return {
    backup: async (request, call) => ({
      saved: await inTurn(request.run, () => save({ ...context, ...call, journal, queue }, request)),
    }),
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
  for (const volume of request.volumes) await dataOf(context, volume);
  if (queue.isBusy) progress({ text: 'waiting for another backup on the node' });
  // Open the repositories first, to detect a wrong password or an unreachable target before any container is paused.
  const sources = await queue.run(() => open(context, request));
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
  for (const [index, source] of sources.entries()) {
    const { name, restic, upkeep } = source;
    const volume = saved[index]!;
    if (upkeep.check !== undefined) progress({ text: `checking the repository of ${name}` });
    const facts = factsOf(request, source, volume.bytes);
    const result = await queue.run(() => checkAndPrune(restic, volume.snapshot, facts, upkeep));
    saved[index] = { ...volume, ...result };
  }
  signal.throwIfAborted();
  return saved;
}

/** Finds a volume's data. This also runs before the backup is queued, so that a hung directory does not delay other backups. */
function dataOf(context: Context, volume: SourceVolume): Promise<RecordedData> {
  const silence = `the directory of volume ${volume.name} did not answer within ${directoryTimeoutMs / 1000} s: check its file system`;
  return withTimeout(context, directoryTimeoutMs, silence, (late) =>
    untilAborted(recordedData(context.volumes, volume), late),
  );
}

async function open(context: Context, request: BackupRequest): Promise<Source[]> {
  const sources: Source[] = [];
  for (const volume of request.volumes) {
    const data = await dataOf(context, volume);
    const restic = resticFor(context, request.access, volume.name, context.signal, request.lostHosts);
    const earlier = (await restic.open()).filter(({ run }) => run === request.run);
    const upkeep = { ...volume.upkeep, retention: request.retention };
    if (upkeep.check === 'repair' && earlier.length === 0) {
      context.progress({ text: `looking for damage in the repository of ${volume.name}` });
      await restic.removeDamagedData();
    }
    sources.push({ ...data, restic, stack: volume.stack, series: volume.series, upkeep, earlier });
  }
  return sources;
}

function stageAndUpload(context: Context, request: BackupRequest, sources: Source[]): Promise<SavedVolume[]> {
  const { queue, journal, signal, progress } = context;
  const { method, paused } = request;
  const upload = async (directories: readonly string[], dumpBytes?: number): Promise<SavedVolume[]> => {
    const saved: SavedVolume[] = [];
    for (const [index, source] of sources.entries()) {
      progress({ text: `uploading ${source.name}` });
      const bytes = dumpBytes ?? (await context.volumes.measure(source.name, signal))?.bytes ?? 0;
      const facts = factsOf(request, source, bytes);
      // restic can't rename an entry in a snapshot, so a live backup uses the directory's own name.
      const entry = method.mode === 'live' ? basename(source.directory) : dataEntry;
      const id = await uploadMakingRoom(source.restic, facts, source.upkeep, () =>
        source.restic.backup(directories[index]!, entry, facts, method.mode !== 'live'),
      );
      saved.push({ name: source.name, snapshot: shortId(id), bytes });
    }
    return saved;
  };
  if (method.mode === 'live')
    return queue.run(() => upload(sources.map(({ directory }) => dirname(directory))));
  if (method.mode === 'dump') {
    // The dump runs outside the queue, because a slow command must not delay the backups of other services.
    return journal.withDirectories(sources.slice(0, 1), async ([staging = '']) => {
      progress({ text: 'running the dump command' });
      const bytes = await stageDump(context, method, staging);
      const directories = sources.map(() => staging);
      return queue.run(() => upload(directories, bytes));
    });
  }
  return queue.run(() =>
    journal.withDirectories(sources, async (stagings) => {
      progress({ text: 'making a local copy' });
      const copies = sources.map((source, index) => ({ ...source, staging: stagings[index]! }));
      const pausedMs = await stageWithPause(context, copies, paused, method.maxPauseMs);
      return (await upload(stagings)).map((saved) => ({ ...saved, pausedMs }));
    }),
  );
}

function factsOf(request: BackupRequest, { name, stack, series }: Source, bytes: number): SnapshotFacts {
  const { cluster, run, node, method, volumes } = request;
  const together = volumes.map((volume) => volume.name).filter((other) => other !== name);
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
