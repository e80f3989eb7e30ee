/** Says where the services of a Docker Swarm or of a Shoal cluster run. In: the objects that both APIs return. Out: slots and their hosts. Pure. */
import type { ImportedTask } from '../../../proto/api/stacks.ts';
import {
  compareTaskStates,
  currentTask,
  hasRunningContainer,
  isActive,
  isLive,
} from '../../../proto/objects/task-state.ts';
import type { SourceSwarm, SourceTask } from '../../import/import-plan.ts';

export type Workload = Pick<SourceSwarm, 'services' | 'tasks' | 'nodes'>;
export type SourceService = SourceSwarm['services'][number];

export interface Slot {
  /** Undefined in a global service. */
  readonly number: number | undefined;
  readonly task: SourceTask;
  /** Where the slot's task runs, or where the slot last had a container. */
  readonly hostname: string | undefined;
}

export interface ServiceLayout {
  /** The number of tasks that run and are healthy. It is 0 for a job. */
  readonly running: number;
  /** The host of each replica, or null if it has had none. Only a replicated service whose tasks have not all ended has this list. */
  readonly hosts?: readonly (string | null)[];
  /** The service's own constraints on node.id, which an undo must tell from those that it sets. */
  readonly idConstraints?: readonly string[];
}

export type Layout = Readonly<Record<string, ServiceLayout>>;

/** Returns the slots that are in use or have ended by themselves, in the order of their numbers. */
export function slotsOf({ tasks, nodes }: Workload, { ID, Spec, JobStatus }: SourceService): Slot[] {
  const isGlobal = !Spec.Mode.Replicated && !Spec.Mode.ReplicatedJob;
  const own = tasks
    .filter(
      (task) =>
        task.ServiceID === ID && (task.JobIteration?.Index ?? 0) === (JobStatus?.JobIteration.Index ?? 0),
    )
    .sort((a, b) => Date.parse(a.CreatedAt) - Date.parse(b.CreatedAt));
  return [...Map.groupBy(own, (task) => (isGlobal ? task.NodeID : (task.Slot ?? 0))).values()]
    .flatMap((history) => {
      const task =
        history.findLast((one) => isActive(one) && hasRunningContainer(one)) ?? currentTask(history);
      if (!task || !(isLive(task) || stateOf(task))) return [];
      const used = stateOf(task)
        ? task
        : history.findLast(({ Status }) => Status.ContainerStatus?.ContainerID);
      const hostname = nodes.find((node) => node.ID === used?.NodeID)?.Description.Hostname;
      return { number: isGlobal ? undefined : (task.Slot ?? 0), task, hostname };
    })
    .sort((a, b) => (a.number ?? 0) - (b.number ?? 0))
    .slice(0, Spec.Mode.Replicated?.Replicas);
}

/** Undefined for a task that waits, because it says nothing about where the data is. */
function stateOf(task: SourceTask): ImportedTask['State'] {
  const { State } = task.Status;
  return hasRunningContainer(task)
    ? 'running'
    : State === 'complete' || State === 'failed'
      ? State
      : undefined;
}

export function usesSlotNumber({ Spec }: SourceService): boolean {
  return JSON.stringify(Spec.TaskTemplate.ContainerSpec ?? {}).includes('.Task.Slot');
}

/** Replicas are numbered without gaps, as they will be after an undo. */
export function importedTasks(workload: Workload): ImportedTask[] {
  return workload.services.flatMap((service) =>
    slotsOf(workload, service).flatMap(({ number, task, hostname: Hostname }, index) => {
      const Slot = service.Spec.Mode.Replicated ? index + 1 : number;
      const State = stateOf(task);
      return Hostname && State
        ? { Service: service.Spec.Name, Hostname, State, ...(Slot !== undefined && { Slot }) }
        : [];
    }),
  );
}

export function layoutOf(workload: Workload): Layout {
  const layouts = workload.services.map((service) => {
    const slots = slotsOf(workload, service);
    const running = service.JobStatus
      ? 0
      : slots.filter(({ task }) => task.Status.State === 'running').length;
    const replicas = slots.some(({ task }) => isLive(task)) ? service.Spec.Mode.Replicated?.Replicas : 0;
    const hosts = Array.from({ length: replicas ?? 0 }, (_, index) => slots[index]?.hostname ?? null);
    const idConstraints = constraintsOf(service).filter(isNodeIdConstraint);
    // Sorted hosts need fewer rounds in startRounds.
    return [
      service.Spec.Name,
      {
        running,
        ...(replicas && { hosts: usesSlotNumber(service) ? hosts : hosts.sort() }),
        ...(idConstraints.length > 0 && { idConstraints }),
      },
    ];
  });
  return Object.fromEntries(layouts);
}

/** Returns the services that run fewer tasks than in `before`, unless they have been scaled down or removed since. */
export function lackingServices(workload: Workload, before: Layout): string[] {
  const now = layoutOf(workload);
  return workload.services.flatMap(({ Spec: { Name, Mode } }) => {
    const wanted = Math.min(before[Name]?.running ?? 0, Mode.Replicated?.Replicas ?? Infinity);
    return now[Name]!.running < wanted ? `${Name} (${now[Name]!.running}/${wanted})` : [];
  });
}

function assignedReplicas(workload: Workload, service: SourceService): number {
  return slotsOf(workload, service).filter(
    ({ task }) => isLive(task) && compareTaskStates(task.Status.State, 'assigned') >= 0,
  ).length;
}

function startedReplicas(workload: Workload, service: SourceService): number {
  return slotsOf(workload, service).filter(({ task }) => isLive(task) && hasRunningContainer(task)).length;
}

/** Returns the services that an undo has to start. If an earlier undo `hasScaled` them, one with other replicas was scaled by the user. */
export function stoppedServices(
  workload: Workload,
  layout: Layout,
  { hasScaled }: { readonly hasScaled: boolean },
): SourceService[] {
  return workload.services.filter((service) => {
    const replicas = layout[service.Spec.Name]?.hosts?.length ?? 0;
    if (hasScaled && service.Spec.Mode.Replicated?.Replicas !== replicas) return false;
    return assignedReplicas(workload, service) < replicas;
  });
}

/** Returns the hosts that may have the service's data, or none if a replica has never run. */
function hostsWithData({ Spec }: SourceService, layout: Layout): Set<string | null> {
  const hosts = new Set(layout[Spec.Name]?.hosts);
  return Spec.TaskTemplate.ContainerSpec?.Mounts?.length && !hosts.has(null) ? hosts : new Set();
}

/** Docker Swarm replaces a failed task on any node, so an undo limits a service with data to its hosts until everything runs. */
export function undoConstraints(service: SourceService, layout: Layout, nodes: Workload['nodes']): string[] {
  const hosts = hostsWithData(service, layout);
  return nodes
    .filter(({ Description }) => hosts.size > 0 && !hosts.has(Description.Hostname))
    .map(({ ID }) => `node.id!=${ID}`);
}

/** Returns the service's constraints with `added` in place of those that an undo has set before. */
export function withUndoConstraints(
  service: Pick<SourceService, 'Spec'>,
  layout: Layout,
  added: readonly string[],
): string[] {
  const { idConstraints = [] } = layout[service.Spec.Name] ?? {};
  const own = constraintsOf(service).filter((one) => !isNodeIdConstraint(one) || idConstraints.includes(one));
  return [...own, ...added.filter((one) => !own.includes(one))];
}

function constraintsOf({ Spec }: Pick<SourceService, 'Spec'>): readonly string[] {
  return Spec.TaskTemplate.Placement?.Constraints ?? [];
}

function isNodeIdConstraint(constraint: string): boolean {
  return /^\s*node\.id\b/i.test(constraint);
}

/**
 * Returns the services that keep `round` from ending. Constraints can't tie each replica to a different host, so those with data on several
 * hosts are `required`: their containers must run before another node accepts tasks.
 */
export function awaitedServices(workload: Workload, layout: Layout, { replicas }: Round) {
  const required: string[] = [];
  const wanted: string[] = [];
  for (const service of workload.services) {
    const { Name } = service.Spec;
    const replicasInRound = replicas.get(Name);
    if (!replicasInRound) continue;
    const { running, hosts = [] } = layout[Name]!;
    const wasHealthy = running === hosts.length;
    const hasDataOnSeveralHosts = hostsWithData(service, layout).size > 1;
    if (wasHealthy && hasDataOnSeveralHosts && startedReplicas(workload, service) < replicasInRound)
      required.push(Name);
    const hasRun = hosts.some(Boolean);
    if (hasRun && assignedReplicas(workload, service) < replicasInRound) wanted.push(Name);
  }
  return { required, wanted };
}

export interface Round {
  readonly hostname: string;
  /** The new number of replicas of each service that grows in this round. */
  readonly replicas: ReadonlyMap<string, number>;
}

/**
 * Docker Swarm would start a stopped replica on any node, where it finds an empty or older volume. So in each round, only one node accepts
 * tasks, and the services whose next replicas belong there are scaled up. `active` are the hosts that may get tasks.
 */
export function startRounds(layout: Layout, names: readonly string[], active: readonly string[]): Round[] {
  const hostsOf = (name: string) =>
    layout[name]!.hosts!.map((host) => (active.includes(host ?? '') ? host : null));
  const left = new Map(names.map((name) => [name, hostsOf(name)]));
  const rounds: Round[] = [];
  while (left.size > 0) {
    const hostname = [...left.values()].map((hosts) => hosts.find(Boolean)).find(Boolean) ?? active[0]!;
    const replicas = new Map<string, number>();
    for (const [name, hosts] of left) {
      const other = hosts.findIndex((host) => host !== null && host !== hostname);
      hosts.splice(0, other < 0 ? hosts.length : other);
      if (other !== 0) replicas.set(name, layout[name]!.hosts!.length - hosts.length);
      if (hosts.length === 0) left.delete(name);
    }
    rounds.push({ hostname, replicas });
  }
  return rounds;
}
