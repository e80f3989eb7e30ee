/**
 * Drains endpoints by tracking which nodes may still send new connections to a task that should stop. In: such tasks, the updates sent to nodes, and the
 * nodes' confirmations. Out: `onDrained`, after a timeout or shortly after the last confirmation. The short delay lets connections in progress arrive.
 * Only then is the task's agent told to stop the task.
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

interface Drain {
  readonly task: Task;
  timer: Timer;
  /** The revision that each node must confirm; undefined until the update is sent to the node. */
  readonly pending: Map<NodeId, number | undefined>;
}

export class EndpointDrains {
  readonly #options: EndpointDrainsOptions;
  readonly #byTask = new Map<TaskId, Drain>();

  constructor(options: EndpointDrainsOptions) {
    this.#options = options;
  }

  /** Starts draining an endpoint. Each of `nodes` must confirm within `timeoutMs`. Does nothing if `nodes` is empty. */
  begin(task: Task, nodes: Iterable<NodeId>, timeoutMs = drainTimeoutMs): void {
    const pending = new Map([...nodes].map((nodeId) => [nodeId, undefined] as const));
    if (pending.size === 0 || this.#byTask.has(task.ID)) return;
    const timer = this.#options.clock.after(timeoutMs, () => {
      this.#options.log.warn(
        { task: task.ID, nodes: [...pending.keys()] },
        'nodes did not confirm in time that the endpoint is drained',
      );
      this.#release(task.ID);
    });
    this.#byTask.set(task.ID, { task, timer, pending });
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

  /** Records that the node has programmed `revision`. */
  confirmed(nodeId: NodeId, revision: number): void {
    for (const [taskId, { pending }] of this.#byTask) {
      const revisionToConfirm = pending.get(nodeId);
      if (revisionToConfirm !== undefined && revision >= revisionToConfirm) this.#settle(taskId, nodeId);
    }
  }

  /** Records that the node's stream ended. The node keeps its last state, and receives the current state when it reconnects. */
  disconnected(nodeId: NodeId): void {
    for (const { pending } of this.#byTask.values()) if (pending.has(nodeId)) pending.set(nodeId, undefined);
  }

  /** Stops waiting for the confirmation of a node that is down. */
  nodeDown(nodeId: NodeId): void {
    for (const taskId of [...this.#byTask.keys()]) this.#settle(taskId, nodeId);
  }

  stop(): void {
    for (const { timer } of this.#byTask.values()) timer.cancel();
    this.#byTask.clear();
  }

  #settle(taskId: TaskId, nodeId: NodeId): void {
    const drain = this.#byTask.get(taskId);
    if (drain === undefined || !drain.pending.delete(nodeId) || drain.pending.size > 0) return;
    drain.timer.cancel();
    drain.timer = this.#options.clock.after(settleMs, () => this.#release(taskId));
  }

  #release(taskId: TaskId): void {
    const drain = this.#byTask.get(taskId);
    if (drain === undefined) return;
    this.#byTask.delete(taskId);
    this.#options.onDrained(drain.task);
  }
}
