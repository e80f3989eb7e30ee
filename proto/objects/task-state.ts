/**
 * The states of a task, in SwarmKit's order and with Docker's names. A task's observed state goes back only if its
 * container is kept (see `mayFollow`). Its desired state is what the managers want.
 */

/** Observed states from first to last, with SwarmKit's numbers (its TaskState enumeration). */
export const taskStateRank = {
  new: 0,
  pending: 64,
  assigned: 192,
  accepted: 256,
  preparing: 320,
  ready: 384,
  starting: 448,
  running: 512,
  complete: 576,
  shutdown: 640,
  failed: 704,
  rejected: 768,
  remove: 800,
  orphaned: 832,
} as const;

export type TaskState = keyof typeof taskStateRank;

/** The desired states. `remove`: stop the task and delete it. */
export type DesiredState = 'ready' | 'running' | 'complete' | 'shutdown' | 'remove';

export const taskStates = Object.keys(taskStateRank) as TaskState[];

/** The exit code that an engine gives the containers that ran when its host lost power. */
export const powerCutExitCode = 255;

/** The states before `running`, in order. */
export const startupStates: readonly TaskState[] = [
  'pending',
  'assigned',
  'accepted',
  'preparing',
  'ready',
  'starting',
];

/** Negative when `a` comes before `b`, 0 when equal, positive when after. */
export function compareTaskStates(a: TaskState, b: TaskState): number {
  return taskStateRank[a] - taskStateRank[b];
}

/** Whether the task has ended: its container neither runs nor starts without a new decision of the leader. */
export function isTerminal(state: TaskState): boolean {
  return taskStateRank[state] > taskStateRank.running;
}

interface Progress {
  readonly State: TaskState;
  readonly Round?: number | undefined;
  readonly Setbacks?: number | undefined;
}

/** Negative when the status `a` comes before `b`. Within a round, an end comes after everything else. */
export function compareProgress(a: Progress, b: Progress): number {
  const setbacks = isTerminal(a.State) || isTerminal(b.State) ? 0 : (a.Setbacks ?? 0) - (b.Setbacks ?? 0);
  return (a.Round ?? 0) - (b.Round ?? 0) || setbacks || compareTaskStates(a.State, b.State);
}

/** Whether `next` may replace a task's status. No report undoes an end: only the leader resumes a task, with a whole update. */
export function mayFollow(status: Progress, next: Progress): boolean {
  return compareProgress(next, status) >= 0 && (isTerminal(next.State) || !isTerminal(status.State));
}

/** Whether the task's container runs. That includes a task that is still `starting` because its health check hasn't passed. */
export function hasRunningContainer(task: {
  readonly Status: { readonly State: TaskState; readonly ContainerStatus?: { readonly PID?: number } };
}): boolean {
  const { State, ContainerStatus } = task.Status;
  return State === 'running' || (State === 'starting' && (ContainerStatus?.PID ?? 0) > 0);
}

interface SlotTask {
  readonly DesiredState: string;
  /** The API omits this field. */
  readonly Private?: { readonly RetiredAt?: number };
}

/** Whether the task should run, now or later. Completed tasks of a job also count as active. */
export function isActive({ DesiredState }: SlotTask): boolean {
  return DesiredState !== 'shutdown' && DesiredState !== 'remove';
}

/** Whether the task was, or may have been, sent to a node's agent. */
export function isAssigned({ Status }: { readonly Status: { readonly State: TaskState } }): boolean {
  return compareTaskStates(Status.State, 'assigned') >= 0;
}

/** Whether the task is meant to stop, and its agent has not reported its end. */
export function isStopping(task: SlotTask & { readonly Status: { readonly State: TaskState } }): boolean {
  return !isActive(task) && isAssigned(task) && !isTerminal(task.Status.State);
}

/** Whether the task exists, should run, and has not ended. */
export function isLive(
  task: (SlotTask & { readonly Status: { readonly State: TaskState } }) | undefined,
): boolean {
  return task !== undefined && isActive(task) && !isTerminal(task.Status.State);
}

/**
 * Returns the task that determines a slot's state. `tasks` must be in order of creation. The result is the newest active task, or else the task that was
 * active last. That is not always the newest task, because an old task outlasts a replacement that fails to start. Clients don't know when a task was
 * retired, so they get the newest task. Tasks that are to be removed don't count.
 */
export function currentTask<Task extends SlotTask>(tasks: readonly Task[]): Task | undefined {
  const retiredAtMs = (task: Task) => task.Private?.RetiredAt ?? Number.POSITIVE_INFINITY;
  let last: Task | undefined;
  for (const task of tasks) {
    if (task.DesiredState === 'shutdown' && (!last || retiredAtMs(task) >= retiredAtMs(last))) last = task;
  }
  return tasks.findLast(isActive) ?? last;
}

/** SwarmKit's wire name of a state, e.g. RUNNING. */
export function wireTaskState(state: TaskState): Uppercase<TaskState> {
  return state.toUpperCase() as Uppercase<TaskState>;
}

/** Converts a state's wire name. An absent name means NEW, which is protobuf's zero value. */
export function taskStateOfWire(name: string | undefined): TaskState {
  // A state that this version doesn't know arrives as a number.
  const state = String(name ?? 'NEW').toLowerCase();
  return Object.hasOwn(taskStateRank, state) ? (state as TaskState) : 'new';
}

/** A task that runs this long resets its slot's series of failures. */
export const stableRunMs = 10 * 60_000;
