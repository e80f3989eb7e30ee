/**
 * Detects tasks that must be stopped because this node has been isolated from its managers for too long
 * (proto/options/isolation.ts). In: the times of the managers' last responses. Out: calls of `onIsolated`; it
 * does not stop the tasks itself.
 */
import {
  isolationLimitMs,
  restartedIsolationMs,
  restartedMarginMs,
  silentPeriods,
} from '../../proto/options/isolation.ts';
import type { Clock, Timer } from '../../proto/runtime/runtime.ts';

/** When the agent sent the last request that the managers answered, and how soon the managers expect the next request. */
export interface Contact {
  readonly atMs: number;
  readonly periodMs: number;
}

/**
 * The last contact with the managers. `atMs` and all other times here use the monotonic clock, which keeps running when the
 * daemon restarts.
 */
export type LastContact =
  | ({ readonly kind: 'answer' } & Contact)
  /** There has been no contact since the daemon started. `previous` is the previous process's last contact, if it is known. */
  | { readonly kind: 'start'; readonly atMs: number; readonly previous?: Contact | undefined };

/** Returns the time at which to stop a task that tolerates isolation for `limitMs`. */
function isolatedAtMs(limitMs: number, contact: LastContact): number {
  if (contact.kind === 'answer') return contact.atMs + Math.max(limitMs, silentPeriods * contact.periodMs);
  const { previous, atMs } = contact;
  if (previous === undefined) return atMs + Math.min(limitMs, restartedIsolationMs);
  const dueMs = isolatedAtMs(limitMs, { kind: 'answer', ...previous });
  return Math.max(dueMs, Math.min(atMs + restartedIsolationMs, dueMs + restartedMarginMs));
}

export class IsolationMonitor {
  readonly #clock: Clock;
  readonly #onIsolated: (taskId: string) => void;
  /** Task id → how long the task tolerates isolation. Tasks without a limit have no entry. */
  readonly #limits = new Map<string, number>();
  #lastContact: LastContact;
  #timer: Timer | undefined;
  #isStopped = false;

  constructor(clock: Clock, onIsolated: (taskId: string) => void) {
    this.#clock = clock;
    this.#onIsolated = onIsolated;
    this.#lastContact = { kind: 'start', atMs: clock.monotonicMs() };
  }

  /** Restores the previous process's last contact with the managers. A time in the future is ignored, because it comes from before a reboot. */
  resume(previous: Contact | undefined): void {
    const atMs = this.#clock.monotonicMs();
    this.#lastContact = {
      kind: 'start',
      atMs,
      previous: previous && previous.atMs <= atMs ? previous : undefined,
    };
  }

  /** Whether any task has an isolation limit. */
  get hasLimits(): boolean {
    return this.#limits.size > 0;
  }

  /** Adds a task. `labels` are the labels of its service. */
  add(taskId: string, labels: Readonly<Record<string, string>>): void {
    const limitMs = isolationLimitMs(labels);
    if (limitMs === undefined) return;
    this.#limits.set(taskId, limitMs);
    this.#schedule();
  }

  forget(taskId: string): void {
    this.#limits.delete(taskId);
  }

  /** Records that the managers answered a request sent at `atMs`. They expect the next request `periodMs` later. */
  recordContact(atMs: number, periodMs: number): void {
    this.#lastContact = { kind: 'answer', atMs, periodMs };
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  /** Sets the timer. A contact with the managers doesn't reset the timer; if the timer fires too early, it is set again. */
  #schedule(): void {
    if (this.#timer !== undefined || this.#isStopped || this.#limits.size === 0) return;
    const dueAtMs = Math.min(
      ...[...this.#limits.values()].map((limitMs) => isolatedAtMs(limitMs, this.#lastContact)),
    );
    const waitMs = Math.max(0, dueAtMs - this.#clock.monotonicMs());
    this.#timer = this.#clock.after(waitMs, () => {
      this.#timer = undefined;
      this.#check();
    });
  }

  #check(): void {
    const now = this.#clock.monotonicMs();
    for (const [taskId, limitMs] of [...this.#limits]) {
      if (isolatedAtMs(limitMs, this.#lastContact) > now) continue;
      this.#limits.delete(taskId);
      this.#onIsolated(taskId);
    }
    this.#schedule();
  }
}
