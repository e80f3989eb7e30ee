/**
 * Dependencies between services: `depends_on` of compose files, stored as the option `shoal.depends-on`. A task starts only when
 * all dependencies of its service are met. A running task is not stopped when a dependency fails later.
 *
 * A dependency is met under these conditions:
 *
 * - service_started: one of its tasks has a container that was started, or has completed; or it has failed and is not restarted, or has failed twice in a row
 * - service_healthy: one of its tasks runs; a task with a health check runs only once the check has passed
 * - service_completed_successfully: as many tasks completed as the service asks for; for a job, only the current run counts
 *
 * A running task counts only if its node and that node's engine respond, because its status may be outdated otherwise. The exception is a
 * task that keeps its traffic on a host that has lost only its daemon. A task that is meant to stop doesn't count, because a lost
 * node that returns reports its own status before the status of its tasks.
 */
import type { ServiceId } from '../../../proto/objects/ids.ts';
import type { ClusterNode, Service, ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import { isPaused } from '../../../proto/objects/service.ts';
import {
  compareTaskStates,
  currentTask,
  hasRunningContainer,
  isActive,
} from '../../../proto/objects/task-state.ts';
import type { Dependency } from '../../../proto/options/dependency-syntax.ts';
import { namesOfDependency, serviceOption } from '../../../proto/options/service-options.ts';
import { assertNever } from '../../../proto/runtime/errors.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import { modeName, slotKey } from '../tables.ts';
import type { View } from '../view.ts';
import { dirtyTest, outdatedTest } from './dirty-task.ts';
import { earlyEndOf } from './ended-runs.ts';
import { sinceLastStart } from './kept-containers.ts';
import { mayStillWork } from './kept-tasks.ts';

/**
 * Why dependencies are checked: to start a task, to start a version that doesn't run yet, to update a service, or to move a task to another node.
 * `first-start` and `update` may need the dependencies to be updated first. A move needs dependencies that are not being moved too.
 */
type Occasion = 'start' | 'first-start' | 'update' | 'move';

export function dependentsOf(view: View, service: Pick<Service, 'Spec'>): Service[] {
  return view.find('service', 'dependency', service.Spec.Name);
}

/** Returns one line for each unmet dependency of a service, by default for the start of its waiting tasks. The `ignored` services count as met. */
export function unmetDependencies(
  view: View,
  service: Service,
  occasion?: Occasion,
  ignored: readonly Service[] = [],
): string[] {
  return serviceOption(service.Spec.Labels, 'dependsOn').flatMap((dependency) => {
    const names = namesOfDependency(service.Spec.Labels, dependency);
    if (ignored.some(({ Spec }) => names.includes(Spec.Name))) return [];
    const reason = unmetReason(view, service.Spec, dependency, occasion ?? startOccasion(view, service));
    return reason === undefined ? [] : [describeUnmet(dependency, reason)];
  });
}

/** A job that runs again, and a service without a started task of its current version, may have been deployed together with changed dependencies. */
function startOccasion(view: View, service: Service): Occasion {
  if ((service.JobStatus?.JobIteration.Index ?? 0) > 0) return 'update';
  const isDirty = dirtyTest(view, service);
  const hasRun = (task: Task) =>
    isActive(task) && (task.DesiredState === 'ready' ? task.Private.Cause !== undefined : !isDirty(task));
  return view.find('task', 'service', service.ID).some(hasRun) ? 'start' : 'first-start';
}

function describeUnmet({ service, condition }: Dependency, reason: string): string {
  return `waiting for dependency ${service} (${condition}): ${reason}`;
}

/**
 * Returns one line for each dependency that must start before the service's tasks are moved off their nodes. The tasks are already running, so they wait
 * only for dependencies that are about to run. If they waited for a failed or unschedulable dependency, the drain would never finish.
 */
export function startingDependencies(view: View, service: Pick<Service, 'Spec'>): string[] {
  return serviceOption(service.Spec.Labels, 'dependsOn').flatMap((dependency) => {
    const found = findDependency(view, service.Spec, dependency);
    if (!found || !isKnownToStart(view, found)) return [];
    const reason = unmetReason(view, service.Spec, dependency, 'move');
    return reason === undefined ? [] : [describeUnmet(dependency, reason)];
  });
}

const startingByView = new WeakMap<
  View,
  { readonly index: number; readonly known: Map<ServiceId, boolean> }
>();

/** Examines each service once for each state of the view, because many paths lead to it, and a list asks for each of its tasks. */
function isKnownToStart(view: View, service: Service): boolean {
  if (startingByView.get(view)?.index !== view.index)
    startingByView.set(view, { index: view.index, known: new Map() });
  const { known } = startingByView.get(view)!;
  if (!known.has(service.ID)) {
    // In a cycle, a service counts as not starting.
    known.set(service.ID, false);
    known.set(service.ID, isStarting(view, service));
  }
  return known.get(service.ID)!;
}

/** Whether a service has a task that is probably about to run. */
function isStarting(view: View, service: Service): boolean {
  const next = relevantTasks(view, service).filter((task) => {
    const { Status, Private } = task;
    const isBefore = compareTaskStates(Status.State, 'running') < 0;
    return isActive(task) && isBefore && !Status.Err && !Status.Setbacks && Private.Cause !== 'failure';
  });
  if (next.some((task) => task.DesiredState !== 'ready')) return true;
  const isHeld = unmetDependencies(view, service).length > 0;
  return next.length > 0 && (!isHeld || startingDependencies(view, service).length > 0);
}

function unmetReason(
  view: View,
  spec: ServiceSpec,
  dependency: Dependency,
  occasion: Occasion,
): string | undefined {
  const service = findDependency(view, spec, dependency);
  if (!service) return `there is no service ${namesOfDependency(spec.Labels, dependency)[0]}`;
  const tasks = relevantTasks(view, service);
  const { condition } = dependency;
  switch (condition) {
    case 'service_started':
    case 'service_healthy': {
      const needsUpdate = occasion === 'update' || (occasion === 'first-start' && !isPaused(service));
      const isDirty = needsUpdate ? dirtyTest(view, service) : () => false;
      const willStay = (task: Task) =>
        occasion !== 'move' || view.get('node', task.NodeID)?.Spec.Availability !== 'drain';
      const isMet = condition === 'service_started' ? hasStarted : isHealthy;
      const counts = (task: Task) =>
        isMet(task) && isStatusValid(view, task) && !isDirty(task) && willStay(task);
      if (!service.IsStopped && tasks.some(counts)) return undefined;
      const isScaledToZero = service.Spec.Mode.Replicated?.Replicas === 0;
      // Compose doesn't wait for such a dependency.
      if (isScaledToZero && projectServiceLabel in spec.Labels) return undefined;
      if (service.IsStopped) return 'it is stopped';
      if (isScaledToZero) return 'it has 0 replicas';
      if (condition === 'service_started' && hasCrashed(tasks, isDirty)) return undefined;
      const what = condition === 'service_started' ? 'has started' : 'is running and healthy';
      const updated = occasion === 'update' || tasks.some(isDirty) ? 'updated tasks' : 'tasks';
      const which = occasion === 'move' ? 'tasks on nodes that are not drained' : updated;
      return `none of its ${which} ${what}${lastError(tasks)}`;
    }
    case 'service_completed_successfully':
      return missingCompletions(view, service, tasks);
    default:
      return assertNever(condition);
  }
}

function findDependency(view: View, spec: ServiceSpec, dependency: Dependency): Service | undefined {
  for (const name of namesOfDependency(spec.Labels, dependency)) {
    const [found] = view.find('service', 'name', name);
    if (found) return found;
  }
  return undefined;
}

/** Returns the tasks that count for a dependency. For a job, only the tasks of its current run count. Otherwise those from before a user's restart don't. */
function relevantTasks(view: View, service: Service): readonly Task[] {
  const tasks = view.find('task', 'service', service.ID);
  const run = service.JobStatus?.JobIteration.Index;
  if (run !== undefined) return tasks.filter((task) => task.JobIteration?.Index === run);
  if (!tasks.some(({ Private }) => Private.IsRestartRequested || Private.ResumedAt)) return tasks;
  return [...Map.groupBy(tasks, slotKey).values()].flatMap(sinceLastStart);
}

function hasStarted(task: Task): boolean {
  return isHealthy(task) || hasRunningContainer(task);
}

/** Whether a replica's program has failed and is not restarted, or has failed twice in a row. One failure may be a power outage. */
function hasCrashed(tasks: readonly Task[], isDirty: (task: Task) => boolean): boolean {
  return [...Map.groupBy(tasks, slotKey).values()].some((slot) => {
    const task = currentTask(slot);
    if (!task || isDirty(task)) return false;
    const { Status, Private } = task;
    if (!isActive(task)) return Status.State === 'failed' && !Status.IsStartFailure;
    const { Count = 0, Last } = Private.Failures ?? {};
    return Count >= 2 && Last?.State === 'failed' && Private.RunningSince === undefined;
  });
}

function isHealthy(task: Task): boolean {
  return task.Status.State === 'running' || task.Status.State === 'complete';
}

/** Whether a task's last reported status is still valid. */
function isStatusValid(view: View, task: Task): boolean {
  if (task.Status.State === 'complete') return true;
  const node = view.get('node', task.NodeID);
  if (task.DesiredState !== 'running' || node === undefined) return false;
  const lacksOnlyDaemon = node.Status.IsHostUp === true && node.Private.EngineDownSince === undefined;
  return isResponsive(node) || (lacksOnlyDaemon && mayStillWork(view, task));
}

/**
 * Whether the node's agent and engine respond, so that the status of its tasks is current. Tasks continue while
 * only the daemon restarts.
 */
export function isResponsive({ Status, Private }: ClusterNode): boolean {
  const isThere = Status.State === 'ready' || Status.RestartingUntil !== undefined;
  return isThere && Private.EngineDownSince === undefined;
}

function missingCompletions(view: View, service: Service, tasks: readonly Task[]): string | undefined {
  const isDirty = outdatedTest(view, service);
  const slots = new Set(tasks.map(slotKey));
  const done = new Set(
    tasks.filter((task) => task.Status.State === 'complete' && !isDirty(task)).map(slotKey),
  );
  const { ReplicatedJob, Replicated } = service.Spec.Mode;
  const byMode = {
    Replicated: Replicated?.Replicas ?? 1,
    ReplicatedJob: ReplicatedJob?.TotalCompletions ?? ReplicatedJob?.MaxConcurrent ?? 1,
    Global: Math.max(1, slots.size),
    GlobalJob: Math.max(1, slots.size),
  };
  const wanted = byMode[modeName(service.Spec.Mode)];
  if (done.size >= wanted) return undefined;
  const end = earlyEndOf(service);
  return `${done.size} of ${wanted} completed${end ? `; ${end.Reason}` : lastError(tasks)}`;
}

/** Returns the last error of a dependency's tasks, to show to the services that wait for the dependency. */
function lastError(tasks: readonly Task[]): string {
  // An error from before a task that has run in its place no longer explains anything.
  const failed = [...Map.groupBy(tasks, slotKey).values()]
    .flatMap((slot) =>
      slot.slice(
        Math.max(
          0,
          slot.findLastIndex(({ Private }) => Private.RunningSince),
        ),
      ),
    )
    .findLast(({ Status }) => Status.State === 'failed' || Status.State === 'rejected');
  const waiting = tasks.findLast(({ Status }) => Status.State === 'pending' && Status.Err);
  const restarting = tasks.findLast(({ Status }) => Status.State === 'starting' && Status.LastExit);
  const words = waiting?.Status.Err ?? restarting?.Status.LastExit?.Err ?? failed?.Status.Err;
  return words ? `; ${words}` : '';
}

/**
 * Finds a cycle of services that wait for each other and so would never start. Returns their names, with the first name repeated
 * at the end (`web`, `db`, `web`), or undefined if there is no cycle. `specs` replace or add to the stored specs.
 */
export function dependencyCycle(view: View, specs: readonly ServiceSpec[]): string[] | undefined {
  const changed = new Map(specs.map((spec) => [spec.Name, spec]));
  const specOf = (name: string) => changed.get(name) ?? view.find('service', 'name', name)[0]?.Spec;
  const checked = new Set<string>();
  const visit = (spec: ServiceSpec, before: readonly string[]): string[] | undefined => {
    if (checked.has(spec.Name)) return undefined;
    const path = [...before, spec.Name];
    if (before.includes(spec.Name)) return path.slice(before.indexOf(spec.Name));
    for (const dependency of serviceOption(spec.Labels, 'dependsOn')) {
      const name = namesOfDependency(spec.Labels, dependency).find((one) => specOf(one) !== undefined);
      const cycle = name && visit(specOf(name)!, path);
      if (cycle) return cycle;
    }
    checked.add(spec.Name);
    return undefined;
  };
  for (const spec of specs) {
    const cycle = visit(spec, []);
    if (cycle) return cycle;
  }
  return undefined;
}

export function describeCycle(cycle: readonly string[]): string {
  return `services have a dependency cycle, so none of them would ever start: ${cycle.join(' → ')}`;
}
