/**
 * Drains endpoints by tracking which nodes may still send new connections to a task that should stop. In: such tasks, the updates sent to nodes, and the
 * nodes' confirmations. Out: `onDrained`, after a timeout or shortly after the last confirmation. The short delay lets connections in progress arrive.
 * Only then is the task's agent told to stop the task. A node whose routes have requests in progress to the task delays that further.
 */
import type { NodeId, TaskId } from '../../../proto/objects/ids.ts';
import type { Task } from '../../../proto/objects/objects.ts';
import type { ClockAndLog, Timer } from '../../../proto/runtime/runtime.ts';

/**
 * Timeout for nodes to confirm that an endpoint is drained. With the usual heartbeat, a silent node is marked as down much
 * earlier, which ends the wait. The timeout matters for nodes that are up but overloaded or without a leader. Those nodes still
 * send connections, which the task would refuse if it had stopped.
 */
export const drainTimeoutMs = 15_000;
/**
 * Delay after the last confirmation, so that a packet that passed the old rules can still reach the task and be accepted. A
 * stopping server closes its socket, and the kernel then refuses connections that the server has not accepted.
 */
export const settleMs = 200;

export interface EndpointDrainsOptions extends ClockAndLog {
  /** Called when no node sends connections to the task any more, so that the task can be stopped. */
  readonly onDrained: (task: Task) => void;
}

/** A task's addresses for routes, and how long requests in progress to them may delay the task's stop. */
export interface RequestGrace {
  readonly addresses: readonly string[];
  readonly graceMs: number;
}

interface Drain {
  readonly task: Task;
  timer: Timer;
  /** The revision that each node must confirm; undefined until the update is sent to the node. */
  readonly pending: Map<NodeId, number | undefined>;
  /** The pending nodes that have confirmed, but have requests in progress. */
  readonly busy: Set<NodeId>;
  readonly addresses: readonly string[];
  readonly graceEndMs: number;
}

export class EndpointDrains {
  readonly #options: EndpointDrainsOptions;
  readonly #byTask = new Map<TaskId, Drain>();

  constructor(options: EndpointDrainsOptions) {
    this.#options = options;
  }

  /** Starts draining an endpoint. Each of `nodes` must confirm within `timeoutMs`. Does nothing if `nodes` is empty. */
  begin(
    task: Task,
    nodes: Iterable<NodeId>,
    { addresses, graceMs }: RequestGrace,
    timeoutMs = drainTimeoutMs,
  ): void {
    const { clock, log } = this.#options;
    const pending = new Map([...nodes].map((nodeId) => [nodeId, undefined] as const));
    if (pending.size === 0 || this.#byTask.has(task.ID)) return;
    const timer = clock.after(timeoutMs, () => {
      const late = [...pending.keys()].filter((nodeId) => !drain.busy.has(nodeId));
      log.warn({ task: task.ID, nodes: late }, 'nodes did not confirm in time that the endpoint is drained');
      for (const nodeId of late) pending.delete(nodeId);
      this.#scheduleRelease(drain, 0);
    });
    const drain: Drain = {
      task,
      timer,
      pending,
      busy: new Set(),
      addresses,
      graceEndMs: clock.monotonicMs() + graceMs,
    };
    this.#byTask.set(task.ID, drain);
  }

  /** Whether a node may still send connections to the task. */
  isWithheld(taskId: TaskId): boolean {
    return this.#byTask.has(taskId);
  }

  /**
   * Records that the node's updates up to `revision` contain every drain that has begun. That update may be older than a drain, because a removed
   * service leaves the nodes before its tasks are told to stop.
   */
  notified(nodeId: NodeId, revision: number): void {
    for (const { pending } of this.#byTask.values()) {
      if (pending.has(nodeId) && pending.get(nodeId) === undefined) pending.set(nodeId, revision);
    }
  }

  /** Records that the node has programmed `revision`, and has requests in progress to `busyAddresses`. */
  confirmed(nodeId: NodeId, revision: number, busyAddresses?: ReadonlySet<string>): void {
    for (const drain of this.#byTask.values()) {
      if (revision < (drain.pending.get(nodeId) ?? Infinity)) continue;
      if (!drain.addresses.some((address) => busyAddresses?.has(address))) this.#settle(drain, nodeId);
      else if (!drain.busy.has(nodeId)) {
        drain.busy.add(nodeId);
        this.#scheduleRelease(drain, settleMs);
      }
    }
  }

  /** Records that the node's stream ended. The node keeps its last state, and receives the current state when it reconnects. */
  disconnected(nodeId: NodeId): void {
    for (const { pending } of this.#byTask.values()) if (pending.has(nodeId)) pending.set(nodeId, undefined);
  }

  /** Stops waiting for the confirmation of a node that is down. */
  nodeDown(nodeId: NodeId): void {
    for (const drain of this.#byTask.values()) this.#settle(drain, nodeId);
  }

  stop(): void {
    for (const { timer } of this.#byTask.values()) timer.cancel();
    this.#byTask.clear();
  }

  #settle(drain: Drain, nodeId: NodeId): void {
    drain.busy.delete(nodeId);
    if (drain.pending.delete(nodeId)) this.#scheduleRelease(drain, settleMs);
  }

  /** Does nothing until all nodes have confirmed. */
  #scheduleRelease(drain: Drain, leastMs: number): void {
    const { clock, onDrained } = this.#options;
    if (drain.pending.size > drain.busy.size) return;
    const graceLeftMs = drain.busy.size > 0 ? drain.graceEndMs - clock.monotonicMs() : 0;
    drain.timer.cancel();
    drain.timer = clock.after(Math.max(leastMs, graceLeftMs), () => {
      this.#byTask.delete(drain.task.ID);
      onDrained(drain.task);
    });
  }
}
