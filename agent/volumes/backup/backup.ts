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
import { isDirectoryName } from '../../../proto/syntax/host-directory.ts';
import type { BackupRequest, BackupRequests, SavedVolume } from '../../../proto/volumes/backup-requests.ts';
import type { VolumeCall, VolumeContext, VolumeHandlers } from '../handler-types.ts';
import { dataEntry, type RecordedData, recordedData } from './data-directories.ts';
import { stageDump } from './dump.ts';
import { Journal } from './journal.ts';
import { stageWithPause } from './paused-copy.ts';
import { restoreSnapshot } from './restore.ts';

/** How long one backup may block the queue. A backup of a directory on a hung file share may never finish. */
const longestTurnMs = 30 * 60_000;
const directoryTimeoutMs = 45_000;

type Call = VolumeCall<'backup'>;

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
  const backups = new Backups(context, journal);
  const inTurn = takingTurns();
  return {
    backup: async (request, call) => ({
      saved: await inTurn(request.run, () => backups.save(request, call)),
    }),
    snapshots: async ({ access, name }, { signal }) => ({
      snapshots: (await resticFor(context, access, name, signal).snapshots()) ?? [],
    }),
    'check-repository': ({ access, name, check, bytes }, { signal }) =>
      checkWithoutBackup(resticFor(context, access, name, signal), check, bytes),
    async restore({ access, name, snapshot, staging }, { signal, progress }) {
      progress({ text: `downloading and verifying snapshot ${shortId(snapshot)}` });
      const restic = resticFor(context, access, name, signal);
      await inTurn(staging, () =>
        restoreSnapshot({ ...context, journal, signal }, restic, snapshot, staging, isDirectoryName(name)),
      );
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

class Backups {
  readonly #context: VolumeContext;
  readonly #journal: Journal;
  readonly #queue: BackupQueue;

  constructor(context: VolumeContext, journal: Journal) {
    this.#context = context;
    this.#journal = journal;
    this.#queue = new BackupQueue(context.clock);
  }

  async save(request: BackupRequest, call: Call): Promise<SavedVolume[]> {
    for (const volume of request.volumes) await this.#dataOf(volume, call.signal);
    if (this.#queue.isBusy) call.progress({ text: 'waiting for another backup on the node' });
    // Open the repositories first, to detect a wrong password or an unreachable target before any container is paused.
    const sources = await this.#queue.run(() => this.#open(request, call));
    let saved = sources.flatMap(({ name, earlier }): SavedVolume[] =>
      earlier.slice(-1).map(({ id, bytes }) => ({ name, snapshot: shortId(id), bytes })),
    );
    if (saved.length < sources.length) {
      // Discard the earlier attempt's snapshots, because all snapshots of one run must be from the same moment.
      for (const { restic, earlier } of sources) {
        if (earlier.length > 0) await restic.forget(earlier.map(({ id }) => id));
      }
      saved = await this.#stageAndUpload(request, sources, call);
    }
    for (const [index, source] of sources.entries()) {
      const { name, restic, upkeep } = source;
      const volume = saved[index]!;
      if (upkeep.check !== undefined) call.progress({ text: `checking the repository of ${name}` });
      const facts = factsOf(request, source, volume.bytes);
      saved[index] = {
        ...volume,
        ...(await this.#queue.run(() => checkAndPrune(restic, volume.snapshot, facts, upkeep))),
      };
    }
    call.signal.throwIfAborted();
    return saved;
  }

  /** Finds a volume's data. This also runs before the backup is queued, so that a hung directory does not delay other backups. */
  #dataOf(volume: BackupRequest['volumes'][number], signal: AbortSignal): Promise<RecordedData> {
    const { clock, volumes } = this.#context;
    const silence = `the directory of volume ${volume.name} did not answer within ${directoryTimeoutMs / 1000} s: check its file system`;
    return withTimeout({ clock, signal }, directoryTimeoutMs, silence, (late) =>
      untilAborted(recordedData(volumes, volume), late),
    );
  }

  async #open(request: BackupRequest, { signal, progress }: Call): Promise<Source[]> {
    const sources: Source[] = [];
    for (const volume of request.volumes) {
      const data = await this.#dataOf(volume, signal);
      const restic = resticFor(this.#context, request.access, volume.name, signal, request.lostHosts);
      const earlier = (await restic.open()).filter(({ run }) => run === request.run);
      const upkeep = { ...volume.upkeep, retention: request.retention };
      if (upkeep.check === 'repair' && earlier.length === 0) {
        progress({ text: `looking for damage in the repository of ${volume.name}` });
        await restic.removeDamagedData();
      }
      sources.push({ ...data, restic, stack: volume.stack, series: volume.series, upkeep, earlier });
    }
    return sources;
  }

  #stageAndUpload(
    request: BackupRequest,
    sources: Source[],
    { signal, progress }: Call,
  ): Promise<SavedVolume[]> {
    const { method, paused } = request;
    const context = { ...this.#context, journal: this.#journal, signal };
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
      return this.#queue.run(() => upload(sources.map(({ directory }) => dirname(directory))));
    if (method.mode === 'dump') {
      // The dump runs outside the queue, because a slow command must not delay the backups of other services.
      return this.#journal.withDirectories(sources.slice(0, 1), async ([staging = '']) => {
        progress({ text: 'running the dump command' });
        const bytes = await stageDump(context, method, staging);
        const directories = sources.map(() => staging);
        return this.#queue.run(() => upload(directories, bytes));
      });
    }
    return this.#queue.run(() =>
      this.#journal.withDirectories(sources, async (stagings) => {
        progress({ text: 'making a local copy' });
        const copies = sources.map((source, index) => ({ ...source, staging: stagings[index]! }));
        const pausedMs = await stageWithPause(context, copies, paused, method.maxPauseMs);
        return (await upload(stagings)).map((saved) => ({ ...saved, pausedMs }));
      }),
    );
  }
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
