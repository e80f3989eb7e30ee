/**
 * Applies the cleanup policy to the node's engine. The leader confirms each removal right before it, so a node that is cut
 * off removes nothing. Engines don't record when an image was last used: a file has the time since which each was seen unused.
 */
import { rm } from 'node:fs/promises';
import { isDeepStrictEqual } from 'node:util';
import pLimit from 'p-limit';
import type { CleanupItems } from '../../proto/generated/shoal/v1/CleanupItems.ts';
import type { CleanupPolicy__Output as CleanupPolicy } from '../../proto/generated/shoal/v1/CleanupPolicy.ts';
import type { CleanupPlan } from '../../proto/objects/host-checks.ts';
import { isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import { readRebuildableJsonFile, writeJsonFile } from '../../proto/runtime/json-file.ts';
import type { Clock, Log, Timer } from '../../proto/runtime/runtime.ts';
import { taskIdLabel } from '../engine/container-spec.ts';
import { type DiskUse, freePercentOf } from '../engine/disk-fullness.ts';
import type { EngineStorage, StoredImage } from '../engine/engine.ts';
import {
  type EngineContents,
  isDue,
  namesOf,
  periodMsOf,
  planCleanup,
  reasonToKeep,
  type StoppedContainer,
  shownNameOf,
  unusedImages,
} from './cleanup-rules.ts';

export interface CleanerOptions {
  readonly storage: EngineStorage;
  /** Where the engine keeps its images; undefined until the engine has answered. */
  readonly directory: () => string | undefined;
  readonly diskUseOf: (directory: string | undefined) => Promise<DiskUse | undefined>;
  /** Those of the items that the cluster needs. Rejects without a connection to the leader. */
  readonly needed: (items: CleanupItems) => Promise<CleanupItems>;
  readonly nodeId: () => string;
  readonly file: string;
  readonly clock: Clock;
  readonly log: Log;
}

/** By image id, in ms since the epoch. */
type UnusedSince = Readonly<Record<string, number>>;

interface Candidate {
  /** For the log. */
  readonly name: string;
  readonly sinceMs: number;
  /** It stays if the cluster needs any of these. */
  readonly items: CleanupItems;
  readonly remove: () => Promise<void>;
}

export class Cleaner {
  readonly #options: CleanerOptions;
  readonly #oneAtATime = pLimit(1);
  #policy: CleanupPolicy = {};
  #timer: Timer | undefined;
  #unusedSince: UnusedSince | undefined;
  #unmeasured: string | undefined;

  constructor(options: CleanerOptions) {
    this.#options = options;
  }

  /** Applies `policy` now and periodically, until the next one or `pause`. Resolves after the first time; never rejects. */
  async follow(policy: CleanupPolicy): Promise<void> {
    const { clock, log } = this.#options;
    this.pause();
    this.#policy = policy;
    const periodMs = periodMsOf(policy);
    await this.#oneAtATime(() => (periodMs === undefined ? this.#forget() : this.#clean())).catch((error) =>
      log.warn({ reason: messageOf(error) }, 'the cleanup was interrupted; it is retried'),
    );
    if (periodMs === undefined || this.#policy !== policy) return;
    this.#timer = clock.after(periodMs, () => void this.follow(policy));
  }

  pause(): void {
    this.#timer?.cancel();
    this.#policy = {};
  }

  /** Removes unused images without a tag, whatever the policy. Resolves with their number. */
  pruneImages(): Promise<number> {
    return this.#oneAtATime(async () => {
      let removed = 0;
      // Removing an image may leave its parent without children.
      for (let before = -1; before < removed; ) {
        before = removed;
        for (const image of this.#unused(await this.#contents()).childless) {
          if (image.tags.length === 0 && (await this.#remove(this.#candidateOf(image)))) removed += 1;
        }
      }
      return removed;
    });
  }

  /** What `policy` would do. It changes nothing. */
  async plan(policy: CleanupPolicy): Promise<CleanupPlan> {
    const { clock, nodeId, directory } = this.#options;
    const [contents, disk, Path] = [await this.#contents(), await this.#disk(), directory()];
    const unusedSince = this.#unusedSince ?? {};
    return {
      Items: planCleanup(policy, { ...contents, disk, unusedSince, nodeId: nodeId(), nowMs: clock.now() }),
      Disk: Path === undefined ? undefined : { Path, FreePercent: disk && freePercentOf(disk) },
    };
  }

  /** The directory whose free space the policy needs, if that can't be measured. */
  async unmeasuredDirectory(): Promise<string | undefined> {
    return this.#policy.min_free_percent && !(await this.#disk()) ? this.#options.directory() : undefined;
  }

  #disk(): Promise<DiskUse | undefined> {
    return this.#options.diskUseOf(this.#options.directory());
  }

  async #clean(): Promise<void> {
    const { clock, log, nodeId } = this.#options;
    const directory = await this.unmeasuredDirectory();
    if (directory !== undefined && directory !== this.#unmeasured)
      log.warn(
        { directory },
        '--cleanup-min-free has no effect on this node: shoald can’t see the directory of the engine’s images',
      );
    this.#unmeasured = directory;
    const contents = await this.#contents();
    const { unused, childless } = this.#unused(contents);
    await this.#record(unused);
    const candidates = [
      ...childless.map((image) => this.#candidateOf(image)),
      ...contents.stopped
        .filter((one) => !reasonToKeep(one, nodeId()))
        .map((one) => this.#containerCandidateOf(one)),
    ];
    for (const candidate of candidates.sort((a, b) => a.sinceMs - b.sinceMs)) {
      const use = await this.#disk();
      if (!isDue(this.#policy, clock.now() - candidate.sinceMs, use)) return;
      await this.#remove(candidate);
    }
  }

  async #contents(): Promise<EngineContents> {
    const { storage, needed } = this.#options;
    const images = await storage.images();
    const containers = await storage.containers();
    const stopped: StoppedContainer[] = [];
    for (const container of containers.filter(({ isStopped }) => isStopped)) {
      // It may have been removed since it was listed.
      const details = await storage.detailsOf(container.id).catch(() => undefined);
      if (details) stopped.push({ ...container, ...details });
    }
    const task_ids = stopped.flatMap(({ labels }) => labels[taskIdLabel] ?? []);
    const kept = await needed({ images: images.flatMap(namesOf), task_ids });
    return {
      images,
      containers,
      stopped,
      needed: new Set([...(kept.images ?? []), ...(kept.task_ids ?? [])]),
    };
  }

  #unused({ images, containers, needed }: EngineContents) {
    const unused = unusedImages(images, containers, needed);
    const parents = new Set(images.map(({ parentId }) => parentId));
    return { unused, childless: unused.filter(({ id }) => !parents.has(id)) };
  }

  #candidateOf(image: StoredImage): Candidate {
    return {
      name: `image ${shownNameOf(image)}`,
      sinceMs: this.#unusedSince?.[image.id] ?? this.#options.clock.now(),
      items: { images: namesOf(image) },
      remove: () => this.#options.storage.removeImage(image),
    };
  }

  #containerCandidateOf({ id, name, labels, stoppedAtMs }: StoppedContainer): Candidate {
    const { storage } = this.#options;
    const taskId = labels[taskIdLabel];
    return {
      name: `container ${name}`,
      sinceMs: stoppedAtMs,
      items: { task_ids: taskId ? [taskId] : [] },
      // The anonymous volumes of a task always go with its container.
      remove: () => storage.removeContainer(id, taskId !== undefined),
    };
  }

  async #remove({ name, items, remove }: Candidate): Promise<boolean> {
    const { needed, log } = this.#options;
    const { images = [], task_ids = [] } = await needed(items);
    if (images.length + task_ids.length > 0) return false;
    try {
      await remove();
      log.info({ what: name }, 'removed by the cleanup');
      return true;
    } catch (error) {
      if (isShoalError(error, 'unavailable')) throw error;
      log.warn({ what: name, reason: messageOf(error) }, 'the engine refused a removal during the cleanup');
      return false;
    }
  }

  /** Without the file images only stay longer, so the cleanup goes on when it is damaged or the disk is full. */
  async #record(unused: readonly StoredImage[]): Promise<void> {
    const { file, clock, log } = this.#options;
    const warn = (error: unknown) =>
      void log.warn({ file, reason: messageOf(error) }, 'the ages of unused images could not be saved');
    if (!this.#unusedSince) {
      const consequence = 'the ages of unused images are counted from now';
      const saved = await readRebuildableJsonFile<{ format: number; since: UnusedSince }>(
        file,
        log,
        consequence,
      );
      if (saved?.format === 1) this.#unusedSince = saved.since;
    }
    const before = this.#unusedSince ?? {};
    const now = clock.now();
    const since = Object.fromEntries(unused.map(({ id }) => [id, Math.min(before[id] ?? now, now)]));
    this.#unusedSince = since;
    if (!isDeepStrictEqual(since, before)) await writeJsonFile(file, { format: 1, since }).catch(warn);
  }

  /** While the policy is off, images are used without being seen. */
  async #forget(): Promise<void> {
    this.#unusedSince = {};
    await rm(this.#options.file, { force: true });
  }
}
