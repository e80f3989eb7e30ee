/** /tasks/{id}/why and /services/{id}/why: the reasons for what tasks do. Not part of Docker's API. */

import { Router } from 'express';
import type { ServiceWhy, TaskWhy } from '../../../proto/api/services.ts';
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { hasRoutes } from '../../../proto/routes/route.ts';
import { formatDurationMs } from '../../../proto/syntax/duration.ts';
import { listedRoutesOf } from '../../model/routes/route-listing.ts';
import { explainUpdate } from '../../model/services/update-progress.ts';
import { explainLimit, problemsWith, reasonOf, unmetOf } from '../../model/task-reason.ts';
import type { View } from '../../model/view.ts';
import type { ApiHost } from '../api-host.ts';
import { lookup, lookupTask } from '../http/lookup.ts';
import { managedCluster, pathOf } from '../http/request.ts';

const reportedClockDifferenceMs = 60_000;

export function whyRoutes(host: ApiHost): Router {
  const routes = Router();
  routes.get('/tasks/:id/why', async (request, response) => {
    const { store } = await managedCluster(host, request);
    const task = lookupTask(store, pathOf(request, 'id'));
    response.json(taskWhy(store, task, host.clock.now()));
  });
  routes.get('/services/:id/why', async (request, response) => {
    const { store, problems } = await managedCluster(host, request);
    const service = lookup(store, 'service', pathOf(request, 'id'));
    const answer: ServiceWhy = {
      ID: service.ID,
      Name: service.Spec.Name,
      Reasons: serviceReasons(store, service, host.clock.now()),
      Problems: problems().filter((problem) => problem.Object.ID === service.ID),
      ...(hasRoutes(service.Spec) && { Routes: listedRoutesOf(store, service) }),
      Tasks: store.find('task', 'service', service.ID).map((task) => taskWhy(store, task, host.clock.now())),
    };
    response.json(answer);
  });
  return routes;
}

function serviceReasons(view: View, service: Service, now: number): string[] {
  return [
    ...waitingReasons(view, service, now),
    ...scalingReasons(service),
    ...problemsWith(view, service),
    ...clockProblems(view),
  ];
}

/** What the service as a whole waits for. */
export function waitingReasons(view: View, service: Service, now: number): string[] {
  const status = service.UpdateStatus;
  const progress = explainUpdate(view, service, now);
  const detail = progress.kind === 'none' ? '' : `: ${progress.text}`;
  const update =
    status && !status.State.endsWith('completed')
      ? [`${status.State}: ${status.Message}${detail}${wayOut(service)}`]
      : [];
  const limit = explainLimit(view, service);
  return [...update, ...(limit === undefined ? [] : [limit]), ...unmetOf(view, service)];
}

/** What to do about an update that does not go on by itself. */
function wayOut({ Spec, UpdateStatus, PreviousSpec }: Service): string {
  if (UpdateStatus?.State !== 'paused') return '';
  const back = PreviousSpec ? `, or go back with \`shoal service rollback ${Spec.Name}\`` : '';
  return `. Correct the service with \`shoal service update\`${back}`;
}

/** Managers whose clocks differ so much that certificates are rejected and schedules and delays are visibly wrong. */
function clockProblems(view: View): string[] {
  return view.list('node').flatMap(({ ID, Description, ClockAheadMs = 0 }) => {
    if (Math.abs(ClockAheadMs) < reportedClockDifferenceMs) return [];
    const difference = `${formatDurationMs(Math.abs(ClockAheadMs))} ${ClockAheadMs > 0 ? 'ahead of' : 'behind'}`;
    const name = Description.Hostname || ID;
    return [
      `the clock of manager ${name} is ${difference} the leader’s: certificates, schedules and delays depend on these clocks. Check the time service of both hosts (timedatectl)`,
    ];
  });
}

/** The reason for the present number of replicas, and the last change when its reason is another one. */
function scalingReasons({ Private }: Service): string[] {
  const { Reason, Change } = Private.Autoscale ?? {};
  if (!Reason) return [];
  return [`autoscale: ${Reason}`, ...(Change && Change !== Reason ? [`autoscale: it ${Change}`] : [])];
}

function taskWhy(view: View, task: Task, now: number): TaskWhy {
  const service = view.get('service', task.ServiceID);
  const nodeName = (id: Task['NodeID']) => view.get('node', id)?.Description.Hostname || (id ?? '');
  return {
    ID: task.ID,
    Name: `${service?.Spec.Name ?? task.ServiceID}.${task.Slot ?? nodeName(task.NodeID)}`,
    Node: nodeName(task.NodeID),
    State: task.Status.State,
    DesiredState: task.DesiredState,
    Reason: reasonOf(view, task, now),
    Timeline: (task.Private.History ?? []).map((moment) => ({
      At: new Date(moment.At).toISOString(),
      State: moment.State,
      DesiredState: moment.Desired,
      ...(moment.NodeID === undefined ? {} : { Node: nodeName(moment.NodeID) }),
      Text: moment.Text ?? '',
    })),
  };
}
