/**
 * Detects tasks that must be stopped because this node has been isolated from its managers for too long
 * (proto/options/isolation.ts). In: the times of the managers' last responses. Out: calls of its listener; it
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
  /** Set once the next answer was overdue. */
  readonly isSilent?: true;
  /** When the agent sent the last request that another node's manager answered with the loss of the quorum. */
  readonly quorumLostAtMs?: number | undefined;
}

/** The other managers are asked when the leader's answer is this late. An election takes no longer. */
const overdueMs = 2_000;
const askEveryMs = 1_000;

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

interface Limit {
  readonly ms: number;
  /** Whether the managers have set the limit, and not a label. Only such a task keeps running while the quorum is lost. */
  readonly isDefault: boolean;
}

export interface IsolationListener {
  onIsolated(taskId: string): void;
  /** Called once a second while the leader is silent and a task has a default limit, so that the other managers can be asked. */
  onSilence(): void;
}

export class IsolationMonitor {
  readonly #clock: Clock;
  readonly #listener: IsolationListener;
  /** Task id → how long the task tolerates isolation. Tasks without a limit have no entry. */
  readonly #limits = new Map<string, Limit>();
  #lastContact: LastContact;
  #quorumLostAtMs: number | undefined;
  #askedAtMs = Number.NEGATIVE_INFINITY;
  #timer: Timer | undefined;
  #isStopped = false;

  constructor(clock: Clock, listener: IsolationListener) {
    this.#clock = clock;
    this.#listener = listener;
    this.#lastContact = { kind: 'start', atMs: clock.monotonicMs() };
  }

  /** Restores the previous process's last contact with the managers. A time in the future is ignored, because it comes from before a reboot. */
  resume(stored: Contact | undefined): void {
    const atMs = this.#clock.monotonicMs();
    const previous = stored && Math.max(stored.atMs, stored.quorumLostAtMs ?? 0) <= atMs ? stored : undefined;
    this.#lastContact = { kind: 'start', atMs, previous };
    this.#quorumLostAtMs = previous?.quorumLostAtMs;
  }

  /** Whether any task has an isolation limit. */
  get hasLimits(): boolean {
    return this.#limits.size > 0;
  }

  /** What the next process must know, if this one ends while the leader is silent. */
  get silentContact(): Contact | undefined {
    const contact = this.#lastContact.kind === 'answer' ? this.#lastContact : this.#lastContact.previous;
    if (!contact) return undefined;
    return {
      atMs: contact.atMs,
      periodMs: contact.periodMs,
      isSilent: true,
      quorumLostAtMs: this.#quorumLostAtMs,
    };
  }

  /** Adds a task, or changes its limit. `labels` are the labels of its service, and `defaultMs` is the limit from the managers, or 0. */
  add(taskId: string, labels: Readonly<Record<string, string>>, defaultMs = 0): void {
    const labelledMs = isolationLimitMs(labels);
    const ms = labelledMs ?? defaultMs;
    if (ms === 0) this.forget(taskId);
    else this.#limits.set(taskId, { ms, isDefault: labelledMs === undefined });
    this.#schedule();
  }

  forget(taskId: string): void {
    this.#limits.delete(taskId);
  }

  /** Records that the managers answered a request sent at `atMs`. They expect the next request `periodMs` later. */
  recordContact(atMs: number, periodMs: number): void {
    this.#lastContact = { kind: 'answer', atMs, periodMs };
  }

  /** Records that a manager on another node has answered a request sent at `atMs` with the loss of the quorum. */
  recordLostQuorum(atMs: number): void {
    this.#quorumLostAtMs = Math.max(atMs, this.#quorumLostAtMs ?? atMs);
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  #stopsAtMs({ ms, isDefault }: Limit): number {
    const contact = this.#lastContact;
    const usualMs = isolatedAtMs(ms, contact);
    if (!isDefault) return usualMs;
    // The managers wait for a host that answers. So a daemon that was away, but not cut off, gets the time to reach them.
    const wasOnlyAway = contact.kind === 'start' && !contact.previous?.isSilent;
    const afterStartMs = wasOnlyAway ? contact.atMs + restartedIsolationMs : usualMs;
    return Math.max(usualMs, afterStartMs, (this.#quorumLostAtMs ?? Number.NEGATIVE_INFINITY) + ms);
  }

  #asksAtMs(): number {
    if (![...this.#limits.values()].some(({ isDefault }) => isDefault)) return Number.POSITIVE_INFINITY;
    const contact = this.#lastContact;
    const overdueAtMs = contact.atMs + (contact.kind === 'answer' ? contact.periodMs + overdueMs : 0);
    return Math.max(overdueAtMs, this.#askedAtMs + askEveryMs);
  }

  /** Sets the timer. A contact with the managers doesn't reset the timer; if the timer fires too early, it is set again. */
  #schedule(): void {
    this.#timer?.cancel();
    if (this.#isStopped || this.#limits.size === 0) return;
    const dueAtMs = Math.min(
      this.#asksAtMs(),
      ...[...this.#limits.values()].map((limit) => this.#stopsAtMs(limit)),
    );
    this.#timer = this.#clock.after(Math.max(0, dueAtMs - this.#clock.monotonicMs()), () => this.#check());
  }

  #check(): void {
    const now = this.#clock.monotonicMs();
    for (const [taskId, limit] of [...this.#limits]) {
      if (this.#stopsAtMs(limit) > now) continue;
      this.#limits.delete(taskId);
      this.#listener.onIsolated(taskId);
    }
    if (this.#asksAtMs() <= now) {
      this.#askedAtMs = now;
      this.#listener.onSilence();
    }
    this.#schedule();
  }
}
