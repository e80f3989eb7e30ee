/**
 * Saves the cluster's own backup to the backup target. In: the cluster's settings, and its state as a sealed file. Out:
 * restic snapshots, and their state in the cluster's object. The leader has a timer only while there is a schedule.
 */
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { clusterEntry, clusterRepository, Restic } from '../../../proto/backup/restic.ts';
import { shortId } from '../../../proto/backup/snapshot-tags.ts';
import { type CheckResult, checkAndPrune, uploadMakingRoom } from '../../../proto/backup/upkeep.ts';
import type { BackupState } from '../../../proto/objects/objects.ts';
import { backupSettingsOf, checkScheduleOf } from '../../../proto/options/backup-options.ts';
import { replaceFile } from '../../../proto/runtime/durable-file.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { type Timer, withTimeout } from '../../../proto/runtime/runtime.ts';
import type { ComponentOptions } from '../../model/component-options.ts';
import type { Commit } from '../../model/store-event.ts';
import { nodeNameById } from '../../model/view.ts';
import {
  backupCredentials,
  backupSettings,
  requireClusterKey,
} from '../../model/volumes/backup-credentials.ts';
import {
  afterCheck,
  afterFailure,
  afterSuccess,
  planUpkeep,
  scheduleStep,
} from '../../model/volumes/backup-schedule.ts';
import { lostHosts } from '../../model/volumes/backup-status.ts';

const uploadTimeoutMinutes = 30;
const proposalRetryMs = 5_000;
/** The leader waits at most this long at a time, because the clock may be corrected meanwhile. */
const longestWaitMs = 600_000;

type Success = NonNullable<BackupState['LastSuccess']> & { readonly check?: CheckResult | undefined };

export interface ClusterBackupOptions extends ComponentOptions {
  /** The cluster's present state as a backup file. */
  readonly sealedBackup: (key: string) => Promise<AsyncIterable<Uint8Array>>;
  readonly selfNodeId: string;
}

/** Only the leader runs these backups, one at a time, because two runs that both create the repository would damage it. */
export class ClusterBackups {
  readonly #options: ClusterBackupOptions;
  readonly #stopped = new AbortController();
  #timer: Timer | undefined;
  #isBusy = false;

  constructor(options: ClusterBackupOptions) {
    this.#options = options;
  }

  start(): void {
    this.#step();
  }

  onCommit(commit: Commit): void {
    if (commit.kind !== 'changed' || commit.events.some(({ kind }) => kind === 'cluster')) this.#step();
  }

  stop(): void {
    this.#timer?.cancel();
    this.#stopped.abort(new ShoalError('not-leader', 'this manager is no longer the leader'));
  }

  #step(): void {
    const { store, clock } = this.#options;
    const cluster = store.cluster();
    const { signal } = this.#stopped;
    if (!cluster || this.#isBusy || signal.aborted) return;
    this.#timer?.cancel();
    const now = clock.now();
    const step = scheduleStep(backupSettingsOf(cluster.Spec.Labels)?.schedule, cluster.Backup, { now });
    const { BackupRequested: request = 0, BackupServed = 0 } = cluster;
    const isRequested = request > BackupServed;
    if (step.kind === 'wait' && !isRequested) {
      if (step.untilMs !== undefined) this.#stepAfter(Math.min(step.untilMs - now, longestWaitMs));
      return;
    }
    this.#isBusy = true;
    const work =
      step.kind === 'store'
        ? storeState(this.#options, () => step.state)
        : backUpCluster(this.#options, isRequested ? request : undefined, signal);
    void work
      .then(
        () => 0,
        () => proposalRetryMs,
      )
      .then((waitMs) => {
        this.#isBusy = false;
        if (!signal.aborted) this.#stepAfter(waitMs);
      });
  }

  #stepAfter(waitMs: number): void {
    this.#timer = this.#options.clock.after(waitMs, () => this.#step());
  }
}

/** Uploads a backup, for a user's `request` if given and otherwise for the schedule. Stores the success or the error. */
async function backUpCluster(
  options: ClusterBackupOptions,
  request: number | undefined,
  leading: AbortSignal,
): Promise<void> {
  const { store, clock, log, selfNodeId } = options;
  const node = nodeNameById(store, selfNodeId);
  const isScheduled = request === undefined;
  const wantedMs = request ?? Date.parse(store.cluster()?.Backup?.Schedule?.DueAt ?? '');
  // The run gets a name, so that the next leader can recognize that this backup already exists.
  const run = `${isScheduled ? 'scheduled' : 'requested'}-${wantedMs}`;
  const late = `the upload did not finish within ${uploadTimeoutMinutes} minutes`;
  let success: Success;
  try {
    success = await withTimeout({ clock, signal: leading }, uploadTimeoutMinutes * 60_000, late, (signal) =>
      upload(options, { run, node, wantedMs }, signal),
    );
  } catch (cause) {
    leading.throwIfAborted();
    const error = `node ${node}: ${messageOf(cause)}`;
    log.warn({ error }, 'the backup of the cluster failed');
    return storeState(options, (state) => afterFailure(state, error, isScheduled, clock.now()), request);
  }
  const { check, ...saved } = success;
  const succeeded = (state?: BackupState) => afterSuccess(state, saved, clock.now());
  await storeState(options, (state) => afterCheck(succeeded(state), check, saved.At), request);
}

async function upload(
  { store, clock, sealedBackup }: ClusterBackupOptions,
  { run, node, wantedMs }: { run: string; node: string; wantedMs: number },
  signal: AbortSignal,
): Promise<Success> {
  const At = new Date(clock.now()).toISOString();
  const settings = backupSettings(store);
  const credentials = backupCredentials(store, settings);
  const key = requireClusterKey(credentials, settings.secret);
  const { ID: cluster = '', Spec, Backup, BackupCheck } = store.cluster() ?? {};
  const restic = new Restic({
    access: credentials.access,
    repository: clusterRepository,
    clock,
    signal,
    lostHosts: lostHosts(store, Backup),
  });
  const earlier = (await restic.open()).find(
    (snapshot) => snapshot.run === run && snapshot.cluster === cluster,
  );
  // A cluster that was restored from this snapshot also finds the snapshot here, and doesn't repeat the run.
  if (earlier) {
    // The clock of the leader that created the snapshot may have been behind.
    const savedMs = Math.max(Date.parse(earlier.time), wantedMs);
    return { At: new Date(savedMs).toISOString(), Snapshot: shortId(earlier.id), Bytes: earlier.bytes };
  }
  const requested = BackupCheck?.Requested === wantedMs ? BackupCheck.Kind : undefined;
  const upkeep = {
    retention: settings.retention,
    ...planUpkeep(Backup, checkScheduleOf(Spec?.Labels), requested, clock.now()),
  };
  if (requested === 'repair') await restic.removeDamagedData();
  const file = await buffer(await sealedBackup(key));
  const bytes = file.length;
  const facts = { cluster, stack: '', series: '', run, mode: 'cluster', node, bytes, together: [] };
  // The backup is written to a file first, because restic would save a truncated stream as a complete snapshot.
  const directory = await mkdtemp(join(tmpdir(), 'shoal-cluster-backup-'));
  try {
    await replaceFile(join(directory, clusterEntry), file, { flush: false });
    const id = await uploadMakingRoom(restic, facts, upkeep, () =>
      restic.backup(directory, clusterEntry, facts, true),
    );
    const { warning: Warning, check } = await checkAndPrune(restic, id, facts, upkeep);
    return { At, Snapshot: shortId(id), Bytes: bytes, ...(Warning && { Warning }), check };
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}

async function storeState(
  { store, propose }: ClusterBackupOptions,
  change: (state: BackupState | undefined) => BackupState,
  BackupServed?: number,
): Promise<void> {
  const cluster = store.cluster();
  if (!cluster) return;
  const fields = { Backup: change(cluster.Backup), ...(BackupServed !== undefined && { BackupServed }) };
  await propose([{ op: 'merge', kind: 'cluster', id: cluster.ID, fields }]);
}
