/** Handlers for /tasks. */

import type { Router } from 'express';
import { retryOnConflict } from '../../../proto/api/conflict-retry.ts';
import type { NodeId, ServiceId } from '../../../proto/objects/ids.ts';
import type { Service, Task } from '../../../proto/objects/objects.ts';
import { taskStates } from '../../../proto/objects/task-state.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { docker } from '../../../proto/syntax/recommended-commands.ts';
import { dirtyTest } from '../../model/services/dirty-task.ts';
import { restartRequest } from '../../model/services/stop-start.ts';
import type { View } from '../../model/view.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import {
  checkFilters,
  type Filters,
  filteredStack,
  filterValues,
  filterWords,
  hasLabels,
  matchesExactly,
  matchesPrefix,
  readFilters,
} from '../http/filters.ts';
import { lookup, lookupNode } from '../http/lookup.ts';
import { taskResponse } from '../http/object-responses.ts';
import { commit, managedCluster, pathParameter, strictFlag } from '../http/request.ts';
import { streamList } from '../http/response-stream.ts';

export function addTaskHandlers(router: Router, host: ApiHost): void {
  router.get('/tasks', async (request, response) => {
    const filters = readFilters(request);
    const cluster = await managedCluster(host, request);
    await streamList(
      response,
      listTasks(cluster, filters).map((task) => taskResponse(cluster.store, task, host.clock.now())),
    );
  });
  router.get('/tasks/:id', async (request, response) => {
    const { store } = await managedCluster(host, request);
    response.json(taskResponse(store, lookup(store, 'task', pathParameter(request, 'id')), host.clock.now()));
  });
  // Not part of Docker's API. The orchestrator stops the task if it runs, and starts its replica again.
  router.post('/tasks/:id/restart', async (request, response) => {
    await retryOnConflict(async () =>
      requestRestart(
        await managedCluster(host, request),
        pathParameter(request, 'id'),
        strictFlag(request, 'no-deps'),
      ),
    );
    response.json({});
  });
}

async function requestRestart(
  cluster: ManagedCluster,
  id: string,
  skipsDependencies: boolean,
): Promise<void> {
  const task = lookup(cluster.store, 'task', id);
  if (task.JobIteration) {
    throw new ShoalError(
      'failed-precondition',
      `task ${task.ID} belongs to a job: use "${docker} service update --force" to run the job again`,
    );
  }
  await commit(cluster, [restartRequest(task, skipsDependencies)]);
}

function listTasks(cluster: ManagedCluster, filters: Filters): Task[] {
  const view = cluster.store;
  checkFilters(filters, [
    'name',
    'id',
    'label',
    'service',
    'node',
    'desired-state',
    '_up-to-date',
    'runtime',
  ]);
  const states = filterWords(filters, 'desired-state', taskStates);
  const services = new Set(
    filterValues(filters, 'service').map((input) => lookup(view, 'service', input).ID),
  );
  const nodes = new Set(filterValues(filters, 'node').map((input) => lookupNode(cluster, input).ID));
  if (!matchesExactly(filters, 'runtime', 'container')) return [];
  const onlyCurrent = filterValues(filters, '_up-to-date').length > 0;
  const isDirty = dirtyByService(view);
  return candidates(view, filters, services, nodes).filter((task) => {
    const service = view.get('service', task.ServiceID);
    return (
      (services.size === 0 || services.has(task.ServiceID)) &&
      (nodes.size === 0 || (task.NodeID !== undefined && nodes.has(task.NodeID))) &&
      (states.length === 0 || states.includes(task.DesiredState)) &&
      (!onlyCurrent || (service !== undefined && !isDirty(service, task))) &&
      matchesPrefix(filters, 'id', task.ID) &&
      matchesPrefix(filters, 'name', taskName(service, task)) &&
      hasLabels(filters, 'label', { ...service?.Spec.Labels, ...task.Labels })
    );
  });
}

/** Returns a predicate for whether a task is dirty (has an outdated spec). It compares each service's specs only once. */
function dirtyByService(view: View): (service: Service, task: Task) => boolean {
  const tests = new Map<ServiceId, (task: Task) => boolean>();
  return (service, task) => {
    let test = tests.get(service.ID);
    if (!test) {
      test = dirtyTest(view, service);
      tests.set(service.ID, test);
    }
    return test(task);
  };
}

/** Returns the tasks that may match the filters, using the most selective index. */
function candidates(
  view: View,
  filters: Filters,
  services: ReadonlySet<ServiceId>,
  nodes: ReadonlySet<NodeId>,
): Task[] {
  if (services.size > 0) return [...services].flatMap((id) => view.find('task', 'service', id));
  if (nodes.size > 0) return [...nodes].flatMap((id) => view.find('task', 'node', id));
  const stack = filteredStack(filters);
  if (!stack) return view.list('task');
  return view.find('service', 'stack', stack).flatMap(({ ID }) => view.find('task', 'service', ID));
}

/** Builds a task's name as Docker does, from the service name, the slot or node, and the task's id. */
function taskName(service: Service | undefined, task: Task): string {
  return `${service?.Spec.Name ?? task.ServiceID}.${task.Slot || task.NodeID || ''}.${task.ID}`;
}
