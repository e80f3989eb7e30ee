/**
 * Decides when an image is pulled. Like Docker, it tries to pull and falls back to the local image when that fails. The following
 * limits keep thirty replicas from pulling thirty times, and an unresponsive registry from delaying a task whose image is
 * present:
 *
 * - A digest or image id that is present is not pulled, because it can't have changed.
 * - Tasks with the same reference, credentials and revision share a pull, and its result is reused for a minute.
 * - When the image is present, the registry has a limited time to begin its response.
 * - After HTTP 429, a registry gets no requests with the same credentials for a while.
 * - After repeated failures of one pull, requests get its last reason for a while.
 *
 * A pull whose login is refused is repeated without it, because some registries refuse an expired login even for public images.
 */

import { hasLogin, isAccessRefused } from '../../proto/images/logins.ts';
import { isImageId, registryOf } from '../../proto/images/references.ts';
import { backoffMs } from '../../proto/runtime/backoff.ts';
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, type Log, untilAborted } from '../../proto/runtime/runtime.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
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
/** A rolling update can wait longer for the registry, because the old task keeps serving in the meantime. */
const firstAnswerInUpdateMs = 15_000;
const firstBackOffMs = 30_000;
const lastBackOffMs = 300_000;
/** The first wait for an image, which follows its second failure. Tasks restart after the same delay by default. */
const firstImageWaitMs = 5_000;
/** A registry counts only pulls that it has answered. Other waits are short, so that tasks start soon after an outage. */
const longestUnansweredWaitMs = 30_000;
/** Allows about 40 pulls in six hours, for which Docker Hub allows 100. */
const longestAnsweredWaitMinutes = 10;
const longestAnsweredWaitMs = longestAnsweredWaitMinutes * 60_000;

/** The part of an engine that ImagePuller needs. */
export interface ImageStore {
  /** Resolves with undefined when the engine does not have the image. */
  find(image: string): Promise<PresentImage | undefined>;
  /** Pulls the image, and calls `onProgress` when the registry answers. */
  fetch(
    image: string,
    registryAuth: string | undefined,
    signal: AbortSignal,
    onProgress: () => void,
  ): Promise<void>;
}

/** Appends `:latest` when `image` has neither a tag nor a digest. An image id is returned unchanged. */
export function withTag(image: string): string {
  if (isImageId(image) || image.includes('@')) return image;
  const lastPart = image.slice(image.lastIndexOf('/') + 1);
  return lastPart.includes(':') ? image : `${image}:latest`;
}

interface Pull {
  /** Identifies the reference, the credentials and the revision. */
  readonly key: string;
  readonly reference: string;
  readonly registryAuth: string | undefined;
  /** How long the registry may take to begin its response. Undefined means no limit. */
  readonly patienceMs: number | undefined;
}

interface FetchFailure extends PullFailure {
  /** Whether the registry had begun to send the image. */
  readonly wasAnswered: boolean;
}

/** The consecutive failures of one pull. */
interface Failures {
  readonly last: FetchFailure;
  readonly count: number;
  readonly waitMs: number;
  readonly untilMs: number;
}

/** The back-off state after a registry has responded with HTTP 429. */
interface BackOff {
  readonly reason: string;
  readonly waits: number;
  readonly untilMs: number;
}

function accountOf(reference: string, registryAuth: string | undefined): string {
  return JSON.stringify([registryOf(reference), registryAuth]);
}

export class ImagePuller {
  readonly #store: ImageStore;
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #pulls = new Map<string, Promise<PullResult>>();
  readonly #results = new Map<string, { readonly result: PullResult; readonly untilMs: number }>();
  /** The back-offs by registry and credentials. Registries count pulls per account, or per IP address for anonymous pulls. */
  readonly #backOffs = new Map<string, BackOff>();
  readonly #failures = new Map<string, Failures>();

  constructor(store: ImageStore, clock: Clock, log: Log) {
    this.#store = store;
    this.#clock = clock;
    this.#log = log;
  }

  /**
   * Resolves when the engine has `image`. Throws `not-found` with the registry's reason when the image is missing and can't be
   * pulled. Throws `unavailable` when the engine does not answer.
   */
  async ensure(
    image: string,
    registryAuth: string | undefined,
    signal: AbortSignal,
    { revision, isUpdate, isForCommand }: PullOccasion = {},
  ): Promise<PullResult> {
    const reference = withTag(image);
    const isPresent = (await this.#store.find(reference)) !== undefined;
    if (isPresent && (reference.includes('@') || isImageId(reference))) return {};
    if (isImageId(reference)) throw new ShoalError('not-found', `No such image: ${image}`);
    this.#forgetOld();
    const key = JSON.stringify([reference, registryAuth, revision]);
    const known = this.#results.get(key);
    if (isPresent && known) return known.result;
    if (isForCommand) this.#failures.delete(key);
    let pull = this.#pulls.get(key);
    if (pull === undefined) {
      const limitMs = isUpdate ? firstAnswerInUpdateMs : firstAnswerMs;
      pull = this.#pull({ key, reference, registryAuth, patienceMs: isPresent ? limitMs : undefined })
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
    for (const [key, { untilMs }] of this.#failures)
      if (untilMs + longestAnsweredWaitMs <= now) this.#failures.delete(key);
  }

  /** Cancelling one task does not cancel the pull, because other tasks may be waiting for the same image. */
  async #pull(pull: Pull): Promise<PullResult> {
    const failure = await this.#fetchIfDue(pull);
    if (!failure) return {};
    const present = await this.#store.find(pull.reference);
    if (present) return this.#fallBack(present, failure);
    if (isRateLimit(failure.reason)) {
      const waitMs = this.#waitMs(accountOf(pull.reference, pull.registryAuth));
      throw new ShoalError('not-found', rateLimitError(failure, waitMs));
    }
    const waitsLong = (this.#failures.get(pull.key)?.waitMs ?? 0) > longestUnansweredWaitMs;
    const wait = `. This node now waits up to ${longestAnsweredWaitMinutes} minutes between pulls; \`${shoal} service update --force SERVICE\` pulls at once`;
    throw new ShoalError('not-found', `${missingImageError(failure)}${waitsLong ? wait : ''}`);
  }

  async #fetchIfDue(pull: Pull): Promise<FetchFailure | undefined> {
    const earlier = this.#failures.get(pull.key);
    if (earlier && earlier.untilMs > this.#clock.monotonicMs()) return earlier.last;
    const failure = await this.#fetchWithOrWithoutLogin(pull);
    this.#failures.delete(pull.key);
    // A rate limit has a back-off of its own, for the whole registry.
    if (!failure || isRateLimit(failure.reason)) return failure;
    const longestMs = failure.wasAnswered ? longestAnsweredWaitMs : longestUnansweredWaitMs;
    const waitMs = earlier ? backoffMs(earlier.count - 1, firstImageWaitMs, longestMs) : 0;
    const count = (earlier?.count ?? 0) + 1;
    this.#failures.set(pull.key, {
      last: failure,
      count,
      waitMs,
      untilMs: this.#clock.monotonicMs() + waitMs,
    });
    return failure;
  }

  async #fetchWithOrWithoutLogin(pull: Pull): Promise<FetchFailure | undefined> {
    const failure = await this.#fetch(pull);
    if (!failure?.hasCredentials || !isAccessRefused(failure.reason)) return failure;
    const anonymous = await this.#fetch({ ...pull, registryAuth: undefined });
    // A working login would also avoid the limit for anonymous pulls.
    const needsLogin = anonymous && (isAccessRefused(anonymous.reason) || isRateLimit(anonymous.reason));
    return needsLogin ? failure : anonymous;
  }

  async #fetch({ reference, registryAuth, patienceMs }: Pull): Promise<FetchFailure | undefined> {
    const account = accountOf(reference, registryAuth);
    let wasAnswered = false;
    const failed = (reason: string) => ({
      reference,
      reason,
      hasCredentials: hasLogin(registryAuth),
      wasAnswered,
    });
    if (this.#waitMs(account) > 0) return failed(this.#backOffs.get(account)!.reason);
    const abort = new AbortController();
    const timer = patienceMs === undefined ? undefined : this.#clock.after(patienceMs, () => abort.abort());
    try {
      await this.#store.fetch(reference, registryAuth, abort.signal, () => {
        wasAnswered = true;
        timer?.cancel();
      });
      return undefined;
    } catch (error) {
      if (patienceMs && abort.signal.aborted)
        return failed(`the registry did not answer within ${patienceMs / 1000} s`);
      if (isShoalError(error, 'unavailable')) throw error;
      const reason = messageOf(error);
      if (isRateLimit(reason)) this.#backOff(account, reason);
      return failed(reason);
    } finally {
      timer?.cancel();
    }
  }

  #waitMs(account: string): number {
    return Math.max(0, (this.#backOffs.get(account)?.untilMs ?? 0) - this.#clock.monotonicMs());
  }

  #backOff(account: string, reason: string): void {
    // Concurrent pulls increase the back-off only once.
    if (this.#waitMs(account) > 0) return;
    const waits = this.#backOffs.get(account)?.waits ?? 0;
    const untilMs = this.#clock.monotonicMs() + backoffMs(waits, firstBackOffMs, lastBackOffMs);
    this.#backOffs.set(account, { reason, waits: waits + 1, untilMs });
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
