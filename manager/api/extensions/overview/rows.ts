/** The rows of the overview: what a list shows of each object. Pure. */

import type { RowKind, Rows } from '../../../../proto/api/overview.ts';
import { addressedPorts } from '../../../../proto/networks/port-addresses.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import {
  type ClusterNode,
  type Network,
  type Secret,
  type Service,
  stackLabel,
  type Task,
} from '../../../../proto/objects/objects.ts';
import { isTerminal } from '../../../../proto/objects/task-state.ts';
import { cronOptions } from '../../../../proto/options/service-options.ts';
import { hasRoutes } from '../../../../proto/routes/route.ts';
import { withOutput } from '../../../../proto/syntax/program-output.ts';
import { listedRoutesOf } from '../../../model/routes/route-listing.ts';
import { dirtyTest } from '../../../model/services/dirty-task.ts';
import { earlyEndOf } from '../../../model/services/ended-runs.ts';
import { runsOf } from '../../../model/services/failures.ts';
import { type IdOf, modeName, type ObjectOf } from '../../../model/tables.ts';
import { explainTask } from '../../../model/task-reason.ts';
import type { View } from '../../../model/view.ts';
import { buildServiceStatus } from '../../http/object-responses.ts';
import { waitingReasons } from '../why.ts';

const rowMakers: { [K in RowKind]: (object: ObjectOf[K], view: View, now: number) => Rows[K] | null } = {
  node: nodeRow,
  service: serviceRow,
  task: (task, view, now) =>
    isTerminal(task.Status.State) || !view.get('service', task.ServiceID) ? null : taskRow(task, view, now),
  network: networkRow,
  secret: secretRow,
};

export const rowKinds = Object.keys(rowMakers) as RowKind[];

/** Builds an object's row. Returns null if the object doesn't exist, or is a task that has ended or lost its service. */
export function buildRow<K extends RowKind>(view: View, kind: K, id: string, now: number): Rows[K] | null {
  const object = view.get(kind, id as IdOf<K>);
  return object ? rowMakers[kind](object, view, now) : null;
}

function nodeRow({ ID, Spec, Description, Status, ManagerStatus, Problems }: ClusterNode) {
  const { NanoCPUs, MemoryBytes } = Description.Resources;
  const unreachable =
    ManagerStatus?.Reachability === 'unreachable' ? 'the leader can’t reach this manager' : undefined;
  return {
    ID,
    Name: nodeName({ Description, ID }),
    Role: ManagerStatus?.Leader ? ('leader' as const) : Spec.Role,
    State: Status.State,
    Availability: Spec.Availability,
    Address: Status.Addr,
    Engine: Description.Engine.EngineVersion,
    Labels: Spec.Labels,
    Resources: { NanoCPUs, MemoryBytes },
    Reason:
      (Status.State !== 'ready' && Status.Message) ||
      ManagerStatus?.Problem ||
      unreachable ||
      Problems?.[0]?.Message,
  };
}

function serviceRow(service: Service, view: View, now: number) {
  const { ID, Spec, UpdateStatus, Private } = service;
  const { ContainerSpec, Networks = [] } = Spec.TaskTemplate;
  const status = buildServiceStatus(view, service);
  const iteration = service.JobStatus?.JobIteration.Index;
  const tasks = view.find('task', 'service', ID).filter((task) => task.JobIteration?.Index === iteration);
  const cron = cronOptions(Spec.Labels);
  const isDirty = dirtyTest(view, service);
  const job = Spec.Mode.ReplicatedJob;
  const completions = job
    ? (job.TotalCompletions ?? status.DesiredTasks)
    : status.DesiredTasks + status.CompletedTasks;
  const lacksTasks = status.RunningTasks < status.DesiredTasks && status.CompletedTasks < completions;
  const [waiting] = waitingReasons(view, service, now);
  const missing = waiting === undefined && lacksTasks ? missingTasksReason(view, tasks, now) : {};
  const end = earlyEndOf(service);
  const nextAt = service.IsStopped ? undefined : Private.Cron?.NextAt;
  return {
    ID,
    Version: service.Version.Index,
    Name: Spec.Name,
    Stack: Spec.Labels[stackLabel],
    Image: ContainerSpec.Image,
    Mode: modeName(Spec.Mode),
    Running: status.RunningTasks,
    Completed: status.CompletedTasks,
    Desired: completions,
    ...(service.IsStopped && { IsStopped: true }),
    Ports: addressedPorts(service),
    ...(hasRoutes(Spec) && { Routes: listedRoutesOf(view, service) }),
    Networks: [
      ...new Set([
        ...Networks.map(({ Target }) => Target),
        ...(service.Endpoint.VirtualIPs ?? []).map(({ NetworkID }) => NetworkID),
      ]),
    ],
    Secrets: (ContainerSpec.Secrets ?? []).map(({ SecretID }) => SecretID),
    Update: UpdateStatus && {
      State: UpdateStatus.State,
      Message: UpdateStatus.Message,
      Done: tasks.filter(
        (task) => task.Status.State === 'running' && task.DesiredState === 'running' && !isDirty(task),
      ).length,
    },
    Cron: cron && {
      Schedule: cron.schedule,
      Timezone: cron.timezone,
      NextAt: nextAt === undefined ? undefined : new Date(nextAt).toISOString(),
      LastOutcome: Private.Cron?.Runs.at(-1)?.Outcome,
    },
    Autoscale: Private.Autoscale?.Reason,
    Reason: end?.Reason ?? waiting ?? missing.text,
    HasFailed: end !== undefined || missing.isFailure === true,
  };
}

/** When a task keeps failing, report the failure, which is more informative than the next task's restart delay. */
function missingTasksReason(
  view: View,
  tasks: readonly Task[],
  now: number,
): { text?: string; isFailure?: true } {
  const lost = tasks.find(
    ({ DesiredState, NodeID }) =>
      DesiredState === 'running' && view.get('node', NodeID)?.Status.State === 'down',
  );
  if (lost) return { text: explainTask(view, lost, now) };
  const waiting = tasks.findLast(({ Status }) => Status.State !== 'running' && !isTerminal(Status.State));
  const isRestart = waiting?.Private.Cause === 'failure' || waiting?.Private.Exits !== undefined;
  if (waiting && (waiting.Status.Err || !isRestart)) return { text: reasonOf(view, waiting, now) };
  const failed = tasks
    .flatMap(runsOf)
    .findLast(({ Status }) => Status.State === 'failed' || Status.State === 'rejected');
  if (failed) return { text: `last failure: ${reasonOf(view, failed, now)}`, isFailure: true };
  return waiting ? { text: reasonOf(view, waiting, now) } : {};
}

function reasonOf(view: View, task: Task, now: number): string {
  return withOutput(explainTask(view, task, now), task.Status.Output);
}

function taskRow(task: Task, view: View, now: number) {
  const { ID, ServiceID, NodeID, Slot, DesiredState, Status } = task;
  const { NanoCPUs = 0, MemoryBytes = 0 } =
    view.get('revision', task.RevisionID)?.Spec.TaskTemplate.Resources?.Reservations ?? {};
  return {
    ID,
    ServiceID,
    NodeID,
    Slot,
    DesiredState,
    State: Status.State,
    Since: Status.Timestamp,
    Reserved: NanoCPUs || MemoryBytes ? { NanoCPUs, MemoryBytes } : undefined,
    Reason: reasonOf(view, task, now) || undefined,
  };
}

function networkRow({ ID, Spec, IPAMOptions }: Network) {
  return {
    ID,
    Name: Spec.Name,
    Driver: Spec.DriverConfiguration.Name,
    Options: Spec.DriverConfiguration.Options ?? {},
    Subnets: IPAMOptions.Configs.flatMap(({ Subnet }) => Subnet ?? []),
    Ingress: Spec.Ingress,
    Internal: Spec.Internal,
    Attachable: Spec.Attachable,
  };
}

function secretRow({ ID, Spec, CreatedAt }: Secret) {
  return { ID, Name: Spec.Name, CreatedAt };
}
