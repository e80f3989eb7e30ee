/** shoal compose stop, start, restart and kill. They act on the deployed services, and apply no change of the files. */
import type { Command } from 'commander';
import { isLive } from '../../../proto/objects/task-state.ts';
import {
  dependencyNames,
  namesOfDependency,
  optionLabel,
  serviceOption,
} from '../../../proto/options/service-options.ts';
import { ignoring, ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { type Context, forEach, severalAtOnce } from '../../client/command-context.ts';
import { type Project, scaleOf } from '../../compose/project/project.ts';
import { print } from '../../output/output.ts';
import { fetchServices } from '../service/service.ts';
import { printWarnings } from '../service/service-edit.ts';
import { startService, stopServices } from '../service/stop-start.ts';
import { waitUntilStopped } from '../service/stopping-tasks.ts';
import { warnOfChangedFiles } from './changed-files.ts';
import { ComposePlugin, type ProjectFlags } from './compose-plugin.ts';
import { refuseTimeout } from './down.ts';
import { restartServices, runJobAgain, withRestartingDependents } from './restart.ts';
import {
  needsNewRun,
  replicasOf,
  type ServiceState,
  type StackState,
  selectServices,
  stopOrder,
} from './stack-state.ts';
import { type ProjectGoal, waitUntil } from './waiting.ts';

interface Selection {
  /** Also a command that names its project, and so needs no files, compares the mounted files if there are any. */
  readonly readFiles: () => ComposePlugin;
  readonly project: Project | undefined;
  readonly stack: StackState;
  readonly named: readonly ServiceState[];
}

export function addLifecycleCommands(compose: Command, context: Context): void {
  const add = <Flags>(
    name: string,
    description: string,
    action: (selection: Selection, flags: Flags) => Promise<void>,
  ) =>
    compose
      .command(name)
      .description(description)
      .argument('[service...]')
      .action(async (names: string[], flags: Flags) => {
        const selection = await selectServices(context, compose.opts<ProjectFlags>(), names);
        const { plugin, project, named } = selection;
        const readFiles = () => plugin ?? new ComposePlugin(context, compose.opts<ProjectFlags>());
        // As with Compose, orphans and the services of inactive profiles must be named.
        const isActive = ({ name }: ServiceState) =>
          names.length > 0 || !project || Object.hasOwn(project.services, name);
        await action({ ...selection, readFiles, named: named.filter(isActive) }, flags);
      });

  refuseTimeout(
    add('stop', 'stop services, and keep their settings and volumes', ({ named }) => stop(context, named)),
  );
  add<{ wait?: boolean }>('start', 'start stopped services and their dependencies', (selection, { wait }) =>
    start(context, selection, wait ? 'healthy' : 'started'),
  ).option('--wait', 'exit when the services are running and healthy');
  refuseTimeout(
    add<{ deps: boolean }>('restart', 'restart the containers of services', (selection, { deps }) =>
      restart(context, selection, deps),
    ).option('--no-deps', 'do not restart the services that depend on these with "restart: true"'),
  );
  add<{ signal: string }>('kill', 'send a signal to the containers of services', ({ named }, { signal }) =>
    kill(context, named, signal),
  ).option(
    '-s, --signal <signal>',
    'the signal; SIGKILL also stops the services, but not their schedules',
    'SIGKILL',
  );
}

function withDependencies({ services }: StackState, named: readonly ServiceState[]): ServiceState[] {
  const all = new Set(named);
  for (const one of all) for (const other of services) if (one.needs.includes(other.name)) all.add(other);
  return [...all];
}

async function stop(context: Context, services: readonly ServiceState[]): Promise<void> {
  for (const group of stopOrder(services)) {
    const names = group.map(({ service }) => service.Spec.Name);
    for (const name of names) print(`Stopping service ${name}`);
    await stopServices(context, names);
  }
}

async function start(context: Context, selection: Selection, goal: ProjectGoal): Promise<void> {
  const { readFiles, project, stack, named } = selection;
  const nothing = `stack ${stack.name} has no such service to start: deploy it with \`${shoal} compose up\``;
  // Compose fails only if the project has no container at all.
  if (stack.services.length === 0) throw new ShoalError('not-found', nothing);
  const needsReplica =
    named.length === 0 || named.some(({ name }) => scaleOf(project?.services[name] ?? {}) > 0);
  if (needsReplica && stack.services.every(({ service }) => service.Spec.Mode.Replicated?.Replicas === 0))
    throw new ShoalError(
      'not-found',
      `all services of stack ${stack.name} have 0 replicas, so there is no container to start: run \`${shoal} compose up -d\``,
    );
  if (named.length === 0) printWarnings([nothing]);
  const started = withDependencies(stack, named);
  // As with Compose, a job that has ended runs again. A job that has left the files does so only if its dependents would otherwise wait forever.
  const isWanted = (one: ServiceState) =>
    named.includes(one) ||
    !project ||
    Object.hasOwn(project.services, one.name) ||
    one.progress.Done < one.progress.Total;
  const renewed = started.filter((one) => one.progress.IsJob && needsNewRun(one) && isWanted(one));
  await requireDependencies(context, started);
  const startOne = async (state: ServiceState) => {
    const { ID, Spec, IsStopped } = state.service;
    if (renewed.includes(state)) await runJobAgain(context, state);
    else if (IsStopped) print(`Starting service ${Spec.Name}`);
    if (IsStopped || isWanted(state)) await startService(context, ID);
  };
  // Dependencies come first, because their dependents would otherwise not wait for their new tasks.
  for (const group of stopOrder(started).reverse()) await forEach(group, startOne, severalAtOnce);
  const isNew = (one: ServiceState) =>
    renewed.includes(one) || replicasOf(one).some(({ state }) => state !== 'running');
  await warnOfChangedFiles(context, readFiles, stack, started.filter(isNew));
  // The command fails instead of waiting for a broken dependency. The dependencies of a working dependency don't matter.
  const unready = stack.services.filter(({ progress }) => progress.Done === 0);
  const selected = withDependencies({ ...stack, services: unready }, started).map(({ name }) => name);
  await waitUntil(context, goal, { before: stack, selected });
}

async function restart(context: Context, selection: Selection, hasDependents: boolean): Promise<void> {
  const { readFiles, project, stack, named } = selection;
  const services = project && hasDependents ? withRestartingDependents(project, stack, named) : named;
  await warnOfChangedFiles(context, readFiles, stack, services);
  await restartServices(context, stack, services);
}

/** The services would wait forever for a dependency that `down` has removed. */
async function requireDependencies(context: Context, services: readonly ServiceState[]): Promise<void> {
  const filters = services.flatMap(({ service }) =>
    dependencyNames(service.Spec.Labels).map((name) => `name=${name}`),
  );
  if (filters.length === 0) return;
  const deployed = (await fetchServices(context, filters)).map(({ Spec }) => Spec.Name);
  for (const { name, service } of services) {
    const { Labels } = service.Spec;
    const missing = serviceOption(Labels, 'dependsOn').find((dependency) =>
      namesOfDependency(Labels, dependency).every((one) => !deployed.includes(one)),
    );
    if (missing)
      throw new ShoalError(
        'failed-precondition',
        `service ${name} depends on ${missing.service}, which is not deployed: run \`${shoal} compose up -d ${name}\``,
      );
  }
}

export async function kill(
  context: Context,
  services: readonly ServiceState[],
  signal: string,
): Promise<void> {
  // As with Docker, the restart policy doesn't apply to a container that the user has killed.
  const isFinal = /^(9|(SIG)?KILL)$/i.test(signal);
  const killOne = async (state: ServiceState) => {
    const { ID, Spec } = state.service;
    const running = replicasOf(state).filter((replica) => replica.state === 'running');
    if (running.length > 0) print(`Killing service ${Spec.Name}`);
    const isScheduled = optionLabel('cron') in Spec.Labels;
    // This comes first, or the run would get a new task in place of the killed one.
    if (isFinal && isScheduled && state.tasks.some(isLive))
      await context.client().post(`/services/${ID}/end-runs`);
    const query = { signal, final: String(isFinal) };
    // A container may have exited meanwhile, and one in a crash loop must be stopped all the same.
    const send = (id: string) =>
      context.client().post(`/containers/${id}/kill`, undefined, query).catch(ignoring('conflict'));
    await Promise.all(running.map(({ task }) => send(task.ID)));
    if (!isFinal) return;
    await (isScheduled
      ? waitUntilStopped(
          context,
          running.map(({ task }) => task),
        )
      : stopServices(context, [ID]));
  };
  await forEach(services, killOne, severalAtOnce);
}
