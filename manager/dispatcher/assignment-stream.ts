/**
 * One node's open assignment stream. In: the ids of changed tasks. Out: messages with the changed assignments. Changes that
 * arrive while a message is being sent are combined into the next message.
 */
import type { AssignmentsMessage__Output as WireAssignments } from '../../proto/generated/docker/swarmkit/v1/AssignmentsMessage.ts';
import type { NodeId, TaskId } from '../../proto/objects/ids.ts';
import type { Sink } from '../../proto/rpc/grpc-stream.ts';
import type { ShoalError } from '../../proto/runtime/errors.ts';
import type { View } from '../model/view.ts';
import { splitAssignments } from './assignment-splitter.ts';
import { AssignmentSet } from './assignments.ts';
import { Coalescer } from './coalescer.ts';
import type { SendQueue } from './send-queue.ts';

export interface AssignmentStreamOptions {
  readonly store: View;
  readonly nodeId: NodeId;
  readonly sink: Sink<WireAssignments>;
  readonly queue: SendQueue;
  /** Whether the request to stop the task must be delayed; see AssignmentSet. */
  readonly isWithheld: (id: TaskId) => boolean;
  readonly onError: (error: unknown) => void;
}

export class AssignmentStream {
  readonly #sink: Sink<WireAssignments>;
  readonly #queue: SendQueue;
  readonly #coalescer: Coalescer;
  /** The tasks that changed since the last message. 'all' makes the next message a COMPLETE message. */
  #changed: Set<TaskId> | 'all' = 'all';

  constructor({ store, nodeId, sink, queue, isWithheld, onError }: AssignmentStreamOptions) {
    const set = new AssignmentSet(nodeId, isWithheld);
    this.#sink = sink;
    this.#queue = queue;
    this.#coalescer = new Coalescer(() => {
      const changed = this.#changed;
      this.#changed = new Set();
      const message = changed === 'all' ? set.complete(store) : set.incremental(store, changed);
      return message && sendInParts(sink, message);
    }, onError);
  }

  /** Sends the first message. */
  start(): void {
    this.#coalescer.wake();
  }

  /** Records a change. The message is sent when this node reaches the front of the send queue. */
  onChange(change: TaskId | 'all'): void {
    const isFirst = this.#changed !== 'all' && this.#changed.size === 0;
    if (change === 'all') this.#changed = 'all';
    else if (this.#changed !== 'all') this.#changed.add(change);
    if (isFirst) this.#queue.add(() => this.#coalescer.wake());
  }

  /** Stops sending. If `error` is given, also ends the stream with it. */
  stop(error?: ShoalError): void {
    this.#coalescer.stop();
    if (error !== undefined) this.#sink.end(error);
  }
}

async function sendInParts(sink: Sink<WireAssignments>, message: WireAssignments): Promise<void> {
  for (const part of splitAssignments(message)) await sink.send(part);
}
