/**
 * Stores the failures of services. In: the changes of tasks, and their logs. Out: a record of each failure with its last lines. A long crash loop gets
 * one record a minute, which counts the failures that it skips.
 */

import type { Failure } from '../../proto/objects/failure.ts';
import { type FailureId, newId, type ServiceId } from '../../proto/objects/ids.ts';
import type { Task } from '../../proto/objects/objects.ts';
import { isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import { type Runtime, type Timer, withTimeout } from '../../proto/runtime/runtime.ts';
import { nodeTimeoutMs } from '../logs/broker.ts';
import type { LogEntry } from '../logs/log-cursor.ts';
import type { ComponentOptions } from '../model/component-options.ts';
import { areManagersUpgraded } from '../model/feature-version.ts';
import {
  failureChanges,
  isOfLongSeries,
  recordOf,
  type Sighting,
  sightingsOf,
} from '../model/services/failure-records.ts';
import type { Commit } from '../model/store-event.ts';
import { cut } from '../notifications/plan.ts';

const longSeriesPauseMs = 60_000;
/** Thousands of services may fail together, when their database does. */
const servicesAtATime = 16;
/** All managers keep a record in memory. A line of JSON may have its message far from its start. */
const keptLines = 20;
const longestLine = 1_000;
const keptCharacters = 4_000;
/** A container that has started again has written more lines since its failure. */
const searchedLines = 1_000;

export interface FailureRecorderOptions extends ComponentOptions, Pick<Runtime, 'random'> {
  readonly outputOf: (taskId: string, signal: AbortSignal, tail: number) => AsyncIterable<LogEntry>;
}

/** A failure that is not stored yet. */
interface Draft {
  readonly failure: Failure;
  readonly sighting: Sighting;
  readonly mayWait: boolean;
}

export class FailureRecorder {
  readonly #options: FailureRecorderOptions;
  readonly #drafts = new Map<ServiceId, Draft[]>();
  readonly #pauses = new Map<ServiceId, Timer>();
  readonly #due = new Set<ServiceId>();
  readonly #writing = new Set<ServiceId>();
  readonly #abort = new AbortController();

  constructor(options: FailureRecorderOptions) {
    this.#options = options;
  }

  /** Catches up on the failures that the previous leader had not stored yet. */
  start(): void {
    const { store } = this.#options;
    const isMissing = ({ fields }: Sighting) =>
      store.find('failure', 'service', fields.ServiceID).every(({ At }) => At < fields.At);
    const missing = store.list('task').flatMap((task) => this.#sightings(task).filter(isMissing));
    missing.sort((left, right) => Date.parse(left.fields.At) - Date.parse(right.fields.At));
    for (const sighting of missing) this.#add(sighting);
    this.#writeDue();
  }

  onCommit(commit: Commit): void {
    if (commit.kind !== 'changed') return;
    for (const event of commit.events) {
      if (event.kind !== 'task' || event.op !== 'update') continue;
      for (const sighting of this.#sightings(event.object, event.previous)) this.#add(sighting);
    }
    this.#writeDue();
  }

  stop(): void {
    this.#abort.abort();
    this.#due.clear();
    for (const pause of this.#pauses.values()) pause.cancel();
  }

  #sightings(task: Task, previous?: Task): Sighting[] {
    const { store } = this.#options;
    const sightings = sightingsOf(store, task, previous);
    return sightings.length > 0 && areManagersUpgraded(store) ? sightings : [];
  }

  #add(sighting: Sighting): void {
    const { store, random, clock } = this.#options;
    const id = sighting.fields.ServiceID;
    const drafts = this.#drafts.getOrInsert(id, []);
    const earlier = [...store.find('failure', 'service', id), ...drafts.map(({ failure }) => failure)];
    const failure = recordOf(newId<FailureId>(random), sighting, earlier);
    const mayWait = isOfLongSeries(failure, earlier);
    if (mayWait && drafts.at(-1)?.mayWait) drafts.pop();
    drafts.push({ failure, sighting, mayWait });
    if (!mayWait) this.#due.add(id);
    else if (!this.#pauses.has(id))
      this.#pauses.set(
        id,
        clock.after(longSeriesPauseMs, () => this.#endPause(id)),
      );
  }

  #endPause(id: ServiceId): void {
    this.#pauses.delete(id);
    if (this.#drafts.has(id)) this.#due.add(id);
    this.#writeDue();
  }

  #writeDue(): void {
    for (const id of this.#due) {
      if (this.#writing.size >= servicesAtATime) return;
      if (this.#writing.has(id)) continue;
      this.#due.delete(id);
      this.#writing.add(id);
      void this.#write(id).finally(() => {
        this.#writing.delete(id);
        this.#writeDue();
      });
    }
  }

  async #write(id: ServiceId): Promise<void> {
    const { store, propose, log } = this.#options;
    const drafts = [...(this.#drafts.get(id) ?? [])];
    const added = await Promise.all(
      drafts.map(async ({ failure, sighting }) => ({ ...failure, Lines: await this.#lastLines(sighting) })),
    );
    if (this.#abort.signal.aborted) return;
    try {
      if (added.length > 0 && store.get('service', id))
        await propose(failureChanges(store.find('failure', 'service', id), added));
    } catch (error) {
      if (!isShoalError(error, 'not-leader'))
        log.warn({ service: id, error: messageOf(error) }, 'can’t store the failure of a service');
    }
    const later = (this.#drafts.get(id) ?? []).filter((draft) => !drafts.includes(draft));
    if (later.length > 0) this.#drafts.set(id, later);
    else this.#drafts.delete(id);
  }

  async #lastLines({ fields, logAfter, logUntil }: Sighting): Promise<string[]> {
    const { clock, outputOf, log } = this.#options;
    const afterMs = logAfter ? Date.parse(logAfter) : Number.NEGATIVE_INFINITY;
    const untilMs = logUntil ? Date.parse(logUntil) : Number.POSITIVE_INFINITY;
    let lines: string[] = [];
    const read = async (signal: AbortSignal) => {
      for await (const { timestamp, data } of outputOf(fields.TaskID, signal, searchedLines)) {
        const atMs = Date.parse(timestamp);
        if (atMs <= afterMs || atMs > untilMs) continue;
        // Decoding only what is kept frees the rest of a long line.
        const start = Buffer.from(data.subarray(0, 4 * longestLine + 1));
        lines = [...lines.slice(1 - keptLines), cut(start.toString().trimEnd(), longestLine)];
      }
    };
    // The failure is worth keeping without its lines.
    await withTimeout(
      { clock, signal: this.#abort.signal },
      nodeTimeoutMs,
      'the node sends no log',
      read,
    ).catch((error: unknown) =>
      log.debug({ task: fields.TaskID, error: messageOf(error) }, 'a failure lacks its log'),
    );
    while (lines.join('').length > keptCharacters) lines.shift();
    return lines;
  }
}
