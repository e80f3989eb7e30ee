/** shoal compose stop, start, restart and kill. They act on the deployed services, and apply no change of the files. */
import type { Command } from 'commander';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { optionLabel } from '../../../proto/options/service-options.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { type Context, forEach } from '../../client/command-context.ts';
import { print } from '../../output/output.ts';
import { refuseFlags } from '../../usage-error.ts';
import { changeService } from '../service/service-edit.ts';
import { startService, stopServices } from '../service/stop-start.ts';
import type { ProjectFlags } from './compose-plugin.ts';
import type { Goal } from './readiness.ts';
import {
  dependsOn,
  replicasOf,
  type ServiceState,
  type StackState,
  selectServices,
  stopOrder,
} from './stack-state.ts';
import { waitUntil } from './up.ts';

export function addLifecycleCommands(compose: Command, context: Context): void {
  const add = <Flags>(
    name: string,
    description: string,
    action: (stack: StackState, named: readonly ServiceState[], flags: Flags) => Promise<void>,
  ) =>
    compose
      .command(name)
      .description(description)
      .argument('[service...]')
      .action(async (names: string[], flags: Flags) => {
        const { project, stack, named } = await selectServices(context, compose.opts<ProjectFlags>(), names);
        // As with Compose, orphans and the services of inactive profiles must be named.
        const isActive = ({ name }: ServiceState) =>
          names.length > 0 || !project || Object.hasOwn(project.services, name);
        await action(stack, named.filter(isActive), flags);
      });
  const withoutTimeout = (command: Command) =>
    refuseFlags(
      command,
      ['-t, --timeout <seconds>'],
      'is not supported: set stop_grace_period in the compose file',
    );

  withoutTimeout(
    add('stop', 'stop services, and keep their settings and volumes', (_, named) => stop(context, named)),
  );
  add<{ wait?: boolean }>(
    'start',
    'start stopped services and their dependencies',
    (stack, named, { wait }) => {
      if (named.length === 0)
        throw new ShoalError(
          'not-found',
          `stack ${stack.name} has no service to start: deploy it with \`shoal compose up\``,
        );
      return start(context, stack, withDependencies(stack, named), wait ? 'healthy' : 'started');
    },
  ).option('--wait', 'exit when the services are running and healthy');
  withoutTimeout(
    add(
      'restart',
      "replace the containers of services, following each service's update_config",
      (stack, named) => restart(context, stack, named),
    ).option('--no-deps', 'do not restart the services that depend on these, which is also the default'),
  );
  add<{ signal: string }>('kill', 'send a signal to the containers of services', (_, named, { signal }) =>
    kill(context, named, signal),
  ).option('-s, --signal <signal>', 'the signal; SIGKILL also stops the services', 'SIGKILL');
}

function withDependencies({ services }: StackState, named: readonly ServiceState[]): ServiceState[] {
  const all = new Set(named);
  for (const one of all) for (const other of services) if (dependsOn(one, other)) all.add(other);
  return [...all];
}

async function stop(context: Context, services: readonly ServiceState[]): Promise<void> {
  for (const group of stopOrder(services)) {
    const names = group.map(({ service }) => service.Spec.Name);
    for (const name of names) print(`Stopping service ${name}`);
    await stopServices(context, names);
  }
}

async function start(
  context: Context,
  before: StackState,
  services: readonly ServiceState[],
  goal: Goal,
): Promise<void> {
  for (const { service } of services) {
    if (service.IsStopped) print(`Starting service ${service.Spec.Name}`);
    await startService(context, service.ID);
  }
  const selected = services.map(({ name }) => name);
  await waitUntil(context, goal, { before, selected, routes: [], signal: new AbortController().signal });
}

async function restart(
  context: Context,
  before: StackState,
  services: readonly ServiceState[],
): Promise<void> {
  const change = (spec: ServiceSpec) => ({
    ...spec,
    TaskTemplate: { ...spec.TaskTemplate, ForceUpdate: (spec.TaskTemplate.ForceUpdate ?? 0) + 1 },
  });
  // A scheduled job waits for its next run.
  for (const { service } of services.filter(({ service }) => !(optionLabel('cron') in service.Spec.Labels))) {
    print(`Restarting service ${service.Spec.Name}`);
    await changeService(context, service.ID, { change });
  }
  // A task would wait forever for a stopped dependency.
  const needed = withDependencies(before, services).filter(
    (one) => services.includes(one) || one.service.IsStopped,
  );
  await start(context, before, needed, 'started');
}

async function kill(context: Context, services: readonly ServiceState[], signal: string): Promise<void> {
  // As with Docker, the restart policy doesn't apply to a container that the user has killed.
  const isFinal = /^(9|(SIG)?KILL)$/i.test(signal);
  await forEach(
    services.map(({ name }) => name),
    async (name) => {
      const state = services.find((one) => one.name === name)!;
      const running = replicasOf(state).filter((replica) => replica.state === 'running');
      if (running.length > 0) print(`Killing service ${state.service.Spec.Name}`);
      await Promise.all(
        running.map(({ task }) =>
          context.client().post(`/containers/${task.ID}/kill`, undefined, { signal, final: String(isFinal) }),
        ),
      );
      if (isFinal) await stopServices(context, [state.service.ID]);
    },
  );
}
