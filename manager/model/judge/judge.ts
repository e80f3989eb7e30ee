/**
 * The one judge of a deploy. In: services, the standard that they must meet, and the time. Out: whether each service is waiting, ready or has failed.
 * Pure. The tables and times in this file decide every exit status and every outcome.
 */
import type { FaultKind, Goal, ProgressState, ServiceProgress } from '../../../proto/api/progress.ts';
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { isPaused, isRollingOut } from '../../../proto/objects/service.ts';
import { hasRunningContainer } from '../../../proto/objects/task-state.ts';
import { cronOptions, namesOfDependency, serviceOption } from '../../../proto/options/service-options.ts';
import { stackByLabel } from '../kinds/kind.ts';
import { askedTasks } from '../routes/route-auth.ts';
import { unmetDependencies } from '../services/dependencies.ts';
import { asksNewPort, portReportMs, routePortsOf, unservedPorts } from '../services/readiness.ts';
import { awaitsReadiness } from '../services/update-style.ts';
import { beganAt, type Present } from '../stored-time.ts';
import type { View } from '../view.ts';
import { type Fault, faultFinders, hasExitedRepeatedly } from './faults.ts';
import {
  followsIntendedExit,
  hasExited,
  hasStarted,
  isDone,
  isReady,
  type Replica,
  type Scene,
} from './replicas.ts';

/** A deployment is good once its new tasks have lasted this long. */
export const probationMs = 60_000;
/** How long a deployment may go on without any task starting. This is Nomad's default too. */
export const progressDeadlineMs = 10 * 60_000;
/** How long a service that keeps exiting may take to recover once the others are ready. */
const recoveryMs = 60_000;
/** The managers may store a task's start before the end of the node's problem that delayed it. */
const nodeReportMs = 3_000;
/** How long a waiting client gets to read the last lines of a service that a rollback removes. */
const readingMs = 2_000;

/** A client's goal, or `recorded`, which a deployment must meet to be good. */
export type Standard = Exclude<Goal, 'outcome'> | 'recorded';

interface Rules {
  /** Whether a replica has come far enough. */
  readonly isReached: (scene: Scene, replica: Replica) => boolean;
  readonly awaitsUpdate?: true;
  /** Whether a service counts as ready whatever its tasks do. By default, those that are stopped or scheduled do. */
  readonly skips?: (service: Service) => boolean;
  /** The faults that keep a service from being ready, and that are its failure once they are due. The first one found is reported. */
  readonly faults: readonly FaultKind[];
  /** How long a client waits on after all is ready. A crashing container runs briefly, and other nodes need time to learn of a new one. */
  readonly steadyMs?: number;
  /** Whether that time may count from the last start of a container, once the nodes have confirmed that they know of all. */
  readonly isSteadySinceStart?: true;
}

/** A deploy that waits and the history share these, so they agree. */
const faultsOfDeploy: readonly FaultKind[] = [
  'unhealthy',
  'rolled-back',
  'update-failed',
  'gave-up',
  'cannot-start',
  'hook-failed',
  'keeps-exiting',
  'unreachable',
  'closed-port',
  'closed-auth-port',
];

export const standards: Readonly<Record<Standard, Rules>> = {
  started: {
    isReached: hasStarted,
    faults: ['rolled-back', 'update-failed', 'cannot-start', 'hook-failed', 'unreachable'],
  },
  // A replica that was down before the deploy is not held against the deployment, because `compose up` is about to start it.
  healthy: {
    isReached: isReady,
    awaitsUpdate: true,
    faults: [...faultsOfDeploy, 'stays-down'],
    steadyMs: 1_000,
    isSteadySinceStart: true,
  },
  recorded: { isReached: isReady, awaitsUpdate: true, faults: faultsOfDeploy },
  converged: {
    isReached: isDone,
    awaitsUpdate: true,
    skips: () => false,
    faults: ['stopped', 'update-paused', 'rolled-back', 'stays-down', 'unreachable'],
    steadyMs: 1_000,
  },
  // A program that refuses its data usually exits within 2 s. Without a health check, its task counts as running until then.
  restarted: {
    isReached: (scene, replica) => isDone(scene, replica) || replica.slot?.isFilled === true,
    skips: ({ IsStopped, JobStatus }) => IsStopped ?? JobStatus !== undefined,
    faults: ['exited', 'cannot-start', 'blocked'],
    steadyMs: 2_000,
  },
  // The last lines of the logs need time to arrive.
  exited: { isReached: (_, replica) => hasExited(replica), skips: () => false, faults: [], steadyMs: 2_000 },
};

export interface Judgement {
  readonly scene: Scene;
  readonly state: ProgressState;
  readonly idle?: ServiceProgress['Idle'];
  /** The replicas that have not come far enough. */
  readonly missing: readonly Replica[];
  readonly fault?: (Fault & { readonly kind: FaultKind }) | undefined;
}

/** `awaited` names the services that must be healthy or complete because others wait for that. */
export function judge(
  scenes: readonly Scene[],
  standard: Standard,
  present: Present,
  awaited: readonly string[] = [],
): Judgement[] {
  return scenes.map((scene) => {
    const overtaken = standard === 'converged' && judgeOvertakenRun(scene);
    if (overtaken) return overtaken;
    const isAwaited = awaited.includes(scene.service.Spec.Name);
    const rules = rulesFor(scene, standard, isAwaited);
    const missing = scene.replicas.filter((replica) => !rules.isReached(scene, replica));
    const idle = idleReason(scene.service);
    if (rules.skips?.(scene.service) ?? idle) return { scene, missing, idle, state: 'ready' };
    const faults = rules.faults.flatMap((kind) => {
      const fault = faultFinders[kind](scene);
      return fault ? { ...fault, kind } : [];
    });
    const failure = faults.find(
      (fault) => present.now >= dueAt(fault, { scene, scenes, present, isAwaited }),
    );
    if (failure) return { scene, missing, fault: failure, state: 'failed' };
    const isChanging = scene.hasSurplus || (rules.awaitsUpdate && isRollingOut(scene.service));
    const isOver = missing.length === 0 && faults.length === 0 && !isChanging;
    return { scene, missing, fault: faults[0], state: isOver ? 'ready' : 'waiting' };
  });
}

/** A scheduled run may begin while a client waits for a forced one. The job's tasks then say nothing about the forced run. */
function judgeOvertakenRun(scene: Scene): Judgement | undefined {
  const { JobStatus, Private, Spec } = scene.service;
  const run = cronOptions(Spec.Labels) && Private.Cron?.Runs.findLast(({ IsForced }) => IsForced);
  if (!run || run.Iteration === JobStatus?.JobIteration.Index) return undefined;
  if (run.Outcome === 'complete') return { scene, missing: [], state: 'ready' };
  const missing = scene.replicas;
  if (run.Outcome === 'running') return { scene, missing, state: 'waiting' };
  const reason =
    run.Outcome === 'replaced' ? 'the next scheduled run has replaced this run' : 'the run has failed';
  return { scene, missing, state: 'failed', fault: { kind: 'stays-down', reason: run.Reason ?? reason } };
}

/** `up -d` only starts a new project, as Compose does. But it waits for a release that replaces containers, or that the managers may take back. */
function rulesFor(scene: Scene, standard: Standard, isAwaited: boolean): Rules {
  if (standard !== 'started') return standards[standard];
  if (isRelease(scene)) return standards.healthy;
  return isAwaited ? { ...standards.healthy, isReached: isDone } : standards.started;
}

function isRelease({ view, service, replicas, sinceMs, isWatched }: Scene): boolean {
  if (!isWatched || service.JobStatus || !awaitsReadiness(service)) return false;
  // A repeated deploy finds the update that its first try has left.
  if (isPaused(service) || isRollingOut(service) || isAddedOnProbation(view, service, sinceMs)) return true;
  // If the port is wrong, the route answers 503 until the user corrects it. The user must learn of that.
  if (service.PreviousSpec && asksNewPort(service)) return true;
  const hasBegun = Date.parse(service.UpdateStatus?.StartedAt ?? '') >= sinceMs;
  return hasBegun || replicas.some(({ slot, tasks }) => slot && tasks.length === 0);
}

/** Whether the deploy has added the service to an existing stack, so that its failure takes the deploy back. */
function isAddedOnProbation(view: View, service: Service, sinceMs: number): boolean {
  const { Deployment, History = [] } = view.find('stack', 'name', stackByLabel(service) ?? '')[0] ?? {};
  const mayRollBack = History.length > 0 && (Deployment?.RollsBack ?? Deployment?.RollsBackByDefault);
  return mayRollBack === true && Date.parse(service.Private.History?.[0]?.At ?? '') >= sinceMs;
}

function idleReason({ IsStopped, Spec }: Service): Judgement['idle'] {
  if (IsStopped) return 'stopped';
  return cronOptions(Spec.Labels) && 'scheduled';
}

/** Returns the names of the services that `dependents` need to be healthy or complete. */
export function awaitedBy(dependents: readonly Service[]): string[] {
  return dependents.flatMap(({ Spec }) =>
    serviceOption(Spec.Labels, 'dependsOn')
      .filter(({ condition }) => condition !== 'service_started')
      .flatMap((dependency) => namesOfDependency(Spec.Labels, dependency)),
  );
}

interface Circumstances {
  readonly scene: Scene;
  /** All services that are judged together. */
  readonly scenes: readonly Scene[];
  readonly present: Present;
  readonly isAwaited: boolean;
}

/** Returns the time from which a fault is a failure. */
function dueAt({ kind, task }: NonNullable<Judgement['fault']>, circumstances: Circumstances): number {
  const { scene, present } = circumstances;
  switch (kind) {
    case 'closed-port': {
      const startMs = beganAt(task?.Private.RunningSince ?? present.now, present);
      const { StartPeriod = 0 } = scene.service.Spec.TaskTemplate.ContainerSpec.Healthcheck ?? {};
      const usualMs = hasFinishedStarting(scene.service, task!) ? probationMs : progressDeadlineMs;
      // The health check may test another port, which opens earlier.
      const patienceMs = Math.max(usualMs, StartPeriod / 1e6);
      // The nodes' reports are outdated until they have tested a port that the deploy has changed, or that the program has just opened.
      const changedMs = Math.max(scene.sinceMs, beganAt(task?.Status.PortsChangedAt ?? 0, present));
      return Math.max(startMs + patienceMs, changedMs + portReportMs);
    }
    case 'closed-auth-port': {
      const startedMs = askedTasks(scene.view, scene.service).map(
        ({ Private, Status }) =>
          beganAt(Private.RunningSince ?? present.now, present) +
          (Status.HasHealthCheck ? probationMs : progressDeadlineMs),
      );
      return Math.max(scene.sinceMs + portReportMs, ...startedMs);
    }
    case 'gave-up':
      return logReadMs(scene, task!, present);
    case 'unhealthy':
      return Math.max(logReadMs(scene, task!, present), dependenciesSettledMs(circumstances));
    case 'unreachable':
      return lastStartMs([scene], scene.sinceMs, present) + nodeReportMs;
    case 'keeps-exiting':
      return recoveryEndMs(circumstances);
    default:
      return 0;
  }
}

/** A rollback removes a service that the deploy has added, together with its logs. A waiting client needs a moment to read those. */
function logReadMs(
  { view, service, sinceMs, isWatched }: Scene,
  { Private, Status }: Task,
  present: Present,
): number {
  const isAdded = isWatched && isAddedOnProbation(view, service, sinceMs);
  return isAdded ? beganAt(Private.EndedAt ?? Date.parse(Status.Timestamp), present) + readingMs : 0;
}

/** A program that has no open port and no health check may still be migrating its data. */
function hasFinishedStarting(service: Service, task: Task): boolean {
  const { Status } = task;
  const { Ports = [], LoopbackPorts = [] } = Status.Listening ?? {};
  const wanted = [...routePortsOf(service.Spec), ...unservedPorts(service, task)];
  const isOnLoopback = wanted.some((port) => LoopbackPorts.includes(port));
  return Status.HasHealthCheck === true || Ports.length > 0 || isOnLoopback;
}

/** Returns the time until which a service may suffer from the start of its dependencies. It is 0 if the change has started none. */
function dependenciesSettledMs({ scene, scenes, present }: Circumstances): number {
  const { Labels } = scene.service.Spec;
  // It has already waited for those with another condition.
  const names = serviceOption(Labels, 'dependsOn')
    .filter(({ condition }) => condition === 'service_started')
    .flatMap((dependency) => namesOfDependency(Labels, dependency));
  const starting = scenes.filter(({ service }) => !service.JobStatus && names.includes(service.Spec.Name));
  const lastMs = lastStartMs(starting, scene.sinceMs, present);
  if (starting.some((other) => other.replicas.some((replica) => !isDone(other, replica))))
    return lastMs + progressDeadlineMs;
  return latest(starting, ({ Private }) => Private.RunningSince) > scene.sinceMs ? lastMs + recoveryMs : 0;
}

/** A service may exit because another one isn't up yet, so its time to recover begins when the others are ready. */
function recoveryEndMs(circumstances: Circumstances): number {
  const { scene, scenes, present, isAwaited } = circumstances;
  const { view, service, sinceMs } = scene;
  // As with Compose, a job is awaited while it is tried again, but a dependency that crashes fails the deploy.
  if (service.JobStatus) return sinceMs + progressDeadlineMs;
  if (isAwaited) return dependenciesSettledMs(circumstances);
  const others = scenes.filter(
    (other) =>
      !idleReason(other.service) && !other.replicas.some((replica) => hasExitedRepeatedly(other, replica)),
  );
  if (others.some(isRunningJob)) return Number.POSITIVE_INFINITY;
  const isStarting = (other: Scene) =>
    other.replicas.some((replica) => !isDone(other, replica)) &&
    unmetDependencies(view, other.service, 'update').length === 0;
  const lastProgressMs = Math.max(lastStartMs(others, sinceMs, present), lastJobEndMs(others));
  return lastProgressMs + (others.some(isStarting) ? progressDeadlineMs : recoveryMs);
}

export function isRunningJob({ service, replicas }: Scene): boolean {
  return service.JobStatus !== undefined && replicas.some(({ tasks }) => tasks.some(hasRunningContainer));
}

/** Leaves out the restarts of a program that ends by design, because those never cease. */
function latest(scenes: readonly Scene[], timeOf: (task: Task) => number | undefined): number {
  return scenes
    .flatMap(({ service, replicas }) =>
      replicas.flatMap(({ tasks }) => tasks.filter((task) => !followsIntendedExit(service, task, tasks))),
    )
    .reduce((latestMs, task) => Math.max(latestMs, timeOf(task) ?? 0), 0);
}

/** Returns when the newest task began to run, or `sinceMs` if that is later. */
export function lastStartMs(scenes: readonly Scene[], sinceMs: number, present: Present): number {
  const startMs = latest(scenes, ({ Private }) => Private.RunningSince);
  return beganAt(Math.max(sinceMs, startMs), present);
}

/** A program without a health check counts as running while it migrates its data. Its probation begins only when it opens its port. */
export function probationEndMs(scenes: readonly Scene[], sinceMs: number, present: Present): number {
  const openedMs = latest(scenes, ({ Status }) => Status.PortsChangedAt);
  return lastStartMs(scenes, Math.max(sinceMs, openedMs), present) + probationMs;
}

export function lastJobEndMs(scenes: readonly Scene[]): number {
  const jobs = scenes.filter(({ service }) => service.JobStatus);
  return latest(jobs, ({ Private }) => Private.EndedAt);
}
