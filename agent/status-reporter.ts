/**
 * Reports tasks' statuses to the managers. In: every change of a task's status. Out: batches in the order of change, retried
 * until they are acknowledged. Only each task's newest status is sent. An unacknowledged status is never dropped, and reporting
 * never blocks the task.
 */
import { messageOf } from '../proto/runtime/errors.ts';
import type { Clock, Log, Timer } from '../proto/runtime/runtime.ts';
import { type AgentStatus, statusToWire, type WireStatus } from './message-conversion.ts';

/** Changes within this time are sent together: a task often changes its state twice within milliseconds. */
const gatherMs = 10;
/** How often a report may be postponed while it has only short-lived states. Postponing helps because each report causes a write on all managers. */
const maxPostponements = 8;
const briefStates: readonly AgentStatus['state'][] = ['accepted', 'preparing', 'starting'];
const retryMs = 500;
const largestBatch = 500;

export interface StatusUpdate {
  readonly task_id: string;
  readonly status: WireStatus;
}

/** Sends a batch; rejects when it was not acknowledged. */
export type Deliver = (updates: StatusUpdate[]) => Promise<void>;

/** A started container whose health check has yet to pass stays `starting` for long, and its dependents and commands wait for the news. */
function isBrief({ state, container, hasHealthCheck }: AgentStatus): boolean {
  return briefStates.includes(state) && !(hasHealthCheck && container?.pid);
}

export class StatusReporter {
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #nodeId: () => string;
  readonly #pending = new Map<string, AgentStatus>();
  /** Resolvers of the callers that wait until nothing is pending. */
  readonly #waiting: (() => void)[] = [];
  #deliver: Deliver | undefined;
  #timer: Timer | undefined;
  /** The connection on which a batch is in flight. A batch on an earlier connection is not awaited, because it may never be answered. */
  #sending: Deliver | undefined;

  constructor(clock: Clock, log: Log, nodeId: () => string) {
    this.#clock = clock;
    this.#log = log;
    this.#nodeId = nodeId;
  }

  /** Resolves when the managers have acknowledged all statuses, which may never happen. */
  acknowledged(): Promise<void> {
    return new Promise((resolve) => {
      this.#waiting.push(resolve);
      this.#settle();
    });
  }

  /** Queues the task's new status. */
  report(taskId: string, status: AgentStatus): void {
    this.#pending.delete(taskId);
    this.#pending.set(taskId, status);
    this.#schedule(gatherMs);
  }

  /** Drops the status of a task that is no longer assigned to this node. */
  forget(taskId: string): void {
    this.#pending.delete(taskId);
    this.#settle();
  }

  /** Sets the function that sends statuses. While it is undefined, statuses are queued. */
  connect(deliver: Deliver | undefined): void {
    this.#deliver = deliver;
    this.#timer?.cancel();
    this.#timer = undefined;
    this.#schedule(0);
  }

  #schedule(delayMs: number, postponements = 0): void {
    const isSending = this.#sending === this.#deliver;
    if (this.#deliver === undefined || isSending || this.#pending.size === 0) return;
    this.#timer ??= this.#clock.after(delayMs, () => {
      this.#timer = undefined;
      const canWait = [...this.#pending.values()].every(isBrief);
      if (canWait && postponements < maxPostponements) this.#schedule(gatherMs, postponements + 1);
      else void this.#send();
    });
  }

  async #send(): Promise<void> {
    const deliver = this.#deliver;
    if (deliver === undefined || this.#sending === deliver) return;
    const batch = [...this.#pending].slice(0, largestBatch);
    if (batch.length === 0) return;
    this.#sending = deliver;
    let waitMs = 0;
    try {
      const nodeId = this.#nodeId();
      await deliver(batch.map(([id, status]) => ({ task_id: id, status: statusToWire(status, nodeId) })));
      for (const [id, status] of batch) if (this.#pending.get(id) === status) this.#pending.delete(id);
    } catch (error) {
      waitMs = retryMs;
      this.#log.debug({ reason: messageOf(error), count: batch.length }, 'statuses were not acknowledged');
    }
    if (this.#sending === deliver) this.#sending = undefined;
    this.#settle();
    this.#schedule(this.#deliver === deliver ? waitMs : 0);
  }

  #settle(): void {
    if (this.#pending.size > 0) return;
    for (const resolve of this.#waiting.splice(0)) resolve();
  }
}
