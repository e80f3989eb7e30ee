/**
 * Estimates the progress for a daemon that doesn't report it: Shoal's previous release, or Docker. It counts tasks, and takes failures from what the
 * daemon has stored: a paused or undone update, tasks that have all ended, and the deployment's outcome.
 */

import type { ServiceStatus } from '../../../proto/api/docker.ts';
import {
  type DeploymentProgress,
  type Progress,
  type ProgressQuery,
  type ServiceProgress,
  stateOfDeployment,
} from '../../../proto/api/progress.ts';
import type { HistoryEntry } from '../../../proto/api/services.ts';
import { nameInStack } from '../../../proto/api/stacks.ts';
import { type Service, stackLabel } from '../../../proto/objects/objects.ts';
import { isPaused, isRollingOut } from '../../../proto/objects/service.ts';
import { currentTask, hasRunningContainer, isActive, isTerminal } from '../../../proto/objects/task-state.ts';
import { dependencyNames, isOneOff, optionLabel } from '../../../proto/options/service-options.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import { type Context, filterQuery } from '../../client/command-context.ts';
import { fetchTasks, type ListedTask } from '../../output/task-table.ts';

type ListedService = Service & { ServiceStatus?: ServiceStatus };

const pollMs = 250;
/** A crashing container runs briefly, so a state must last for a second. */
const steadyRounds = 5;

export async function* estimates(
  context: Context,
  query: ProgressQuery,
  signal?: AbortSignal,
): AsyncGenerator<Progress> {
  for (let rounds = 0; !signal?.aborted; await delay(context.clock, pollMs)) {
    const progress = await estimatedProgress(context, query);
    rounds = progress.State === 'waiting' ? 0 : rounds + 1;
    if (rounds === steadyRounds) return yield progress;
    yield { ...progress, State: 'waiting' } as const;
  }
}

export async function estimatedProgress(context: Context, query: ProgressQuery): Promise<Progress> {
  const { stack, goal } = query;
  const names = query.services?.map((name) => name.split('/')[0]!);
  const filters = stack ? [`label=${stackLabel}=${stack}`] : (names ?? []).map((id) => `id=${id}`);
  const listed = await context
    .client()
    .get<ListedService[]>('/services', { filters: filterQuery(filters), status: 'true' });
  const services = listed.filter(({ ID, Spec }) =>
    stack ? !isOneOff(Spec) && (names?.includes(nameInStack(stack, Spec)) ?? true) : names?.includes(ID),
  );
  const ofServices = services.map(({ ID }) => `service=${ID}`);
  const tasks =
    services.length > 0 ? await fetchTasks(context.client(), [...ofServices, '_up-to-date=true']) : [];
  const Deployment = await deploymentOf(context, query);
  const outcome = Deployment?.Outcome;
  const awaited = services.flatMap(({ Spec }) => dependencyNames(Spec.Labels));
  const Services = services.map((service): ServiceProgress => {
    const { Name } = service.Spec;
    const NameInStack = stack && nameInStack(stack, service.Spec);
    const isAwaited = awaited.includes(Name) || query.awaited?.includes(NameInStack ?? '');
    const estimate = {
      ...estimateOf(service, tasks, goal === 'started' && isAwaited ? 'healthy' : goal),
      NameInStack,
    };
    const isExcused = goal === 'started' && estimate.State === 'ready';
    const hasFailed = outcome?.State === 'failed' && outcome.Service === Name && !isExcused;
    return hasFailed ? { ...estimate, State: 'failed', Reason: outcome.Reason } : estimate;
  });
  const ofAll = (['failed', 'waiting'] as const).find((state) =>
    Services.some(({ State }) => State === state),
  );
  const State = goal === 'outcome' ? stateOfDeployment(Deployment) : (ofAll ?? 'ready');
  return { At: new Date(context.clock.now()).toISOString(), State, Services, Deployment };
}

async function deploymentOf(
  context: Context,
  { stack, deployment }: ProgressQuery,
): Promise<DeploymentProgress | undefined> {
  if (deployment === undefined) return undefined;
  const history = await context.client().get<HistoryEntry[]>(`/stacks/${encodeURIComponent(stack!)}/history`);
  const { Outcome, IsReady, ReturnsTo } = history.find((entry) => entry.Number === deployment) ?? {};
  if (!Outcome) throw new ShoalError('not-found', `stack ${stack} has no deployment ${deployment}`);
  return { Number: deployment, Outcome, IsReady, ReturnsTo };
}

function estimateOf(
  service: ListedService,
  all: readonly ListedTask[],
  goal: ProgressQuery['goal'],
): ServiceProgress {
  const { ID, Spec, JobStatus, UpdateStatus, ServiceStatus } = service;
  const { Replicated, ReplicatedJob } = Spec.Mode;
  const own = all
    .filter((task) => task.ServiceID === ID && task.JobIteration?.Index === JobStatus?.JobIteration.Index)
    .sort((left, right) => left.CreatedAt.localeCompare(right.CreatedAt));
  const slots = Map.groupBy(own, (task) => task.Slot ?? (ReplicatedJob ? 0 : task.NodeID));
  const tasks = [...slots.values()].flatMap((slot) => currentTask(slot) ?? []);
  const hasEnded = ({ Status }: ListedTask) => isTerminal(Status.State);
  const runsOnce = !!JobStatus || (Spec.TaskTemplate.RestartPolicy?.Condition ?? 'any') !== 'any';
  const isDone = (task: ListedTask) => {
    const { State, IsStartFailure } = task.Status;
    if (goal === 'exited') return hasEnded(task);
    if (goal === 'started')
      return hasRunningContainer(task) || State === 'complete' || (State === 'failed' && !IsStartFailure);
    return State === 'complete' ? runsOnce : State === 'running' && !JobStatus;
  };
  const onNodes = Math.max(1, (ServiceStatus?.DesiredTasks ?? 0) + (ServiceStatus?.CompletedTasks ?? 0));
  const Total = Replicated?.Replicas ?? ReplicatedJob?.TotalCompletions ?? onNodes;
  const Done = Math.min(Total, tasks.filter(isDone).length);
  const missing = tasks.filter((task) => !isDone(task));
  const isUndone = UpdateStatus?.State === 'rollback_completed' && !service.PreviousSpec;
  const updateFailure = goal !== 'exited' && (isPaused(service) || (isUndone && goal === 'converged'));
  const staysDown =
    Done < Total && tasks.length >= Total && missing.every((task) => hasEnded(task) && !isActive(task));
  const isReady = Done === Total && (goal === 'started' || !isRollingOut(service));
  const Idle = service.IsStopped ? 'stopped' : optionLabel('cron') in Spec.Labels ? 'scheduled' : undefined;
  const error = Done < Total ? own.findLast(({ Status }) => Status.Err)?.Status.Err : undefined;
  return {
    ID,
    Name: Spec.Name,
    State: Idle ? 'ready' : updateFailure || staysDown ? 'failed' : isReady ? 'ready' : 'waiting',
    Idle,
    Reason: updateFailure
      ? UpdateStatus?.Message
      : (error ?? (staysDown ? 'its tasks have ended' : undefined)),
    Advice: [],
    Done,
    Exited: Math.min(Total, tasks.filter(hasEnded).length),
    Total,
    IsJob: JobStatus !== undefined,
    IsRollingBack: UpdateStatus?.State === 'rollback_started',
    Replicas: tasks.map((task, index) => ({
      Name: `${index + 1}/${Total}`,
      TaskID: task.ID,
      State: task.Status.State,
      IsDone: isDone(task),
      Reason: isDone(task) ? undefined : task.Status.Err,
    })),
  };
}
