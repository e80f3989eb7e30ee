/**
 * Decides when an image is pulled. Docker always tries to pull and uses the present image when that fails. So
 * does this file, with these limits, so that thirty replicas do not pull thirty times and an unresponsive
 * registry does not delay a task whose image is present:
 *
 * - a reference with a digest (or an image id) that is present is not pulled, because it can't have changed;
 * - tasks with the same reference, credentials and revision share a pull, and its result is used for a minute;
 * - with the image present, the registry has a limited time for the start of its response;
 * - a registry that has responded with HTTP 429 gets no requests with these credentials for a while.
 */

import { isImageId, registryOf } from '../../proto/images/references.ts';
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, type Log, untilAborted } from '../../proto/runtime/runtime.ts';
import type { PullOccasion, PullResult } from './engine.ts';
import {
  fallbackWarning,
  isOnlyLocal,
  isRateLimit,
  missingImageError,
  type PresentImage,
  type PullFailure,
  rateLimitError,
} from './pull-failures.ts';

const cachePullMs = 60_000;
const firstAnswerMs = 3_000;
/** An update can wait longer, because the old task serves meanwhile. */
const firstAnswerInUpdateMs = 15_000;
const firstBackOffMs = 30_000;
const lastBackOffMs = 300_000;

/** The part of an engine that ImagePuller needs. */
export interface ImageStore {
  /** Undefined when the engine does not have the image. */
  find(image: string): Promise<PresentImage | undefined>;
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

interface Pull {
  readonly reference: string;
  readonly registryAuth: string | undefined;
  /** The time for the start of the registry's response; undefined: no limit. */
  readonly patienceMs: number | undefined;
}

/** A registry's last response HTTP 429. */
interface BackOff {
  readonly reason: string;
  readonly lengthMs: number;
  readonly untilMs: number;
}

export class ImagePuller {
  readonly #store: ImageStore;
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #pulls = new Map<string, Promise<PullResult>>();
  readonly #results = new Map<string, { readonly result: PullResult; readonly untilMs: number }>();
  /** By registry and credentials, because registries count pulls by account or else by address. */
  readonly #backOffs = new Map<string, BackOff>();

  constructor(store: ImageStore, clock: Clock, log: Log) {
    this.#store = store;
    this.#clock = clock;
    this.#log = log;
  }

  /**
   * Resolves when the engine has `image`. Throws `not-found`, with the registry's reason, when it is not there and
   * can't be pulled, `unavailable` when the engine does not answer.
   */
  async ensure(
    image: string,
    registryAuth: string | undefined,
    signal: AbortSignal,
    { revision, isUpdate }: PullOccasion = {},
  ): Promise<PullResult> {
    const reference = withTag(image);
    const isPresent = (await this.#store.find(reference)) !== undefined;
    if (isPresent && (reference.includes('@') || isImageId(reference))) return {};
    if (isImageId(reference)) throw new ShoalError('not-found', `No such image: ${image}`);
    this.#forgetOld();
    const key = JSON.stringify([reference, registryAuth, revision]);
    const known = this.#results.get(key);
    if (isPresent && known) return known.result;
    let pull = this.#pulls.get(key);
    if (pull === undefined) {
      const limitMs = isUpdate ? firstAnswerInUpdateMs : firstAnswerMs;
      pull = this.#pull({ reference, registryAuth, patienceMs: isPresent ? limitMs : undefined })
        .then((result) => {
          this.#results.set(key, { result, untilMs: this.#clock.monotonicMs() + cachePullMs });
          return result;
        })
        .finally(() => this.#pulls.delete(key));
      this.#pulls.set(key, pull);
    }
    return untilAborted(pull, signal);
  }

  #forgetOld(): void {
    const now = this.#clock.monotonicMs();
    for (const [key, { untilMs }] of this.#results) if (untilMs <= now) this.#results.delete(key);
    for (const [key, { untilMs }] of this.#backOffs)
      if (untilMs + lastBackOffMs <= now) this.#backOffs.delete(key);
  }

  /** Not cancelled when one task is: others may wait for the same image. */
  async #pull(pull: Pull): Promise<PullResult> {
    const { reference, registryAuth } = pull;
    const account = JSON.stringify([registryOf(reference), registryAuth]);
    const reason =
      this.#waitMs(account) > 0 ? this.#backOffs.get(account)?.reason : await this.#fetch(pull, account);
    if (reason === undefined) return {};
    const failure = { reference, reason, hasCredentials: Boolean(registryAuth) };
    const present = await this.#store.find(reference);
    if (present) return this.#fallBack(present, failure);
    const message = isRateLimit(reason)
      ? rateLimitError(failure, this.#waitMs(account))
      : missingImageError(failure);
    throw new ShoalError('not-found', message);
  }

  /** Resolves with the reason when the pull fails. */
  async #fetch({ reference, registryAuth, patienceMs }: Pull, account: string): Promise<string | undefined> {
    const abort = new AbortController();
    const timer = patienceMs === undefined ? undefined : this.#clock.after(patienceMs, () => abort.abort());
    try {
      await this.#store.fetch(reference, registryAuth, abort.signal, () => timer?.cancel());
      return undefined;
    } catch (error) {
      if (patienceMs && abort.signal.aborted)
        return `the registry did not answer within ${patienceMs / 1000} s`;
      if (isShoalError(error, 'unavailable')) throw error;
      const reason = messageOf(error);
      if (isRateLimit(reason)) this.#backOff(account, reason);
      return reason;
    } finally {
      timer?.cancel();
    }
  }

  #waitMs(account: string): number {
    return Math.max(0, (this.#backOffs.get(account)?.untilMs ?? 0) - this.#clock.monotonicMs());
  }

  #backOff(account: string, reason: string): void {
    // Pulls that ran at the same time count once.
    if (this.#waitMs(account) > 0) return;
    const before = this.#backOffs.get(account);
    const lengthMs = before ? Math.min(before.lengthMs * 2, lastBackOffMs) : firstBackOffMs;
    this.#backOffs.set(account, { reason, lengthMs, untilMs: this.#clock.monotonicMs() + lengthMs });
  }

  #fallBack(present: PresentImage, failure: PullFailure): PullResult {
    const fields = { image: failure.reference, reason: failure.reason };
    if (isOnlyLocal(present, failure)) {
      this.#log.info(fields, 'using an image that was built or loaded on this node');
      return {};
    }
    this.#log.warn(fields, "the pull failed: using this node's copy of the image, which may be outdated");
    return { warning: fallbackWarning(failure) };
  }
}
