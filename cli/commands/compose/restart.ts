/** Restarts the containers of services, for `compose restart` and for `restart: true` in `depends_on`. */
import { isLive } from '../../../proto/objects/task-state.ts';
import { namesOfDependency, optionLabel, serviceOption } from '../../../proto/options/service-options.ts';
import { ignoring, isShoalError } from '../../../proto/runtime/errors.ts';
import type { Context } from '../../client/command-context.ts';
import type { Project } from '../../compose/project/project.ts';
import { withForcedUpdate } from '../../flags/service-flags.ts';
import { print } from '../../output/output.ts';
import { changeService, printWarnings } from '../service/service-edit.ts';
import { startService } from '../service/stop-start.ts';
import {
  fetchStack,
  replicasOf,
  type ServiceState,
  type StackState,
  stopOrder,
  usesNetworkOf,
} from './stack-state.ts';
import { waitUntil } from './waiting.ts';

/** Returns the dependencies whose restart or replacement restarts the service too. */
function triggersOf(project: Project, { name }: ServiceState): string[] {
  const dependencies = Object.entries(project.services[name]?.depends_on ?? {});
  return dependencies.flatMap(([other, { restart }]) => (restart ? other : []));
}

export function withRestartingDependents(
  project: Project,
  { services }: StackState,
  named: readonly ServiceState[],
): ServiceState[] {
  const all = new Set(named);
  for (const { name } of all)
    for (const other of services) if (triggersOf(project, other).includes(name)) all.add(other);
  return [...all];
}

/** Call this after a deploy. It restarts the services that have kept their containers, although one of their triggers got new ones. */
export async function restartDependents(
  context: Context,
  project: Project,
  before: StackState,
  selected: readonly string[],
): Promise<void> {
  if (before.services.every((state) => triggersOf(project, state).length === 0)) return;
  const stack = await fetchStack(context, before.name, project);
  const earlier = new Set(before.services.flatMap(({ tasks }) => tasks.map(({ ID }) => ID)));
  const running = new Set(before.services.flatMap(({ tasks }) => tasks.filter(isLive).map(({ ID }) => ID)));
  const isReplaced = (state: ServiceState) =>
    !state.progress.IsJob &&
    before.services.some(({ name, tasks }) => name === state.name && tasks.length > 0) &&
    replicasOf(state).every(({ task }) => !earlier.has(task.ID));
  const replaced = stack.services.filter(isReplaced);
  const dependents = stack.services.filter(
    (state) =>
      selected.includes(state.name) &&
      replaced.some(({ name }) => triggersOf(project, state).includes(name)) &&
      replicasOf(state).some(({ task }) => running.has(task.ID)),
  );
  await restartServices(context, stack, dependents, replaced);
}

/** As with Compose, a dependency that is stopped or broken keeps no service from restarting. One that restarts too gets the time to become ready. */
export async function restartServices(
  context: Context,
  before: StackState,
  services: readonly ServiceState[],
  replaced: readonly ServiceState[] = [],
): Promise<void> {
  // The node starts such a service again with its sidecar.
  const follows = (state: ServiceState) =>
    usesNetworkOf(state, [...services, ...replaced]) && state.tasks.some(isLive);
  for (const group of stopOrder(services).reverse()) {
    const others = group.filter((state) => !follows(state));
    await Promise.all(others.map((state) => restartService(context, before, state)));
    await waitUntil(context, 'started', { before, selected: group.map(({ name }) => name) });
    const awaited = group.filter((state) => isAwaited(state, services)).map(({ name }) => name);
    if (awaited.length === 0) continue;
    await waitUntil(context, 'started', { before, selected: awaited, awaited }).catch((error: unknown) => {
      if (!isShoalError(error)) throw error;
      printWarnings([error.message]);
    });
  }
}

function isAwaited({ service }: ServiceState, others: readonly ServiceState[]): boolean {
  return others.some(({ service: { Spec } }) =>
    serviceOption(Spec.Labels, 'dependsOn')
      .filter(({ condition }) => condition !== 'service_started')
      .some((dependency) => namesOfDependency(Spec.Labels, dependency).includes(service.Spec.Name)),
  );
}

async function restartService(context: Context, before: StackState, state: ServiceState): Promise<void> {
  const { ID, Spec, IsStopped } = state.service;
  if (state.progress.IsJob) await runJobAgain(context, state);
  else {
    print(`Restarting service ${Spec.Name}`);
    for (const [at, batch] of batchesOf(state).entries()) {
      if (at > 0) await waitUntil(context, 'healthy', { before, selected: [state.name] });
      for (const id of batch)
        await context
          .client()
          .post(`/tasks/${id}/restart`, undefined, { 'no-deps': 'true' })
          .catch(ignoring('not-found'));
    }
  }
  if (IsStopped) await startService(context, ID);
}

/** Returns the ids of the tasks that restart together. A service that works goes on working meanwhile, as during an update. */
function batchesOf(state: ServiceState): string[][] {
  const tasks = replicasOf(state).map(({ task }) => task);
  const works = tasks.every(({ Status }) => Status.State === 'running');
  const size = (works && (state.service.Spec.UpdateConfig?.Parallelism ?? 1)) || tasks.length;
  const batches = Map.groupBy(tasks, (_, at) => Math.floor(at / size));
  return [...batches.values()].map((batch) => batch.map(({ ID }) => ID));
}

/** A scheduled job waits for its next run instead. */
export async function runJobAgain(context: Context, { service: { ID, Spec } }: ServiceState): Promise<void> {
  if (optionLabel('cron') in Spec.Labels) return;
  print(`Restarting service ${Spec.Name}`);
  await changeService(context, ID, { change: withForcedUpdate });
}
