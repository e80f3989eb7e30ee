/**
 * The log broker forwards the log lines of services and tasks from their nodes to readers.
 *
 * In: readers' subscriptions, and agents that listen for subscriptions and publish lines. Out: lines as they arrive, and at the end the reasons for any
 * missing lines. The broker stores and queues nothing: an agent may publish more lines only after the reader has received the previous lines. A node
 * that sends nothing within a time limit is reported, and the stream continues without that node. The broker runs only on the leader and does not depend
 * on a transport.
 */
import type { LogMessage__Output as WireLine } from '../../proto/generated/docker/swarmkit/v1/LogMessage.ts';
import type { PublishLogsMessage__Output as WirePublish } from '../../proto/generated/docker/swarmkit/v1/PublishLogsMessage.ts';
import type { SubscribeLogsMessage__Output as WireLines } from '../../proto/generated/docker/swarmkit/v1/SubscribeLogsMessage.ts';
import type { SubscribeLogsRequest__Output as WireLogRequest } from '../../proto/generated/docker/swarmkit/v1/SubscribeLogsRequest.ts';
import type { SubscriptionMessage__Output as WireSubscription } from '../../proto/generated/docker/swarmkit/v1/SubscriptionMessage.ts';
import { asId, type Id, type NodeId, newId, type ServiceId, type TaskId } from '../../proto/objects/ids.ts';
import type { Task } from '../../proto/objects/objects.ts';
import { isTerminal, taskStateRank } from '../../proto/objects/task-state.ts';
import type { Sink, StreamHandle } from '../../proto/rpc/grpc-stream.ts';
import { millisecondsOf, wireTime } from '../../proto/rpc/wire-values.ts';
import { leaderOnly, ShoalError } from '../../proto/runtime/errors.ts';
import type { Clock, Random, Timer } from '../../proto/runtime/runtime.ts';
import type { WatchedView } from '../model/component-options.ts';
import type { Commit } from '../model/store-event.ts';
import { nodeNameById } from '../model/view.ts';
import { NodeStreams } from '../node-streams/node-streams.ts';
import { LogCursor } from './log-cursor.ts';
import { noticeAttribute, splitLines, streamOf, textOfTime } from './message-conversion.ts';

export interface LogBrokerOptions {
  readonly store: WatchedView;
  readonly clock: Clock;
  readonly random: Random;
}

/** How long the broker waits for a silent node before it reports the node as missing and continues. */
export const nodeTimeoutMs = 10_000;

/** One agent's PublishLogs stream. */
export interface Publisher {
  /** Resolves when the reader is ready for more; rejects when there is no such reader. */
  publish(message: WirePublish): Promise<void>;
  /** Call this when the stream ends, whether or not the agent announced the end in a message. */
  end(): void;
}

/** The state of one node in a subscription. */
interface Source {
  readonly nodeId: NodeId;
  /** The node is either not connected (`away`), publishing (`asked`), or has sent all its lines (`done`). */
  state: 'away' | 'asked' | 'done';
  /** The position in each task's log, from which the node continues after a reconnection. */
  readonly progress: LogCursor;
  wasAsked: boolean;
  /** Set while the broker waits for the node. */
  timer?: Timer | undefined;
  /** Whether the node's first matching task was created after the subscription began. If so, the reader gets all the node's lines. */
  isNew?: boolean;
  /** The id of any task on this node that matches the subscription. */
  readonly taskId?: TaskId | undefined;
}

interface Subscription {
  readonly id: string;
  readonly request: WireLogRequest;
  readonly follow: boolean;
  readonly services: ReadonlySet<ServiceId>;
  readonly tasks: ReadonlySet<TaskId>;
  readonly sink: Sink<WireLines>;
  readonly sources: Map<NodeId, Source>;
  /** The tasks that had no node when the subscription began. */
  readonly unscheduled: Set<TaskId>;
  readonly problems: string[];
}

export class LogBroker {
  readonly #store: LogBrokerOptions['store'];
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #subscriptions = new Map<string, Subscription>();
  readonly #listeners = new NodeStreams<WireSubscription>(({ nodeId }) => this.#onDisconnected(nodeId));
  #unsubscribe: (() => void) | undefined;

  constructor(options: LogBrokerOptions) {
    this.#store = options.store;
    this.#clock = options.clock;
    this.#random = options.random;
  }

  start(): void {
    this.#unsubscribe ??= this.#store.onCommit((commit) => this.#onCommit(commit));
  }

  /** Ends every stream. */
  stop(leaderAddress?: string): void {
    this.#unsubscribe?.();
    this.#unsubscribe = undefined;
    const error = notLeader(leaderAddress);
    for (const subscription of this.#subscriptions.values()) {
      stopTimers(subscription);
      subscription.sink.end(error);
    }
    this.#subscriptions.clear();
    this.#listeners.stop(error);
  }

  /**
   * Sends `sink` the lines that `request` selects. Without follow the stream ends when every node has sent its lines,
   * with an error when some are missing. Throws `invalid-argument` when nothing is selected.
   */
  subscribe(request: WireLogRequest, sink: Sink<WireLines>): StreamHandle {
    this.#requireStarted();
    const subscription = this.#newSubscription(request, sink);
    this.#subscriptions.set(subscription.id, subscription);
    this.#findSources(subscription);
    for (const source of subscription.sources.values()) this.#requestLines(subscription, source);
    this.#endIfDone(subscription);
    return { close: () => this.#cancel(subscription) };
  }

  /** Sends an agent the subscriptions that concern its node. Replaces an earlier stream of the node. */
  listen(nodeId: NodeId, sink: Sink<WireSubscription>): StreamHandle {
    this.#requireStarted();
    const handle = this.#listeners.open({ nodeId, sink });
    for (const subscription of this.#subscriptions.values()) {
      const source = subscription.sources.get(nodeId);
      if (source) this.#requestLines(subscription, source);
    }
    return handle;
  }

  /** Handles one PublishLogs stream of a node. */
  publisher(nodeId: NodeId): Publisher {
    this.#requireStarted();
    /** The subscriptions that have received lines from this stream, but no final message yet. */
    const open = new Set<string>();
    return {
      publish: async (message) => {
        const id = message.subscription_id ?? '';
        const subscription = this.#subscriptions.get(id);
        if (message.close) open.delete(id);
        else open.add(id);
        if (subscription === undefined) {
          if (message.close) return;
          throw new ShoalError('not-found', 'no client is reading this log any more');
        }
        await this.#forwardLines(subscription, nodeId, message);
      },
      end: () => {
        for (const id of open) {
          const subscription = this.#subscriptions.get(id);
          const source = subscription?.sources.get(nodeId);
          if (subscription && source) this.#onDone(subscription, source, 'disconnected unexpectedly');
        }
        open.clear();
      },
    };
  }

  #newSubscription(request: WireLogRequest, sink: Sink<WireLines>): Subscription {
    const selector = request.selector ?? {};
    const sources = new Map<NodeId, Source>();
    for (const id of selector.node_ids ?? []) sources.set(asId(id), this.#newSource(asId(id)));
    const subscription: Subscription = {
      id: newId<Id<'subscription'>>(this.#random),
      request,
      follow: request.options?.follow ?? false,
      services: new Set((selector.service_ids ?? []).map((id) => asId<ServiceId>(id))),
      tasks: new Set((selector.task_ids ?? []).map((id) => asId<TaskId>(id))),
      sink,
      sources,
      unscheduled: new Set(),
      problems: [],
    };
    if (subscription.services.size + subscription.tasks.size + sources.size === 0) {
      throw new ShoalError('invalid-argument', 'a log request must name a service, a task or a node');
    }
    return subscription;
  }

  #findSources(subscription: Subscription): void {
    for (const id of subscription.tasks) {
      const task = this.#store.get('task', id);
      if (task) this.#addSource(subscription, task);
      else subscription.problems.push(`task ${id} not found`);
    }
    for (const id of subscription.services) {
      for (const task of this.#store.find('task', 'service', id)) {
        // A task is `starting` until its health check passes, and its log may explain the delay. Tasks in earlier states have no
        // log, and only a reader with `follow` waits for them.
        const hasLines = taskStateRank[task.Status.State] >= taskStateRank.starting;
        if ((subscription.follow || hasLines) && !this.#isRemoved(task.NodeID))
          this.#addSource(subscription, task);
      }
    }
  }

  #newSource(nodeId: NodeId, taskId?: TaskId, isNew = false): Source {
    const progress = new LogCursor(this.#clock.now());
    return { nodeId, state: 'away', progress, wasAsked: false, taskId, isNew };
  }

  #addSource(subscription: Subscription, { ID, NodeID, Status }: Task): void {
    // A task that has ended without a node, such as a job that a rollback has skipped, has no lines that could be missing.
    if (NodeID === undefined && isTerminal(Status.State)) return;
    if (NodeID === undefined) subscription.unscheduled.add(ID);
    else if (!subscription.sources.has(NodeID)) subscription.sources.set(NodeID, this.#newSource(NodeID, ID));
  }

  #requestLines(subscription: Subscription, source: Source): void {
    if (source.state !== 'away') return;
    const { nodeId } = source;
    // The node's status is checked even if its stream is open, because the connection of a powered-off host stays open for a
    // while.
    if (!subscription.follow && !this.#isUp(nodeId)) {
      this.#reportMissing(subscription, source);
      return;
    }
    if (!this.#listeners.byNode.has(nodeId)) {
      // After a change of leader, agents of nodes that are up connect within moments.
      this.#startTimeout(subscription, source);
      return;
    }
    source.state = 'asked';
    const { selector, options } = subscription.request;
    const resumed = resumeOptions(subscription, source);
    source.wasAsked = true;
    this.#listeners.notify(nodeId, { id: subscription.id, selector, options: { ...options, ...resumed } });
    if (subscription.follow) source.timer?.cancel();
    else this.#startTimeout(subscription, source);
  }

  #startTimeout(subscription: Subscription, source: Source): void {
    source.timer?.cancel();
    source.timer = this.#clock.after(nodeTimeoutMs, () => this.#reportMissing(subscription, source));
  }

  /** Reports the node as missing and continues without it. A reader with `follow` gets the node's lines when the node returns. */
  #reportMissing(subscription: Subscription, source: Source): void {
    if (source.state === 'done') return;
    const { nodeId } = source;
    source.timer?.cancel();
    const name = nodeNameById(this.#store, nodeId);
    const removal = this.#isRemoved(nodeId) ? 'was removed from the cluster' : undefined;
    if (subscription.follow) {
      const reason = removal ?? 'is not available; its logs will follow when it is available again';
      this.#sendNotice(subscription, source, `node ${name} ${reason}`);
      return;
    }
    const seconds = nodeTimeoutMs / 1000;
    const reason = source.state === 'away' ? 'is not available' : `did not answer within ${seconds} s`;
    subscription.problems.push(`node ${name} ${removal ?? reason}`);
    if (source.state === 'asked') this.#cancelOnNode(subscription, nodeId);
    source.state = 'done';
    this.#endIfDone(subscription);
  }

  /** Sends a notice to a reader with `follow` as a line on stderr, because the log stream can carry nothing but lines. */
  #sendNotice(subscription: Subscription, { nodeId, taskId }: Source, text: string): void {
    const streams = subscription.request.options?.streams ?? [];
    const task = this.#store.get('task', taskId);
    if (task === undefined || (streams.length > 0 && !streams.includes('LOG_STREAM_STDERR'))) return;
    const notice: WireLine = {
      context: { node_id: nodeId, service_id: task.ServiceID, task_id: task.ID },
      timestamp: wireTime(this.#clock.now()),
      stream: 'LOG_STREAM_STDERR',
      data: Buffer.from(`warning: ${text}\n`),
      attrs: [{ key: noticeAttribute, value: 'node' }],
    };
    void subscription.sink.send({ messages: [notice] }).catch(() => undefined);
  }

  /** A service's history keeps the tasks of a removed node. Their lines never come back, so the service's log is complete without them. */
  #isRemoved(nodeId: NodeId | undefined): boolean {
    return nodeId !== undefined && this.#store.get('node', nodeId) === undefined;
  }

  #isUp(nodeId: NodeId): boolean {
    const node = this.#store.get('node', nodeId);
    return node !== undefined && node.Status.State !== 'down';
  }

  #cancelOnNode(subscription: Subscription, nodeId: NodeId): void {
    const { selector, options } = subscription.request;
    this.#listeners.notify(nodeId, { id: subscription.id, selector, options, close: true });
  }

  async #forwardLines(subscription: Subscription, nodeId: NodeId, message: WirePublish): Promise<void> {
    const source = subscription.sources.get(nodeId);
    if (source === undefined) {
      throw new ShoalError('permission-denied', 'this node was not asked for this log');
    }
    // A task that has just been removed may still have lines.
    const isOwn = ({ context }: WireLine) =>
      (this.#store.get('task', asId<TaskId>(context?.task_id ?? ''))?.NodeID ?? nodeId) === nodeId;
    const messages = (message.messages ?? [])
      .filter(isOwn)
      .map((line) => ({ ...line, context: { ...line.context, node_id: nodeId } }));
    // The node's timeout is suspended while the reader receives lines.
    source.timer?.cancel();
    const newLines = subscription.follow
      ? messages.flatMap(splitLines).filter((line) => isNewLine(subscription, source, line))
      : messages;
    if (newLines.length > 0) {
      await subscription.sink.send({ messages: newLines });
      source.progress.onIdle(this.#clock.now());
    }
    if (message.close) this.#onDone(subscription, source, undefined);
    else if (!subscription.follow && source.state === 'asked') this.#startTimeout(subscription, source);
  }

  /** Handles the end of a node's stream. `problem` is the reason if the end was unexpected. */
  #onDone(subscription: Subscription, source: Source, problem: string | undefined): void {
    if (source.state !== 'asked') return;
    source.timer?.cancel();
    const reason = problem && `node ${nodeNameById(this.#store, source.nodeId)} ${problem}`;
    if (reason && !subscription.problems.includes(reason)) subscription.problems.push(reason);
    if (subscription.follow) return;
    source.state = 'done';
    this.#endIfDone(subscription);
  }

  /** Handles the disconnection of a node's agent, which sends nothing until it reconnects. */
  #onDisconnected(nodeId: NodeId): void {
    for (const subscription of [...this.#subscriptions.values()]) {
      const source = subscription.sources.get(nodeId);
      if (source?.state !== 'asked') continue;
      this.#onDone(subscription, source, 'disconnected unexpectedly');
      if (!subscription.follow) continue;
      source.state = 'away';
      source.progress.onIdle(this.#clock.now());
      this.#startTimeout(subscription, source);
    }
  }

  #endIfDone(subscription: Subscription): void {
    if (subscription.follow) return;
    for (const source of subscription.sources.values()) if (source.state !== 'done') return;
    if (!this.#subscriptions.delete(subscription.id)) return;
    const reasons = [...subscription.problems];
    for (const id of subscription.unscheduled) reasons.push(`task ${id} has not been scheduled`);
    subscription.sink.end(reasons.length === 0 ? undefined : incomplete(reasons));
  }

  #cancel(subscription: Subscription): void {
    if (!this.#subscriptions.delete(subscription.id)) return;
    stopTimers(subscription);
    for (const [nodeId, source] of subscription.sources) {
      if (source.state === 'asked') this.#cancelOnNode(subscription, nodeId);
    }
  }

  #onCommit(commit: Commit): void {
    if (commit.kind !== 'changed') return;
    for (const subscription of this.#subscriptions.values()) {
      if (!subscription.follow) continue;
      for (const event of commit.events) {
        if (event.kind !== 'task' || event.op === 'remove') continue;
        const { ID: id, ServiceID: serviceId, NodeID: nodeId } = event.object;
        if (!subscription.tasks.has(id) && !subscription.services.has(serviceId)) continue;
        if (nodeId === undefined || subscription.sources.has(nodeId) || this.#isRemoved(nodeId)) continue;
        const source = this.#newSource(nodeId, id, true);
        subscription.sources.set(nodeId, source);
        this.#requestLines(subscription, source);
      }
    }
  }

  #requireStarted(): void {
    if (this.#unsubscribe === undefined) throw notLeader(undefined);
  }
}

/**
 * Returns the log options that differ for this node. A node that reconnects resumes some time before the last line that it delivered, because lines of
 * different tasks are not ordered. Duplicate lines are dropped.
 */
function resumeOptions({ request }: Subscription, { progress, isNew, wasAsked }: Source) {
  const sinceMs = wasAsked ? progress.resume() : undefined;
  if (sinceMs === undefined) return isNew ? { tail: '0' } : {};
  const asked = request.options?.since;
  return { tail: '0', since: asked && millisecondsOf(asked) > sinceMs ? asked : wireTime(sinceMs) };
}

/** Returns whether a line is new to the reader, and records the line as seen. */
function isNewLine({ request }: Subscription, { progress, isNew }: Source, line: WireLine): boolean {
  const mark = {
    taskId: line.context?.task_id ?? '',
    stream: streamOf(line),
    timestamp: textOfTime(line.timestamp),
  };
  const isOfLast = !isNew && Number(request.options?.tail ?? 0) !== 0;
  return progress.take(mark, isOfLast);
}

function stopTimers(subscription: Subscription): void {
  for (const source of subscription.sources.values()) source.timer?.cancel();
}

function incomplete(reasons: readonly string[]): ShoalError {
  return new ShoalError(
    'unavailable',
    `warning: incomplete log stream. some logs could not be retrieved for the following reasons: ${reasons.join(', ')}`,
    { details: { incomplete: 'yes' } },
  );
}

export const notLeader = (leader: string | undefined) => leaderOnly('logs are read', leader);
