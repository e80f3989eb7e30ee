/**
 * Batches status changes of tasks and nodes into few proposals.
 *
 * In: single changes. Out: one proposal at a time. Changes that arrive meanwhile share the next proposal, so a thousand tasks
 * that start together need only a few log entries. When a batch has several reports of one task, the most advanced state wins. A
 * status never goes backwards, and no change is lost silently: `add` resolves when the change is committed and rejects when it is
 * refused.
 */
import type { TaskStatus__Output as WireTaskStatus } from '../../proto/generated/docker/swarmkit/v1/TaskStatus.ts';
import type { NodeId, TaskId } from '../../proto/objects/ids.ts';
import type { Task, TaskStatus } from '../../proto/objects/objects.ts';
import { withoutValuesOf } from '../../proto/objects/secret-values.ts';
import {
  compareProgress,
  mayFollow,
  taskStateOfWire,
  taskStateRank,
} from '../../proto/objects/task-state.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { Change, ChangeOf, Propose } from '../model/change.ts';
import type { View } from '../model/view.ts';
import { dockerTaskStatus } from './messages/task-messages.ts';

const maxChangesPerProposal = 2_000;

/** The changes that the dispatcher proposes. They affect only the task and node fields that the dispatcher owns. */
export type StatusChange = Extract<ChangeOf<'task'> | ChangeOf<'node'>, { op: 'merge' }>;

interface Waiting {
  change: StatusChange;
  readonly settle: { resolve: () => void; reject: (error: unknown) => void }[];
}

export class StatusBatch {
  readonly #propose: Propose;
  #waiting = new Map<string, Waiting>();
  #running = false;

  constructor(propose: Propose) {
    this.#propose = propose;
  }

  /** Resolves when the change is committed. */
  add(change: StatusChange): Promise<void> {
    return new Promise((resolve, reject) => {
      const key = `${change.kind}/${change.id}`;
      const present = this.#waiting.get(key);
      if (present === undefined) this.#waiting.set(key, { change, settle: [{ resolve, reject }] });
      else {
        present.change = mergeChanges(present.change, change);
        present.settle.push({ resolve, reject });
      }
      if (!this.#running) void this.#run();
    });
  }

  async #run(): Promise<void> {
    this.#running = true;
    // Waits briefly, so that all reports from one network read share a proposal.
    await Promise.resolve();
    while (this.#waiting.size > 0) {
      const batch = [...this.#waiting].slice(0, maxChangesPerProposal);
      for (const [key] of batch) this.#waiting.delete(key);
      const changes: Change[] = batch.map(([, { change }]) => change);
      let failure: { error: unknown } | undefined;
      await this.#propose(changes).catch((error: unknown) => {
        failure = { error };
      });
      for (const { settle } of batch.map(([, entry]) => entry)) {
        for (const { resolve, reject } of settle) failure ? reject(failure.error) : resolve();
      }
    }
    this.#running = false;
  }
}

/** Merges two changes of one object. The second change's fields win, except that a task's state never goes backwards. */
function mergeChanges(first: StatusChange, second: StatusChange): StatusChange {
  if (first.kind === 'task' && second.kind === 'task') {
    const [before, after] = [first.fields.Status, second.fields.Status];
    if (before && after && !mayFollow(before, after)) return first;
    return { ...second, fields: { ...first.fields, ...second.fields } };
  }
  if (first.kind === 'node' && second.kind === 'node') {
    return { ...second, fields: { ...first.fields, ...second.fields } };
  }
  return second;
}

/** One task's status report in an UpdateTaskStatus call. */
export interface Report {
  readonly task_id?: string | undefined;
  readonly status?: WireTaskStatus | undefined;
}

/**
 * Converts a node's report of a task to a change. Returns undefined when the task no longer exists or the report has nothing new:
 * terminal states are reported twice, and reports can arrive out of order. Throws `permission-denied` for a task of another node.
 * `now` is in ms since the epoch.
 */
export function changeForReport(
  view: View,
  nodeId: NodeId,
  report: Report,
  now: number,
): StatusChange | undefined {
  const task = view.get('task', (report.task_id ?? '') as TaskId);
  if (task === undefined || report.status === undefined) return undefined;
  if (task.NodeID !== nodeId) {
    throw new ShoalError(
      'permission-denied',
      `node ${nodeId} may not report the status of task ${task.ID}, which is not assigned to it`,
    );
  }
  const state = taskStateOfWire(report.status.state);
  if (taskStateRank[state] >= taskStateRank.remove) return undefined;
  const status = dockerTaskStatus(withoutValues(view, task, report.status), now);
  if (!mayFollow(task.Status, status) || isSameReport(task.Status, status)) return undefined;
  const keepsRunning = state === 'running' && compareProgress(status, task.Status) === 0;
  const Status = keepsRunning ? whileRunning(task.Status, status, now) : status;
  return { op: 'merge', kind: 'task', id: task.ID, fields: { Status } };
}

/** An engine's errors may quote the task's variables and arguments. */
function withoutValues(view: View, task: Task, status: WireTaskStatus): WireTaskStatus {
  const spec = view.get('revision', task.RevisionID)?.Spec;
  const { err, last_exit: last, first_exit: first } = status;
  if (!spec) return status;
  return {
    ...status,
    ...(err && { err: withoutValuesOf(spec, err) }),
    ...(last?.err && { last_exit: { ...last, err: withoutValuesOf(spec, last.err) } }),
    ...(first?.err && { first_exit: { ...first, err: withoutValuesOf(spec, first.err) } }),
  };
}

/** Clients show the time stamp as the start of the state, so a new message must not look like a restart. */
function whileRunning(stored: TaskStatus, reported: TaskStatus, now: number): TaskStatus {
  const hasSamePorts = stored.Listening?.Ports.join() === reported.Listening?.Ports.join();
  const PortsChangedAt = hasSamePorts ? stored.PortsChangedAt : now;
  return { ...reported, Timestamp: stored.Timestamp, ...(PortsChangedAt && { PortsChangedAt }) };
}

/** Whether a report equals the stored status, apart from its times. */
function isSameReport({ PortsChangedAt: _, ...stored }: TaskStatus, reported: TaskStatus): boolean {
  if (stored.State !== reported.State) return false;
  return JSON.stringify({ ...stored, Timestamp: '' }) === JSON.stringify({ ...reported, Timestamp: '' });
}
