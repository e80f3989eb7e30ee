/**
 * Keeps the blobs of the cluster's images on this manager's disk. In: the records in the store, uploads, and the other
 * managers' blobs. Out: a directory with the blobs of all records and of pushes under way, and no others. It needs no
 * leader to serve or fetch blobs, and it rests while nothing is missing.
 */
import type { ConnectionOptions } from '../../proto/bulk/connection.ts';
import { readBlob } from '../../proto/images/blob-requests.ts';
import { blobsOf } from '../../proto/images/manifest.ts';
import type { ImageBlob } from '../../proto/objects/image.ts';
import type { NodeIdentity } from '../../proto/rpc/tls-context.ts';
import { isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import type { Clock, Log, Timer } from '../../proto/runtime/runtime.ts';
import type { Commit } from '../model/store-event.ts';
import type { View } from '../model/view.ts';
import type { BlobFiles } from './blob-files.ts';
import { Leases } from './leases.ts';

const firstRetryMs = 1_000;
const lastRetryMs = 60_000;

export interface ImageMember {
  readonly nodeId: string;
  readonly address: string;
  readonly isLearner: boolean;
  /** Known only to the leader. */
  readonly isActive: boolean;
}

export interface ImageOptions {
  readonly files: BlobFiles;
  readonly store: View & { onCommit(listener: (commit: Commit) => void): () => void };
  readonly readBarrier: () => Promise<void>;
  /** All managers, with this one. */
  readonly members: () => readonly ImageMember[];
  readonly nodeId: string;
  readonly identity: () => NodeIdentity;
  readonly clock: Clock;
  readonly log: Log;
}

export class LocalBlobs {
  readonly options: ImageOptions;
  readonly #leases = new Leases();
  readonly #fetches = new Map<string, Promise<void>>();
  /** The digests of the writes under way. */
  readonly #writing: string[] = [];
  readonly #stopped = new AbortController();
  #stopWatching = (): void => {};
  #timer: Timer | undefined;
  #isSyncing = false;
  #mustSyncAgain = false;
  #retryMs = firstRetryMs;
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

  /** For connections to other managers, which end when this manager stops. */
  connection(signal?: AbortSignal): ConnectionOptions {
    const { identity, clock } = this.options;
    return {
      identity: identity(),
      clock,
      signal: AbortSignal.any([this.#stopped.signal, ...(signal ? [signal] : [])]),
    };
  }

  /** The size of a blob that is here. It then stays for a push that is under way. */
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
      // This push has failed, and no command could remove its earlier layers.
      if (isShoalError(error, 'disk-full')) {
        this.#leases.release(user);
        this.sync();
      }
      throw error;
    });
    this.#take(blob.Digest, user);
  }

  /** Fetches those of `blobs` that are not here. `from`: the address of the manager to ask first. */
  async obtain(blobs: readonly ImageBlob[], from?: string): Promise<void> {
    const addresses = this.#addresses(from);
    for (const blob of blobs) await this.#obtainOne(blob, addresses);
  }

  /** As `obtain`, for a push. Blobs that have a record need no lease, which would keep them after its removal. */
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

  /** Simultaneous calls share one fetch. */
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
      // First, because it makes room.
      await this.#removeUnused().catch(note);
      await this.#fetchMissing().catch(note);
      problem = problems.at(-1);
    }
    this.#isSyncing = false;
    if (this.#stopped.signal.aborted) return;
    this.#report(problem);
    this.#schedule(problem === undefined ? Infinity : this.#retryMs);
    this.#retryMs = problem === undefined ? firstRetryMs : Math.min(2 * this.#retryMs, lastRetryMs);
  }

  /** The next sync is after `delayMs`, or when a lease ends. */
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
    // A manager that is still catching up lacks records.
    if (unused.length > 0) await readBarrier();
    for (const digest of unused)
      if (isUnused(digest) && !this.#stopped.signal.aborted) await files.remove(digest);
  }

  /** The newest first, because tasks are most likely to need them. A blob that is lost does not hold up the others. */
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
    // Only the start of a problem is logged, because its wording may change with each attempt.
    if (problem !== undefined && !this.#hasProblem)
      this.options.log.warn(
        { reason: problem },
        'the layers of images on this manager are not up to date; trying again',
      );
    this.#hasProblem = problem !== undefined;
  }
}
