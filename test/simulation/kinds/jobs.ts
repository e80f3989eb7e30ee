/**
 * Checks the invariants of jobs at every entry:
 * - A complete slot is never started again.
 * - A slot is complete only when its container has exited.
 * - No more slots run at a time than allowed.
 * - Failed tasks are restarted only as the restart policy allows.
 */
import { slotKey } from '../../../manager/model/tables.ts';
import type { View } from '../../../manager/model/view.ts';
import type { Store } from '../../../manager/store/store.ts';
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { isActive, isTerminal } from '../../../proto/objects/task-state.ts';
import { short } from '../invariants/invariants.ts';
import type { AppliedEvent, InvariantContext } from './invariant-context.ts';
import { tookLabel } from './specs.ts';

/** For this long after it applies an entry, a leader may still commit decisions that it made before that entry. */
const overtakenMs = 3_000;

interface SlotRecord {
  complete: { readonly atMs: number; readonly leaders: number } | undefined;
  /** For each revision, the number of tasks that were created to replace a failed task. */
  readonly retries: Map<string, number>;
}

export class JobInvariants {
  readonly #context: InvariantContext;
  readonly #slots = new Map<string, SlotRecord>();
  /** Whether log entries were lost. If so, some restarts are missing from the counts. */
  #hasForgotten = false;
  /** The time of the last start of a task's container. */
  readonly #startedMs = new Map<string, number>();

  constructor(context: InvariantContext) {
    this.#context = context;
  }

  /** Forgets everything, because entries were lost. */
  forget(): void {
    this.#slots.clear();
    this.#hasForgotten = true;
  }

  started(taskId: string): void {
    this.#startedMs.set(taskId, this.#context.nowMs());
  }

  onEvent({ store, event }: AppliedEvent): void {
    if (event.kind !== 'task' || event.object.JobIteration === undefined) return;
    if (event.op === 'create') this.#created(store, event.object);
    if (event.op === 'update' && event.object.Status.State === 'complete')
      if (event.previous?.Status.State !== 'complete') this.#completed(store, event.object);
  }

  #slot(task: Task): SlotRecord {
    const key = `${slotKey(task)} ${task.JobIteration?.Index}`;
    const known = this.#slots.get(key) ?? { complete: undefined, retries: new Map() };
    this.#slots.set(key, known);
    return known;
  }

  #created(store: Store, task: Task): void {
    const slot = this.#slot(task);
    const { complete } = slot;
    const isSure =
      complete?.leaders === this.#context.leaders() && this.#context.nowMs() - complete.atMs > overtakenMs;
    if (isSure) this.#context.violate('completed-once', `${nameOf(task)} is begun again, and was complete`);
    if (task.Private.Cause === 'failure') this.#onRetry(store, task, slot);
    const service = store.get('service', task.ServiceID);
    if (service && task.Private.Cause === undefined) this.#begun(store, task, service);
  }

  #onRetry(store: Store, task: Task, { retries }: SlotRecord): void {
    const policy = store.get('revision', task.RevisionID)?.Spec.TaskTemplate.RestartPolicy ?? {};
    const times = (retries.get(task.RevisionID) ?? 0) + 1;
    retries.set(task.RevisionID, times);
    const { MaxAttempts = 0, Condition } = policy;
    if (Condition === 'none')
      this.#context.violate('retried-as-asked', `${nameOf(task)} is tried again, and is to be tried once`);
    if (MaxAttempts > 0 && times > MaxAttempts)
      this.#context.violate(
        'retried-as-asked',
        `${nameOf(task)} is tried again for the ${times}th time, of ${MaxAttempts}`,
      );
    const before = store.get('task', task.Private.Replaces);
    if (before?.Status.State === 'complete')
      this.#context.violate('retried-as-asked', `${nameOf(task)} follows one that is complete`);
  }

  /** Called when a slot gets its first task. The number of running slots then increases. */
  #begun(store: Store, task: Task, service: Service): void {
    const { ReplicatedJob } = service.Spec.Mode;
    if (!ReplicatedJob || task.JobIteration?.Index !== service.JobStatus?.JobIteration.Index) return;
    const most = ReplicatedJob.MaxConcurrent ?? 1;
    const busy = busySlots(store, service);
    if (busy.size > most)
      this.#context.violate(
        'jobs-at-a-time',
        `${service.Spec.Name} has ${busy.size} slots at work of ${most} at a time`,
      );
  }

  #completed(store: Store, task: Task): void {
    const { nowMs, leaders } = this.#context;
    this.#slot(task).complete ??= { atMs: nowMs(), leaders: leaders() };
    const template = store.get('revision', task.RevisionID)?.Spec.TaskTemplate;
    const tookMs = Number(template?.ContainerSpec.Labels?.[tookLabel] ?? 0);
    const startedMs = this.#startedMs.get(task.ID);
    if (startedMs === undefined || nowMs() - startedMs < tookMs)
      this.#context.violate('completed-once', `${nameOf(task)} is complete and did not do its work`);
  }

  /** Whether the restart policy allows the slot to stay incomplete at the end of a run. */
  mayBeGivenUp(store: View, service: Service, slot: Pick<Task, 'Slot' | 'NodeID'>): boolean {
    const tasks = store
      .find('task', 'slot', slotKey({ ServiceID: service.ID, ...slot }))
      .filter((task) => task.JobIteration?.Index === service.JobStatus?.JobIteration.Index);
    const last = tasks.at(-1);
    if (last === undefined || tasks.some((task) => !isTerminal(task.Status.State))) return false;
    const { Condition, MaxAttempts = 0 } =
      store.get('revision', last.RevisionID)?.Spec.TaskTemplate.RestartPolicy ?? {};
    if (Condition === 'none') return true;
    if (this.#hasForgotten) return MaxAttempts > 0;
    return MaxAttempts > 0 && (this.#slot(last).retries.get(last.RevisionID) ?? 0) >= MaxAttempts;
  }
}

/** Returns the slots of the job's current iteration that have a running or starting task. */
function busySlots(store: Store, service: Service): Set<string> {
  const busy = store
    .find('task', 'service', service.ID)
    .filter((task) => task.JobIteration?.Index === service.JobStatus?.JobIteration.Index)
    .filter((task) => isActive(task) && !isTerminal(task.Status.State));
  return new Set(busy.map((task) => slotKey(task)));
}

function nameOf(task: Task): string {
  return `task ${short(task.ID)} (${short(slotKey(task))}, iteration ${task.JobIteration?.Index})`;
}
