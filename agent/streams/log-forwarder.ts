/**
 * Sends container logs to the managers that request them. In: subscriptions from the log broker. Out: the existing lines of every matching task on this
 * node. A subscription that follows the logs also gets new lines, including lines from tasks that start later. Lines are not buffered, so a slow reader
 * slows down the engine.
 */

import { once } from 'node:events';
import type { LogMessage } from '../../proto/generated/docker/swarmkit/v1/LogMessage.ts';
import { wireTimestamp } from '../../proto/rpc/wire-values.ts';
import { isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import type { LogUpload } from '../dispatcher-client.ts';
import type { Engine, EngineLogLine, LogOptions } from '../engine/engine.ts';
import type { WireSubscription, WireTask } from '../message-conversion.ts';
import { type AgentStream, ReconnectingStream } from '../reconnecting-stream.ts';
import type { TaskSource } from './task-source.ts';

const largestBatch = 200;
/** The batch limit is well below the 4 MiB that gRPC accepts in a message. */
const largestBatchBytes = 1024 * 1024;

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

/** Sends the logs for one active subscription. */
class Publication {
  readonly done: Promise<void>;
  readonly #sources: LogSources;
  readonly #subscription: WireSubscription;
  readonly #upload: LogUpload;
  readonly #options: LogOptions;
  readonly #abort = new AbortController();
  readonly #read = new Set<string>();
  readonly #reading = new Set<Promise<void>>();

  constructor(sources: LogSources, subscription: WireSubscription, upload: LogUpload) {
    this.#sources = sources;
    this.#subscription = subscription;
    this.#upload = upload;
    this.#options = logOptions(subscription);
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
    const options = areNew ? whole : this.#options;
    for (const { task, containerId } of this.#sources.tasks()) {
      if (containerId === undefined || this.#read.has(containerId)) continue;
      if (!isSelected(this.#subscription, task, this.#sources.nodeId())) continue;
      this.#read.add(containerId);
      const reading = this.#readTask(task, containerId, options).finally(() => this.#reading.delete(reading));
      this.#reading.add(reading);
    }
  }

  async #readTask(task: WireTask, containerId: string, options: LogOptions): Promise<void> {
    const context = { service_id: task.service_id, node_id: this.#sources.nodeId(), task_id: task.id };
    let batch: LogMessage[] = [];
    let batchBytes = 0;
    let sending: Promise<void> | undefined;
    // The next batch is collected while one batch is being sent. When the next batch is full, reading waits.
    const send = async (): Promise<void> => {
      while (batch.length > 0) {
        const messages = batch;
        batch = [];
        batchBytes = 0;
        await this.#upload.send({ subscription_id: this.#subscription.id, messages });
      }
      sending = undefined;
    };
    try {
      for await (const line of this.#sources.engine.logs(containerId, options, this.#abort.signal)) {
        batch.push({ context, ...logMessage(line) });
        batchBytes += line.data.length;
        if (sending === undefined) {
          sending = send();
          sending.catch(() => this.#abort.abort());
        }
        if (batch.length >= largestBatch || batchBytes >= largestBatchBytes) await sending;
      }
      await sending;
    } catch (error) {
      if (isShoalError(error, 'not-found')) return;
      this.#sources.log.debug({ task: task.id, reason: messageOf(error) }, 'a task’s log stream ended early');
    }
  }
}

function logMessage(line: EngineLogLine): LogMessage {
  return {
    timestamp: wireTimestamp(line.timestamp),
    stream: line.stream === 'stderr' ? 'LOG_STREAM_STDERR' : 'LOG_STREAM_STDOUT',
    data: line.data,
    ...(line.attributes
      ? { attrs: Object.entries(line.attributes).map(([key, value]) => ({ key, value })) }
      : {}),
  };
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
    // The time is passed as text, because a number of milliseconds would lose the nanoseconds.
    ...(since ? { since: `${since.seconds ?? 0}.${String(since.nanos ?? 0).padStart(9, '0')}` } : {}),
  };
}
