/** Decides whether `compose up` can stop waiting. In: the stack before the deploy and now. Out: each service's readiness. Pure. */
import { isPaused } from '../../../proto/objects/service.ts';
import { hasRunningContainer, isActive } from '../../../proto/objects/task-state.ts';
import { namesOfDependency, optionLabel, serviceOption } from '../../../proto/options/service-options.ts';
import { lostReason, type SlotProgress, whyUnreachable } from '../../output/convergence.ts';
import type { ListedTask } from '../../output/task-table.ts';
import { hasExited, type ServiceState, type StackState } from './stack-state.ts';

/** `started` is the goal of `up -d`, and `healthy` the goal of `up --wait`. */
export type Goal = 'started' | 'healthy';

export interface Readiness {
  readonly name: string;
  /** A service that is `crashing` or `unreachable` may still recover, for example once its database answers. */
  readonly kind: 'waiting' | 'crashing' | 'unreachable' | 'ready' | 'failed';
  readonly text: string;
}

/**
 * Adds the tasks of `now` to the services that were already retrying a rejected task. These retries may be older than the deploy, which may have removed
 * their cause.
 */
export function withRetries(before: StackState, now: StackState): StackState {
  const services = before.services.map((one) => {
    const { tasks = [], service } = now.services.find((other) => other.service.ID === one.service.ID) ?? {};
    const wasRejected = one.tasks.some(({ Status }) => Status.State === 'rejected');
    const isRetrying = wasRejected && one.progress.done === 0 && !one.service.IsStopped;
    const willRetry = service?.Spec.TaskTemplate.RestartPolicy?.Condition !== 'none';
    return isRetrying && willRetry ? { ...one, tasks: [...one.tasks, ...tasks] } : one;
  });
  return { ...before, services };
}

/** Returns the readiness of each service in `names`, which are the services' names in the project. */
export function readinessOf(
  stack: StackState,
  before: StackState,
  names: readonly string[],
  goal: Goal,
  alsoAwaited: readonly string[] = [],
): Readiness[] {
  const selected = stack.services.filter(({ name }) => names.includes(name));
  const awaited = selected.flatMap(({ service: { Spec } }) =>
    serviceOption(Spec.Labels, 'dependsOn')
      .filter(({ condition }) => condition !== 'service_started')
      .flatMap((dependency) => namesOfDependency(Spec.Labels, dependency)),
  );
  return selected.map((state) => {
    const earlier = before.services.find(({ service }) => service.ID === state.service.ID);
    const isAwaited = awaited.includes(state.service.Spec.Name) || alsoAwaited.includes(state.name);
    const { kind, text } = serviceReadiness(stack, state, earlier, isAwaited ? 'healthy' : goal);
    // As with Compose, a dependency that crashes fails the command.
    return { name: state.name, kind: kind === 'crashing' && isAwaited ? 'failed' : kind, text };
  });
}

function serviceReadiness(
  { nodes }: StackState,
  state: ServiceState,
  before: ServiceState | undefined,
  goal: Goal,
): Omit<Readiness, 'name'> {
  const { service, progress } = state;
  if (service.IsStopped) return { kind: 'ready', text: 'stopped' };
  if (optionLabel('cron') in service.Spec.Labels) return { kind: 'ready', text: 'runs on its schedule' };
  // A service that keeps failing gets more tasks of its old definition until the deploy arrives.
  const isNew = (task: ListedTask) =>
    state.upToDate.includes(task) && !before?.tasks.some(({ ID }) => ID === task.ID);
  const failure =
    (goal === 'healthy' ? unhealthyOf(state) : undefined) ??
    failureOf(state, before, goal) ??
    rejectionOf(state, isNew) ??
    startFailureOf(state, isNew);
  if (failure !== undefined) return { kind: 'failed', text: failure };
  // A container that exits immediately and is restarted may never be seen in the running state.
  const ended = state.tasks.filter(
    (task) =>
      isNew(task) && ['failed', 'complete'].includes(task.Status.State) && !task.Status.IsStartFailure,
  );
  const hasStarted = ({ task }: SlotProgress) =>
    task !== undefined &&
    lostReason(task, nodes) === undefined &&
    (hasRunningContainer(task) ||
      (hasExited(task) && !(isNew(task) && task.Status.IsStartFailure)) ||
      ended.some(({ Slot }) => Slot === task.Slot));
  const missing = progress.slots.filter((slot) => !(goal === 'healthy' ? slot.isDone : hasStarted(slot)));
  if (missing.length > 0 || (goal === 'healthy' && progress.isRolling)) {
    const crash = crashOf(state, ended);
    if (crash !== undefined) return { kind: 'crashing', text: crash };
    // An update that waits for a dependency has no new task yet, so the reason comes from the update's status.
    const problem =
      missing.find((slot) => slot.problem)?.problem ??
      (progress.isRolling ? service.UpdateStatus?.Message : undefined);
    const count = `${progress.total - missing.length} of ${progress.total} ${progress.isJob ? 'completed' : 'started'}`;
    return { kind: 'waiting', text: problem ? `${count} (${problem})` : count };
  }
  const unreachable = whyUnreachable(service, progress, nodes);
  if (unreachable !== undefined) return { kind: 'unreachable', text: unreachable };
  const isOver = progress.total > 0 && progress.slots.every(({ task }) => hasExited(task));
  return { kind: 'ready', text: isOver ? 'exited' : goal === 'healthy' ? 'running' : 'started' };
}

/** As with Compose, a container that exits with an error fails the command only if the command waits for healthy services. */
function failureOf(
  { service, progress }: ServiceState,
  before: ServiceState | undefined,
  goal: Goal,
): string | undefined {
  const status = service.UpdateStatus;
  const isOfThisDeploy = status?.StartedAt !== before?.service.UpdateStatus?.StartedAt;
  if (progress.rollback?.isOver && isOfThisDeploy) return `rolled back: ${progress.rollback.message}`;
  if (!isPaused(service)) return goal === 'healthy' ? progress.failure : undefined;
  if (!progress.slots.every(({ task }) => task)) return progress.failure;
  // The update has reached every replica, so it doesn't matter that an earlier deploy's crash or a failing health check has paused it.
  const isUnhealthy = progress.slots.some(({ task }) => task?.Status.IsUnhealthy);
  return !isOfThisDeploy || (goal === 'started' && isUnhealthy) ? undefined : progress.failure;
}

/** As with Compose, only the exit code of a job counts, because its image may have a health check for a server. */
function unhealthyOf({ name, service, progress, nodes }: ServiceState): string | undefined {
  // An update that rolls back stops the container, and is reported when the rollback has ended.
  const rollsBack = progress.isRolling && service.Spec.UpdateConfig?.FailureAction === 'rollback';
  const task = progress.slots.find(({ task }) => task?.Status.IsUnhealthy && !lostReason(task, nodes))?.task;
  if (!task || progress.isJob || rollsBack) return undefined;
  return `${task.Status.Err}\nThe container keeps running, and gets no traffic until it is healthy. See \`shoal compose logs ${name}\`. If it only starts slowly, raise start_period in its healthcheck.`;
}

/** Looks for a replica that has exited twice and doesn't run. An update has its own failure action, and Compose too waits for a job that is started again. */
function crashOf({ name, progress }: ServiceState, ended: readonly ListedTask[]): string | undefined {
  if (progress.isRolling || progress.isJob) return undefined;
  for (const { task } of progress.slots) {
    if (!task || hasRunningContainer(task)) continue;
    const [, again] = ended.filter(({ Slot, NodeID }) => (Slot ?? NodeID) === (task.Slot ?? task.NodeID));
    if (again)
      return `it keeps exiting (${again.Status.Err ?? 'with 0'}): see \`shoal compose logs ${name}\``;
  }
  return undefined;
}

/** A rejected task never had a container, for example because its image can't be pulled. */
function rejectionOf(
  { tasks, progress }: ServiceState,
  isNew: (task: ListedTask) => boolean,
): string | undefined {
  const stuck = progress.slots.flatMap(({ task }) => (task && !hasRunningContainer(task) ? [task] : []));
  const rejected = tasks.find(
    (task) => task.Status.State === 'rejected' && isNew(task) && stuck.some(({ Slot }) => Slot === task.Slot),
  );
  return rejected && (rejected.Status.Err ?? 'its node has rejected the task');
}

/** As with Compose, a program that can't be executed fails the command. If the restart policy tries again, the second failure counts. */
function startFailureOf(
  { tasks, progress }: ServiceState,
  isNew: (task: ListedTask) => boolean,
): string | undefined {
  for (const { task } of progress.slots) {
    if (!task || hasRunningContainer(task) || task.Status.State === 'complete') continue;
    const isOfSlot = ({ Slot, NodeID }: ListedTask) => (Slot ?? NodeID) === (task.Slot ?? task.NodeID);
    const failed = tasks.filter((one) => isOfSlot(one) && isNew(one) && one.Status.IsStartFailure);
    if (failed.length > 1 || (failed[0]?.ID === task.ID && !isActive(task))) return failed[0]!.Status.Err;
  }
  return undefined;
}
