/**
 * Sends container logs to the managers that request them. In: subscriptions from the log broker. Out: the existing lines of every matching task on this
 * node. A subscription that follows the logs also gets new lines, including lines from tasks that start later. Only one batch of lines is buffered, so a slow
 * reader slows down the engine.
 */

import { once } from 'node:events';
import { wireTimestamp } from '../../proto/rpc/wire-values.ts';
import { isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import type { Timer } from '../../proto/runtime/runtime.ts';
import type { LogUpload } from '../dispatcher-client.ts';
import type { Engine, LogOptions } from '../engine/engine.ts';
import type { WireSubscription, WireTask } from '../message-conversion.ts';
import { type AgentStream, ReconnectingStream } from '../reconnecting-stream.ts';
import { joinedMessages, logMessage, type TaskLine } from './log-messages.ts';
import type { TaskSource } from './task-source.ts';

const largestBatch = 500;
/** The batch limit is well below the 4 MiB that gRPC accepts in a message. */
const largestBatchBytes = 1024 * 1024;
/** How long a line waits for more lines. The engine writes each line by itself, and a message costs as much as dozens of lines. */
const batchWaitMs = 10;

export interface LogSources extends TaskSource {
  readonly engine: Engine;
  readonly nodeId: () => string;
  /** Calls `listener` when the result of `tasks` may have changed. Returns a function that removes the listener. */
  readonly onTasks: (listener: () => void) => () => void;
}

export function logStream(sources: LogSources): AgentStream {
  const publications = new Map<string, Publication>();
  return new ReconnectingStream('LogBroker/ListenSubscriptions', sources, {
    worksWithDocker: true,
    onMessage(subscription, { client }) {
      const id = subscription.id ?? '';
      if (subscription.close === true) {
        publications.get(id)?.cancel();
      } else if (!publications.has(id)) {
        const publication = new Publication(sources, subscription, client.publishLogs());
        publications.set(id, publication);
        void publication.done.then(() => publications.delete(id));
      }
    },
    // Publications are cancelled only when the session ends. Each publication has its own stream, so it continues while the subscription stream is
    // reopened.
    onSessionEnd() {
      for (const publication of publications.values()) publication.cancel();
    },
  });
}

/** How far a container's log has been read. The engine ends a followed log at each exit, so each run needs another request. */
interface Cursor {
  run: string | undefined;
  isOpen: boolean;
  /** The time stamp of the last line. */
  last?: string;
}

/** Sends the logs for one active subscription. */
class Publication {
  readonly done: Promise<void>;
  readonly #sources: LogSources;
  readonly #subscription: WireSubscription;
  readonly #upload: LogUpload;
  readonly #options: LogOptions;
  readonly #abort = new AbortController();
  readonly #cursors = new Map<string, Cursor>();
  readonly #startedAt: string;
  readonly #reading = new Set<Promise<void>>();
  /** The lines of all tasks that have not been sent yet. */
  #batch: TaskLine[] = [];
  #batchBytes = 0;
  #batchTimer: Timer | undefined;
  #sending: Promise<void> | undefined;

  constructor(sources: LogSources, subscription: WireSubscription, upload: LogUpload) {
    this.#sources = sources;
    this.#subscription = subscription;
    this.#upload = upload;
    this.#options = logOptions(subscription);
    this.#startedAt = new Date(sources.clock.now()).toISOString();
    this.done = this.#run();
  }

  cancel(): void {
    this.#abort.abort();
  }

  async #run(): Promise<void> {
    const off = this.#options.follow ? this.#sources.onTasks(() => this.#readTasks(true)) : () => {};
    try {
      this.#readTasks(false);
      const { signal } = this.#abort;
      if (this.#options.follow && !signal.aborted) await once(signal, 'abort');
      while (this.#reading.size > 0) await Promise.all(this.#reading);
      await this.#sendBatch();
      await this.#upload.send({ subscription_id: this.#subscription.id, close: true });
      await this.#upload.close();
    } catch (error) {
      this.#sources.log.debug({ reason: messageOf(error) }, 'a log reader has disconnected');
      this.#abort.abort();
    } finally {
      off();
    }
  }

  /** `areNew` means that the tasks started after the subscription, so all of their log lines are sent. */
  #readTasks(areNew: boolean): void {
    const { tail: _, ...whole } = this.#options;
    for (const { task, containerId, run } of this.#sources.tasks()) {
      if (containerId === undefined) continue;
      const before = this.#cursors.get(containerId);
      if (before && (before.isOpen || before.run === run)) continue;
      if (!isSelected(this.#subscription, task, this.#sources.nodeId())) continue;
      const cursor: Cursor = { ...before, run, isOpen: true };
      this.#cursors.set(containerId, cursor);
      const first = areNew ? whole : this.#options;
      const options = before ? { ...whole, since: timeAfter(before.last ?? this.#startedAt) } : first;
      const reading = this.#readTask(task, containerId, options, cursor).finally(() => {
        this.#reading.delete(reading);
        cursor.isOpen = false;
        if (this.#options.follow && !this.#abort.signal.aborted) this.#readTasks(true);
      });
      this.#reading.add(reading);
    }
  }

  async #readTask(task: WireTask, containerId: string, options: LogOptions, cursor: Cursor): Promise<void> {
    const context = { service_id: task.service_id, node_id: this.#sources.nodeId(), task_id: task.id };
    try {
      for await (const line of this.#sources.engine.logs(containerId, options, this.#abort.signal)) {
        while (this.#batch.length >= largestBatch || this.#batchBytes >= largestBatchBytes)
          await this.#sendBatch();
        this.#batch.push({ context, line });
        this.#batchBytes += line.data.length;
        this.#batchTimer ??= this.#sources.clock.after(batchWaitMs, () => void this.#sendBatch());
        cursor.last = line.timestamp;
      }
    } catch (error) {
      if (isShoalError(error, 'not-found')) return;
      this.#sources.log.debug({ task: task.id, reason: messageOf(error) }, 'a task’s log stream ended early');
    }
  }

  /** Waits until the manager is ready for more, and then sends the batch. A failure cancels the publication. */
  async #sendBatch(): Promise<void> {
    while (this.#sending) await this.#sending;
    const messages = this.#subscription.options?.accepts_joined_lines
      ? joinedMessages(this.#batch)
      : this.#batch.map(logMessage);
    this.#batch = [];
    this.#batchBytes = 0;
    this.#batchTimer?.cancel();
    this.#batchTimer = undefined;
    if (messages.length === 0) return;
    this.#sending = this.#upload
      .send({ subscription_id: this.#subscription.id, messages })
      .catch(() => this.cancel())
      .finally(() => {
        this.#sending = undefined;
      });
    await this.#sending;
  }
}

function isSelected({ selector }: WireSubscription, task: WireTask, nodeId: string): boolean {
  return (
    (selector?.service_ids ?? []).includes(task.service_id ?? '') ||
    (selector?.task_ids ?? []).includes(task.id ?? '') ||
    (selector?.node_ids ?? []).includes(nodeId)
  );
}

/** In the protocol, a tail of -n-1 means the last n lines, and a tail of 0 means all lines. */
function logOptions({ options }: WireSubscription): LogOptions {
  const streams = options?.streams ?? [];
  const tail = Number(options?.tail ?? 0);
  const { since } = options ?? {};
  return {
    stdout: streams.length === 0 || streams.includes('LOG_STREAM_STDOUT'),
    stderr: streams.length === 0 || streams.includes('LOG_STREAM_STDERR'),
    follow: options?.follow === true,
    ...(tail < 0 ? { tail: -tail - 1 } : {}),
    ...(since ? { since: engineTime(since.seconds ?? 0, since.nanos ?? 0) } : {}),
  };
}

/** The time is passed as text, because a number of milliseconds would lose the nanoseconds. */
function engineTime(seconds: string | number, nanos: number): string {
  return `${seconds}.${String(nanos).padStart(9, '0')}`;
}

function timeAfter(timestamp: string): string {
  const { seconds = 0, nanos = 0 } = wireTimestamp(timestamp) ?? {};
  return nanos === 999_999_999 ? engineTime(Number(seconds) + 1, 0) : engineTime(seconds, nanos + 1);
}
