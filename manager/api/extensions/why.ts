/** /tasks/{id}/why and /services/{id}/why: explains the state of tasks. Not part of Docker's API. */

import type { Router } from 'express';
import { isImpairment, objectText, type Problem } from '../../../proto/api/problems.ts';
import type { ServiceWhy, TaskWhy } from '../../../proto/api/services.ts';
import type { Failure, FailureReport } from '../../../proto/objects/failure.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { isLive, isStopping } from '../../../proto/objects/task-state.ts';
import { hasRoutes } from '../../../proto/routes/route.ts';
import { formatDurationMs } from '../../../proto/syntax/duration.ts';
import { withOutput } from '../../../proto/syntax/program-output.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { listedRoutesOf } from '../../model/routes/route-listing.ts';
import { unmetDependencies } from '../../model/services/dependencies.ts';
import { dataCaveat, undoCommand } from '../../model/services/undo-command.ts';
import { explainUpdate } from '../../model/services/update-progress.ts';
import { explainLimit, explainTask, problemsWith } from '../../model/task-reason.ts';
import { nodeNameById, type View } from '../../model/view.ts';
import type { ApiHost } from '../api-host.ts';
import { lookup, lookupTask } from '../http/lookup.ts';
import { managedCluster, pathParameter } from '../http/request.ts';

const reportedClockDifferenceMs = 60_000;

export function addWhyHandlers(router: Router, host: ApiHost): void {
  router.get('/tasks/:id/why', async (request, response) => {
    const { store } = await managedCluster(host, request);
    const task = lookupTask(store, pathParameter(request, 'id'));
    response.json(taskWhy(store, task, host.clock.now()));
  });
  router.get('/services/:id/why', async (request, response) => {
    const { store, problems } = await managedCluster(host, request);
    const service = lookup(store, 'service', pathParameter(request, 'id'));
    const listed = problems();
    response.json({
      ID: service.ID,
      Name: service.Spec.Name,
      Reasons: service.IsStopped
        ? [`the service is stopped. To start it, run: ${shoal} service start ${service.Spec.Name}`]
        : [...serviceReasons(store, service, host.clock.now()), ...impairedNodes(store, service, listed)],
      Problems: listed.filter((problem) => problem.Object.ID === service.ID),
      ...(hasRoutes(service.Spec) && { Routes: listedRoutesOf(store, service) }),
      Tasks: store.find('task', 'service', service.ID).map((task) => taskWhy(store, task, host.clock.now())),
      Failures: store.find('failure', 'service', service.ID).map(failureReport),
    } satisfies ServiceWhy);
  });
}

function failureReport(failure: Failure): FailureReport {
  const { At, TaskID, Slot, Node, Revision, ExitCode, IsOutOfMemory, IsFirst, Lines } = failure;
  const Reason = withOutput(failure.Reason, failure.Output);
  return {
    Number: failure.Number,
    At,
    TaskID,
    Slot,
    Node,
    Revision,
    ExitCode,
    IsOutOfMemory,
    IsFirst,
    Reason,
    Lines,
  };
}

function serviceReasons(view: View, service: Service, now: number): string[] {
  return [
    ...waitingReasons(view, service, now),
    ...scalingReasons(service),
    ...problemsWith(view, service),
    ...clockProblems(view),
  ];
}

/** A task on such a node is in its desired state, but may not work. */
function impairedNodes(view: View, { ID }: Service, problems: readonly Problem[]): string[] {
  const tasks = view.find('task', 'service', ID).filter((task) => isLive(task) || isStopping(task));
  return problems
    .filter((one) => isImpairment(one) && tasks.some(({ NodeID }) => NodeID === one.Object.ID))
    .map((one) => `it has a task on node ${objectText(one.Object)}, which is impaired: ${one.Cause}`);
}

/** Returns the reasons why the whole service is waiting, as opposed to its individual tasks. */
export function waitingReasons(view: View, service: Service, now: number): string[] {
  const status = service.UpdateStatus;
  const progress = explainUpdate(view, service, now);
  const detail = progress.kind === 'none' ? '' : `: ${progress.text}`;
  // Only rollbacks get a prefix, because their message gives the cause and not the state.
  const state = status?.State.startsWith('rollback') ? `${status.State}: ` : '';
  const update =
    status && !status.State.endsWith('completed')
      ? [`${state}${status.Message}${detail}${wayOut(view, service)}`]
      : [];
  const limit = explainLimit(view, service);
  return [...update, ...(limit === undefined ? [] : [limit]), ...unmetDependencies(view, service)];
}

/** Returns advice for an update that won't continue by itself. */
function wayOut(view: View, service: Service): string {
  if (service.UpdateStatus?.State !== 'paused') return '';
  const undo = service.PreviousSpec && undoCommand(view, service);
  const back = undo ? `, or go back with \`${undo}\`${dataCaveat(service)}` : '';
  return `. Correct the service with \`${shoal} service update\`${back}`;
}

/** Describes managers whose clocks differ so much that certificates are rejected and schedules and delays are visibly wrong. */
function clockProblems(view: View): string[] {
  return view.list('node').flatMap(({ ID, Description, ClockAheadMs = 0 }) => {
    if (Math.abs(ClockAheadMs) < reportedClockDifferenceMs) return [];
    const difference = `${formatDurationMs(Math.abs(ClockAheadMs))} ${ClockAheadMs > 0 ? 'ahead of' : 'behind'}`;
    const name = nodeName({ Description, ID });
    return [
      `the clock of manager ${name} is ${difference} the leader’s: certificates, schedules and delays depend on these clocks. Check the time service of both hosts (timedatectl)`,
    ];
  });
}

/** Returns the reason for the current number of replicas. Also returns the last scaling change if its reason was different. */
function scalingReasons({ Private }: Service): string[] {
  const { Reason, Change } = Private.Autoscale ?? {};
  if (!Reason) return [];
  return [`autoscale: ${Reason}`, ...(Change && Change !== Reason ? [`autoscale: it ${Change}`] : [])];
}

function taskWhy(view: View, task: Task, now: number): TaskWhy {
  const service = view.get('service', task.ServiceID);
  const node = nodeNameById(view, task.NodeID ?? '');
  return {
    ID: task.ID,
    Name: `${service?.Spec.Name ?? task.ServiceID}.${task.Slot ?? node}`,
    Node: node,
    State: task.Status.State,
    DesiredState: task.DesiredState,
    Reason: withOutput(explainTask(view, task, now), task.Status.Output),
    Timeline: (task.Private.History ?? []).map((moment) => ({
      At: new Date(moment.At).toISOString(),
      State: moment.State,
      DesiredState: moment.Desired,
      ...(moment.NodeID === undefined ? {} : { Node: nodeNameById(view, moment.NodeID) }),
      Text: withOutput(moment.Text ?? '', moment.Output),
    })),
  };
}
