/**
 * Decides when an image is pulled. Docker always tries to pull and uses the present image when that fails. So
 * does this file, with three limits, so that thirty replicas do not pull thirty times and an unresponsive
 * registry does not delay a task whose image is present:
 *
 * - a reference with a digest (or an image id) that is present is not pulled, because it can't have changed;
 * - simultaneous pulls of one reference are shared, and their result is used for a minute;
 * - with the image present, the registry must start to answer within three seconds.
 */
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';
import { untilAborted } from '../../proto/runtime/runtime.ts';

const cachePullMs = 60_000;
const firstAnswerMs = 3_000;

/** The part of an engine that ImagePuller needs. */
export interface ImageStore {
  /** Whether the engine has the image. */
  has(image: string): Promise<boolean>;
  /** Pulls it; calls `onProgress` when the registry answers. */
  fetch(
    image: string,
    registryAuth: string | undefined,
    signal: AbortSignal,
    onProgress: () => void,
  ): Promise<void>;
}

/** `image` with `:latest` when it names neither a tag nor a digest; an image id stays as it is. */
export function withTag(image: string): string {
  if (isImageId(image) || image.includes('@')) return image;
  const lastPart = image.slice(image.lastIndexOf('/') + 1);
  return lastPart.includes(':') ? image : `${image}:latest`;
}

function isImageId(image: string): boolean {
  return /^(sha256:)?[0-9a-f]{64}$/.test(image);
}

export class ImagePuller {
  readonly #store: ImageStore;
  readonly #clock: Clock;
  readonly #pulls = new Map<string, Promise<void>>();
  readonly #lookups = new Map<string, Promise<boolean>>();
  readonly #triedAtMs = new Map<string, number>();

  constructor(store: ImageStore, clock: Clock) {
    this.#store = store;
    this.#clock = clock;
  }

  /**
   * Resolves when the engine has `image`. Throws `not-found` ("No such image: …", with the registry's reason)
   * when it is not there and can't be pulled, `unavailable` when the engine does not answer.
   */
  async ensure(image: string, registryAuth: string | undefined, signal: AbortSignal): Promise<void> {
    const reference = withTag(image);
    const isPresent = await this.#isPresent(reference);
    if (isPresent && (reference.includes('@') || isImageId(reference) || this.#wasTried(reference))) return;
    if (!isPresent && isImageId(reference)) throw new ShoalError('not-found', `No such image: ${image}`);
    let pull = this.#pulls.get(reference);
    if (pull === undefined) {
      pull = this.#pull(reference, registryAuth, isPresent).finally(() => this.#pulls.delete(reference));
      this.#pulls.set(reference, pull);
    }
    await untilAborted(pull, signal);
  }

  /** Simultaneous calls share one request to the engine. */
  #isPresent(reference: string): Promise<boolean> {
    let lookup = this.#lookups.get(reference);
    if (lookup === undefined) {
      lookup = this.#store.has(reference).finally(() => this.#lookups.delete(reference));
      this.#lookups.set(reference, lookup);
    }
    return lookup;
  }

  #wasTried(reference: string): boolean {
    const triedAtMs = this.#triedAtMs.get(reference);
    return triedAtMs !== undefined && this.#clock.monotonicMs() - triedAtMs < cachePullMs;
  }

  /** Not cancelled when one task is: others may wait for the same image. */
  async #pull(reference: string, registryAuth: string | undefined, isPresent: boolean): Promise<void> {
    const abort = new AbortController();
    const timer = isPresent
      ? this.#clock.after(firstAnswerMs, () => abort.abort(new Error('the registry does not answer')))
      : undefined;
    try {
      await this.#store.fetch(reference, registryAuth, abort.signal, () => timer?.cancel());
    } catch (error) {
      if (isShoalError(error, 'unavailable')) throw error;
      if (!isPresent && !(await this.#store.has(reference))) {
        throw new ShoalError('not-found', `No such image: ${reference} (${messageOf(error)})`, {
          cause: error,
        });
      }
    } finally {
      timer?.cancel();
    }
    this.#triedAtMs.set(reference, this.#clock.monotonicMs());
  }
}
