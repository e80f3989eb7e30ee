/**
 * Pulls the images that a volume's node keeps for a later start. In: the leader's requests. Out: images whose files are on the disk.
 *
 * The engine flushes its record of a pulled image, but not the files. After a power cut, it lists an image whose files are empty, and never pulls it again.
 */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import pLimit from 'p-limit';
import { engineImageName } from '../../../proto/images/cluster-images.ts';
import { familiarName } from '../../../proto/images/references.ts';
import { readBootId } from '../../../proto/runtime/boot-id.ts';
import { isShoalError, messageOf } from '../../../proto/runtime/errors.ts';
import { readRebuildableJsonFile, writeJsonFile } from '../../../proto/runtime/json-file.ts';
import type { Log } from '../../../proto/runtime/runtime.ts';
import type { Engine, StoredImage } from '../../engine/engine.ts';
import { flushFileSystem } from '../transfer/programs.ts';

export interface KeptImagesOptions {
  readonly engine: Pick<Engine, 'storage' | 'describe'>;
  readonly dataDir: string;
  readonly log: Log;
}

/** A pull whose files may not be on the disk yet. */
interface OpenPull {
  readonly image: string;
  readonly bootId: string | undefined;
  /** The images that had this name before the pull. */
  readonly formerIds: readonly string[];
}

export class KeptImages {
  readonly #options: KeptImagesOptions;
  readonly #path: string;
  readonly #turn = pLimit(1);
  readonly #open = new Set<OpenPull>();
  #isRecovered = false;

  constructor(options: KeptImagesOptions) {
    this.#options = options;
    this.#path = join(options.dataDir, 'pulls-in-progress.json');
  }

  /** Runs `work`, which pulls the image if necessary, and flushes the engine's images. */
  async pull(image: string, work: () => Promise<unknown>): Promise<void> {
    if (!this.#options.engine.storage) return void (await work());
    await this.recover();
    const formerIds = (await this.#imagesNamed(image)).map(({ id }) => id);
    const pull = { image, bootId: await readBootId(), formerIds };
    await this.#record(() => this.#open.add(pull));
    try {
      await work();
      await this.#flush();
    } finally {
      await this.#record(() => this.#open.delete(pull));
    }
  }

  /** Removes the images whose pull a power cut has interrupted, so that they are pulled again. */
  recover(): Promise<void> {
    const { engine, log } = this.#options;
    return this.#turn(async () => {
      if (this.#isRecovered || !engine.storage) return;
      const consequence = 'an image that was pulled just before a power cut may be damaged';
      const pulls = (await readRebuildableJsonFile<OpenPull[]>(this.#path, log, consequence)) ?? [];
      const bootId = await readBootId();
      for (const pull of pulls) await (pull.bootId === bootId ? this.#flush() : this.#discard(pull));
      if (pulls.length > 0) await rm(this.#path);
      this.#isRecovered = true;
    });
  }

  async #discard({ image, formerIds }: OpenPull): Promise<void> {
    const { engine, log } = this.#options;
    for (const stored of await this.#imagesNamed(image)) {
      if (formerIds.includes(stored.id)) continue;
      await engine.storage?.removeImage(stored).catch((error: unknown) => {
        if (isShoalError(error, 'unavailable')) throw error;
        log.warn(
          { image, reason: messageOf(error) },
          'an image that a power cut may have damaged can’t be removed',
        );
      });
    }
  }

  async #imagesNamed(image: string): Promise<StoredImage[]> {
    const [name = '', digest] = engineImageName(image).split('@');
    const isNamed = ({ tags, digests }: StoredImage) =>
      digest ? digests.some((reference) => reference.endsWith(digest)) : tags.includes(familiarName(name));
    return ((await this.#options.engine.storage?.images()) ?? []).filter(isNamed);
  }

  /** A daemon in a container may not see the directory, which must not keep it from pulling. */
  async #flush(): Promise<void> {
    const { engine, log } = this.#options;
    const { directories } = await engine.describe();
    if (!directories) return;
    await flushFileSystem(directories.images, new AbortController().signal).catch((error: unknown) =>
      log.warn({ reason: messageOf(error) }, 'the engine’s images can’t be flushed to the disk'),
    );
  }

  /** A failure is ignored, because a full disk must not fail the pull of an image that is present. */
  #record(change: () => void): Promise<void> {
    return this.#turn(() => {
      change();
      return this.#open.size > 0
        ? writeJsonFile(this.#path, [...this.#open])
        : rm(this.#path, { force: true });
    }).catch(() => {});
  }
}
