/** Fetches the services of a project's stack with their tasks, and describes their state in Compose's terms. */

import type { ServiceProgress } from '../../../proto/api/progress.ts';
import { nameInStack } from '../../../proto/api/stacks.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import { type ClusterNode, type Service, stackLabel } from '../../../proto/objects/objects.ts';
import { isPaused } from '../../../proto/objects/service.ts';
import { currentTask, hasRunningContainer, isTerminal } from '../../../proto/objects/task-state.ts';
import { isOneOff, serviceOption } from '../../../proto/options/service-options.ts';
import { isSidecarOf } from '../../../proto/options/shared-network.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { naturalOrder } from '../../../proto/syntax/natural-order.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Context } from '../../client/command-context.ts';
import type { Project } from '../../compose/project/project.ts';
import { fetchTasks, type ListedTask } from '../../output/task-table.ts';
import { UsageError } from '../../usage-error.ts';
import { fetchProgress } from '../progress/wait.ts';
import { fetchServices } from '../service/service.ts';
import { ComposePlugin, givenName, type ProjectFlags, stackNameOf } from './compose-plugin.ts';
import { requireOwnProject } from './project-inputs.ts';

export interface ServiceState {
  /** The service's name in the project. */
  readonly name: string;
  readonly service: Service;
  readonly tasks: readonly ListedTask[];
  readonly progress: ServiceProgress;
  readonly nodes: readonly ClusterNode[];
  /** The names of the services that it depends on, as deployed or in the files. A deploy with --no-deps may have left some out. */
  readonly needs: readonly string[];
}

export interface StackState {
  readonly name: string;
  /** When the managers reported this state, by their clock. */
  readonly at: string;
  readonly services: readonly ServiceState[];
  readonly nodes: readonly ClusterNode[];
}

/** A stack that does not exist has no services. */
export async function fetchStack(context: Context, name: string, project?: Project): Promise<StackState> {
  const client = context.client();
  const label = `label=${stackLabel}=${name}`;
  const [listed, { At, Services }, all, nodes] = await Promise.all([
    fetchServices(context, [label]),
    fetchProgress(context, { stack: name }),
    fetchTasks(client, [label]),
    client.get<ClusterNode[]>('/nodes'),
  ]);
  const services = listed.filter(({ Spec }) => !isOneOff(Spec));
  const nameOf = ({ Spec }: Service) => nameInStack(name, Spec);
  const stateOf = (service: Service): ServiceState | [] => {
    const progress = Services.find(({ ID }) => ID === service.ID);
    // The service may have been created or removed a moment ago.
    if (!progress) return [];
    const tasks = all.filter(({ ServiceID }) => ServiceID === service.ID);
    const key = nameOf(service);
    const deployed = serviceOption(service.Spec.Labels, 'dependsOn').map((one) => `${name}_${one.service}`);
    return {
      name: key,
      needs: [
        ...services.filter(({ Spec }) => deployed.includes(Spec.Name)).map(nameOf),
        ...Object.keys(project?.services[key]?.depends_on ?? {}),
      ],
      service,
      tasks,
      nodes,
      progress,
    };
  };
  return { name, at: At, services: services.flatMap(stateOf), nodes };
}

/** Returns the services that the compose file calls `names`, or all services when `names` is empty. */
export function servicesNamed(stack: StackState, names: readonly string[]): readonly ServiceState[] {
  const missing = names.find((name) => !stack.services.some((one) => one.name === name));
  if (missing !== undefined) {
    throw new ShoalError(
      'not-found',
      `stack ${stack.name} has no service ${missing}: \`${shoal} compose ps --all\` lists its services`,
    );
  }
  return stack.services.filter(({ name }) => names.length === 0 || names.includes(name));
}

/** Whether the service runs in the network of one of `others`, and so can't run without it. */
export function usesNetworkOf({ service }: ServiceState, others: readonly ServiceState[]): boolean {
  return others.some((other) => isSidecarOf(service.Spec.Labels, other.service.Spec));
}

/** Fetches a deployed service of the project, with the replica `index` or else with all replicas. */
export async function fetchReplicas(context: Context, flags: ProjectFlags, name: string, index?: number) {
  const service = servicesNamed(await fetchStack(context, await stackNameOf(context, flags)), [name])[0]!;
  return { service, replicas: index === undefined ? replicasOf(service) : [replicaAt(service, index)] };
}

/** Fetches the project's stack and the services that a command names. As with Compose, a service of the files need not be deployed. */
export async function selectServices(context: Context, flags: ProjectFlags, names: readonly string[]) {
  const given = await givenName(context, flags);
  const plugin = given === undefined ? new ComposePlugin(context, flags) : undefined;
  const project = await plugin?.project();
  const [stack] = await Promise.all([
    fetchStack(context, given ?? project!.name, project),
    plugin && requireOwnProject(context, plugin, project!.name),
  ]);
  const missing = names.filter((name) => !stack.services.some((one) => one.name === name));
  const inFiles = (missing.length > 0 && (await plugin?.withAllProfiles())?.services) || {};
  const wanted = names.filter((name) => !missing.includes(name) || !Object.hasOwn(inFiles, name));
  return {
    plugin,
    project,
    stack,
    named: wanted.length === 0 && names.length > 0 ? [] : servicesNamed(stack, wanted),
  };
}

export const containerStates = ['created', 'running', 'restarting', 'exited', 'unknown'] as const;

export function hasExited(task: ListedTask | undefined): boolean {
  return task !== undefined && isTerminal(task.Status.State);
}

/** Whether only a forced update starts the service again. That applies to jobs, and to a release that has never worked. */
export function needsNewRun({ service, progress: { Exited, Total, IsJob } }: ServiceState): boolean {
  return Exited > 0 && (IsJob || (Exited === Total && isPaused(service)));
}

/** Returns a note if the task's node is down, which the task's last known state doesn't show. */
export function lostReason(task: ListedTask, nodes: readonly ClusterNode[]): string | undefined {
  const node = hasExited(task) ? undefined : nodes.find(({ ID }) => ID === task.NodeID);
  return node?.Status.State === 'down' ? `node ${nodeName(node)} is down` : undefined;
}

/** Whether a service has no image digest and all its tasks are rejected or waiting. This happens after a deploy without a registry login. */
export function lacksImage({ services }: StackState, name: string): boolean {
  const { service, tasks = [] } = services.find((one) => one.name === name) ?? {};
  if (!service || service.Spec.TaskTemplate.ContainerSpec.Image.includes('@')) return false;
  return (
    tasks.some(({ Status }) => Status.State === 'rejected') &&
    tasks.every(({ Status }) => !Status.ContainerStatus?.ContainerID)
  );
}

export interface Replica {
  /** The replica's number, from 1. Replicas of a global service are numbered in the order of their nodes' ids. */
  readonly index: number;
  /** The replica's running task. If no task is running, this is the slot's current task. */
  readonly task: ListedTask;
  readonly state: (typeof containerStates)[number];
}

/** Returns one row for each replica, matching Compose's one container for each replica. */
export function replicasOf({ service, tasks, nodes }: ServiceState): Replica[] {
  // A completed task of a job's earlier run is still active, and would hide the failure of the last run.
  const lastRun = tasks.reduce((last, { JobIteration }) => Math.max(last, JobIteration?.Index ?? 0), 0);
  const ofLastRun = tasks
    .filter((task) => (task.JobIteration?.Index ?? 0) === lastRun || hasRunningContainer(task))
    .filter(({ DesiredState }) => DesiredState !== 'remove')
    .sort((left, right) => Date.parse(left.CreatedAt) - Date.parse(right.CreatedAt));
  return [...Map.groupBy(ofLastRun, (task) => indexOf(service, task) ?? task.NodeID ?? '')]
    .sort(([a], [b]) => naturalOrder(String(a), String(b)))
    .map(([key, all], at) => {
      const current = currentTask(all)!;
      const before = all[all.indexOf(current) - 1];
      // Prefer a task that still runs, even if it is stopping, because commands need a container.
      const running = all.findLast(
        (task) => hasRunningContainer(task) && lostReason(task, nodes) === undefined,
      );
      const hasRun = hasExited(before) || current.Status.RestartCount !== undefined;
      const waiting = lostReason(current, nodes) ? 'unknown' : hasRun ? 'restarting' : 'created';
      const state = running ? 'running' : hasExited(current) ? 'exited' : waiting;
      return { index: typeof key === 'number' ? key : at + 1, task: running ?? current, state };
    });
}

/** Returns a task's replica number, or undefined for a global service. A job's slots are numbered from 0. */
export function indexOf({ Spec: { Mode } }: Service, task: ListedTask): number | undefined {
  return Mode.ReplicatedJob ? (task.Slot ?? 0) + 1 : task.Slot;
}

export function parseIndex(text: string): number {
  if (/^[1-9]\d*$/.test(text)) return Number(text);
  throw new UsageError(`--index "${text}": write the number of a replica, starting with 1`);
}

export function replicaAt(state: ServiceState, index: number): Replica {
  const replica = replicasOf(state).find((one) => one.index === index);
  if (replica) return replica;
  throw new ShoalError(
    'not-found',
    `service ${state.name} has no replica ${index}: \`${shoal} compose ps --all\` lists its replicas`,
  );
}

export function notRunning({ name, service }: ServiceState): ShoalError {
  const advice = service.IsStopped
    ? `it is stopped. To start it, run: ${shoal} compose start ${name}`
    : `see \`${shoal} service why ${service.Spec.Name}\``;
  return new ShoalError('conflict', `service ${name} is not running: ${advice}`);
}

/** Groups the services that can stop together. As with Compose, a service stops only after the services that depend on it. */
export function stopOrder(services: readonly ServiceState[]): ServiceState[][] {
  const first = services.filter((one) => !services.some((other) => other.needs.includes(one.name)));
  if (first.length === 0) return services.length > 0 ? [[...services]] : [];
  return [first, ...stopOrder(services.filter((one) => !first.includes(one)))];
}

/** Returns the stack as it is after the command has stopped some of its services. */
export function withStopped(stack: StackState, stopped: readonly ServiceState[]): StackState {
  const marked = (state: ServiceState): ServiceState =>
    stopped.includes(state) ? { ...state, service: { ...state.service, IsStopped: true } } : state;
  return { ...stack, services: stack.services.map(marked) };
}
