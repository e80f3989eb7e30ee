/**
 * Keeps the blobs of the cluster's images on this manager's disk. In: the records in the store, uploads, and the other managers'
 * blobs. Out: a directory with exactly the blobs of all records and of pushes in progress. It needs no leader to serve or fetch
 * blobs, and is idle while no blob is missing.
 */
import type { ConnectionOptions } from '../../proto/bulk/connection.ts';
import { readBlob } from '../../proto/images/blob-requests.ts';
import { blobsOf } from '../../proto/images/manifest.ts';
import type { ImageBlob } from '../../proto/objects/image.ts';
import type { NodeIdentity } from '../../proto/rpc/tls-context.ts';
import { backoffMs } from '../../proto/runtime/backoff.ts';
import { isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import type { ClockAndLog, Timer } from '../../proto/runtime/runtime.ts';
import type { WatchedView } from '../model/component-options.ts';
import type { Commit } from '../model/store-event.ts';
import type { BlobFiles } from './blob-files.ts';
import { Leases } from './leases.ts';

const firstRetryMs = 1_000;
const lastRetryMs = 60_000;

export interface ImageMember {
  readonly nodeId: string;
  readonly address: string;
  readonly isLearner: boolean;
  /** Whether the Raft member is active. Only the leader has this information. */
  readonly isActive: boolean;
}

export interface ImageOptions extends ClockAndLog {
  readonly files: BlobFiles;
  readonly store: WatchedView;
  readonly readBarrier: () => Promise<void>;
  /** Returns all managers, including this manager. */
  readonly members: () => readonly ImageMember[];
  readonly nodeId: string;
  readonly identity: () => NodeIdentity;
}

export class LocalBlobs {
  readonly options: ImageOptions;
  readonly #leases = new Leases();
  readonly #fetches = new Map<string, Promise<void>>();
  /** The digests of the blobs that are being written. */
  readonly #writing: string[] = [];
  readonly #stopped = new AbortController();
  #stopWatching = (): void => {};
  #timer: Timer | undefined;
  #isSyncing = false;
  #mustSyncAgain = false;
  #retries = 0;
  #hasProblem = false;

  constructor(options: ImageOptions) {
    this.options = options;
  }

  start(): void {
    this.#stopWatching = this.options.store.onCommit((commit) => this.#onCommit(commit));
    this.sync();
  }

  stop(): void {
    this.#stopped.abort(new Error('this manager is stopping'));
    this.#stopWatching();
    this.#timer?.cancel();
  }

  /** Returns the options for connections to other managers. Those connections close when this manager stops. */
  connection(signal?: AbortSignal): ConnectionOptions {
    const { identity, clock } = this.options;
    return {
      identity: identity(),
      clock,
      signal: AbortSignal.any([this.#stopped.signal, ...(signal ? [signal] : [])]),
    };
  }

  /** Returns the size of a local blob, and keeps the blob from being removed during a push. */
  async lease(digest: string): Promise<number | undefined> {
    const size = await this.options.files.sizeOf(digest);
    if (size !== undefined) this.#take(digest);
    return size;
  }

  wasSentBy(digest: string, user: string): boolean {
    return this.#leases.wasSentBy(digest, user);
  }

  async upload(blob: ImageBlob, pieces: AsyncIterable<Uint8Array>, user: string): Promise<void> {
    await this.#write(blob, pieces).catch((error) => {
      // The push has failed. Release its earlier layers now, because users have no command to remove them.
      if (isShoalError(error, 'disk-full')) {
        this.#leases.release(user);
        this.sync();
      }
      throw error;
    });
    this.#take(blob.Digest, user);
  }

  /** Fetches the blobs that this manager lacks. `from` is the address of the manager to try first. */
  async obtain(blobs: readonly ImageBlob[], from?: string): Promise<void> {
    const addresses = this.#addresses(from);
    for (const blob of blobs) await this.#obtainOne(blob, addresses);
  }

  /**
   * Works like `obtain`, and leases the blobs for a push. Blobs of existing image records get no lease, because the lease would keep them after the
   * record is removed.
   */
  obtainForPush(blobs: readonly ImageBlob[], from: string): Promise<void> {
    const recorded = this.#recorded();
    for (const { Digest } of blobs) if (!recorded.has(Digest)) this.#take(Digest);
    return this.obtain(blobs, from);
  }

  /** Compares the directory with the records, in the background. */
  sync(): void {
    this.#mustSyncAgain = true;
    if (!this.#isSyncing) void this.#keepSyncing();
  }

  #take(digest: string, sender?: string): void {
    this.#leases.take(digest, this.options.clock.monotonicMs(), sender);
    if (!this.#timer && !this.#isSyncing) this.#schedule(Infinity);
  }

  #addresses(first?: string): string[] {
    const { members, nodeId } = this.options;
    const all = members().flatMap((member) => (member.nodeId === nodeId ? [] : member.address));
    return [...all.filter((address) => address === first), ...all.filter((address) => address !== first)];
  }

  /** Concurrent calls for the same blob share one fetch. */
  #obtainOne(blob: ImageBlob, addresses: string[]): Promise<void> {
    const fetch = async () => {
      if ((await this.options.files.sizeOf(blob.Digest)) === blob.Size) return;
      await this.#write(blob, readBlob(addresses, blob, undefined, this.connection()));
    };
    const shared = this.#fetches.get(blob.Digest) ?? fetch().finally(() => this.#fetches.delete(blob.Digest));
    this.#fetches.set(blob.Digest, shared);
    return shared;
  }

  async #write(blob: ImageBlob, pieces: AsyncIterable<Uint8Array>): Promise<void> {
    this.#writing.push(blob.Digest);
    try {
      await this.options.files.write(blob, pieces);
    } finally {
      this.#writing.splice(this.#writing.indexOf(blob.Digest), 1);
    }
  }

  #onCommit(commit: Commit): void {
    let isChanged = commit.kind === 'restored';
    for (const event of commit.kind === 'changed' ? commit.events : []) {
      if (event.kind !== 'image') continue;
      isChanged = true;
      if (event.op !== 'remove')
        for (const { Digest } of blobsOf(event.object)) this.#leases.onRecorded(Digest);
    }
    if (isChanged) this.sync();
  }

  #recorded(): Map<string, ImageBlob> {
    const blobs = this.options.store.list('image').flatMap(blobsOf);
    return new Map(blobs.map((blob) => [blob.Digest, blob]));
  }

  async #keepSyncing(): Promise<void> {
    this.#isSyncing = true;
    let problem: string | undefined;
    while (this.#mustSyncAgain && !this.#stopped.signal.aborted) {
      this.#mustSyncAgain = false;
      const problems: string[] = [];
      const note = (error: unknown) => void problems.push(messageOf(error));
      // Removal comes first, because it frees disk space.
      await this.#removeUnused().catch(note);
      await this.#fetchMissing().catch(note);
      problem = problems.at(-1);
    }
    this.#isSyncing = false;
    if (this.#stopped.signal.aborted) return;
    this.#report(problem);
    if (problem === undefined) this.#retries = 0;
    this.#schedule(problem === undefined ? Infinity : backoffMs(this.#retries++, firstRetryMs, lastRetryMs));
  }

  /** Schedules the next sync after `delayMs`, or when a lease expires. */
  #schedule(delayMs: number): void {
    const { clock } = this.options;
    const nowMs = clock.monotonicMs();
    const waitMs = Math.min(delayMs, this.#leases.nextEndMs() - nowMs);
    this.#timer?.cancel();
    const isDue = waitMs !== Infinity && !this.#stopped.signal.aborted;
    this.#timer = isDue ? clock.after(Math.max(0, waitMs), () => this.sync()) : undefined;
  }

  async #removeUnused(): Promise<void> {
    const { files, readBarrier, store, clock } = this.options;
    this.#leases.expire(clock.monotonicMs());
    let recorded = { index: store.index, blobs: this.#recorded() };
    const isUnused = (digest: string) => {
      if (recorded.index !== store.index) recorded = { index: store.index, blobs: this.#recorded() };
      return !recorded.blobs.has(digest) && !this.#leases.keeps(digest) && !this.#writing.includes(digest);
    };
    const unused = (await files.digests()).filter(isUnused);
    // Catches up before removing blobs, because a manager that is behind may lack image records.
    if (unused.length > 0) await readBarrier();
    for (const digest of unused)
      if (isUnused(digest) && !this.#stopped.signal.aborted) await files.remove(digest);
  }

  /** Fetches the newest images first, because tasks are most likely to need them. A lost blob does not hold up other blobs. */
  async #fetchMissing(): Promise<void> {
    const present = new Set(await this.options.files.digests());
    const addresses = this.#addresses();
    let failure: unknown;
    for (const blob of [...this.#recorded().values()].reverse()) {
      if (present.has(blob.Digest)) continue;
      try {
        await this.#obtainOne(blob, addresses);
      } catch (error) {
        if (!isShoalError(error)) throw error;
        failure ??= error;
      }
    }
    if (failure) throw failure;
  }

  #report(problem: string | undefined): void {
    // A problem is logged only when it first occurs, because its message may change with each attempt.
    if (problem !== undefined && !this.#hasProblem)
      this.options.log.warn(
        { reason: problem },
        'the layers of images on this manager are not up to date; trying again',
      );
    this.#hasProblem = problem !== undefined;
  }
}
