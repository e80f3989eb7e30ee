/**
 * Injects overload and clock faults. Event loops lag, managers apply their log slowly at startup, clocks jump by up to years and are corrected again,
 * and a service temporarily gets thousands of replicas.
 */
import type { Service } from '../../../proto/objects/objects.ts';
import type { SimulatedCluster } from '../cluster/cluster.ts';
import type { Machine } from '../cluster/machine.ts';
import type { SeededRandom } from '../effects/random.ts';
import { askForService, loadName } from './own-services.ts';

/** The helpers that events/faults.ts provides to the overload faults. */
export interface FaultTools {
  readonly cluster: SimulatedCluster;
  readonly random: SeededRandom;
  readonly note: (machine: Machine, what: string) => void;
  /** Calls `action` after a delay between `leastMs` and `mostMs`, unless the faults have ended by then. */
  readonly later: (leastMs: number, mostMs: number, action: () => void) => void;
}

type Fault = (machine: Machine) => void;

const dayMs = 86_400_000;

/** Returns the faults by kind. Each fault has a weight that sets how often it is chosen. */
export function overloadFaults(tools: FaultTools): Record<string, readonly [weight: number, fault: Fault]> {
  return {
    'late-leader': [10, () => beLateAsLeader(tools)],
    'late-agent': [10, (machine) => beLateAsAgent(tools, machine)],
    'slow-start': [8, (machine) => startSlowly(tools, machine)],
    'clock-jump': [8, (machine) => jumpInTime(tools, machine)],
    'large-service': [tools.cluster.scope.overload?.mostTasks ? 10 : 0, () => growForAWhile(tools)],
  };
}

/** Makes the leader lag by less than an election timeout. A single manager may lag more, because no other manager can be elected. */
function beLateAsLeader({ cluster, random, note, later }: FaultTools): void {
  const leader = cluster.leader();
  if (leader === undefined) return;
  const isAlone = leader.manager.raft.status().members.length === 1;
  const lateMs = (isAlone ? [300, 900, 3_000] : [100, 300, 600])[random.integer(3)]!;
  const machine = cluster.machine(leader.machine);
  note(machine, `the leader handles what arrives up to ${lateMs} ms late`);
  leader.process.beLate(lateMs);
  later(2_000, 15_000, () => {
    note(machine, 'the manager is on time again');
    leader.process.beLate(0);
  });
}

function beLateAsAgent({ random, note, later }: FaultTools, machine: Machine): void {
  const { agent } = machine;
  if (agent === undefined) return;
  const lateMs = [300, 1_000, 3_000][random.integer(3)]!;
  note(machine, `the agent handles what arrives up to ${lateMs} ms late`);
  agent.process.beLate(lateMs);
  later(2_000, 15_000, () => {
    note(machine, 'the agent is on time again');
    agent.process.beLate(0);
  });
}

/** Restarts one manager or all managers. Applying the log may take longer than a read's time limit. */
function startSlowly({ cluster, random, note, later }: FaultTools, machine: Machine): void {
  const restarted = random.integer(2) === 0 ? cluster.machines : [machine];
  const replayMs = [3_000, 8_000, 14_000][random.integer(3)]!;
  for (const one of restarted) {
    if (!one.isManagerRunning) continue;
    note(one, `the manager is killed, and takes ${replayMs} ms to apply its log`);
    one.killManager();
    one.replayMs = replayMs;
    later(300, 2_000, () => cluster.startManager(one));
  }
}

function jumpInTime({ random, note, later }: FaultTools, machine: Machine): void {
  const mostMs = [dayMs, 365 * dayMs, 5 * 365 * dayMs][random.integer(3)]!;
  machine.skewMs = Math.round((random.float() * 2 - 1) * mostMs);
  note(machine, `the clock jumps by ${Math.round(machine.skewMs / 3_600_000)} hours`);
  later(500, 15_000, () => {
    note(machine, 'the clock is right again');
    machine.skewMs = 0;
  });
}

function growForAWhile({ cluster, later }: FaultTools): void {
  const { tasks, mostTasks } = cluster.scope.overload!;
  void askForLoad(cluster, mostTasks!);
  later(2_000, 12_000, () => void askForLoad(cluster, tasks));
}

/** Asks the leader to run the load service with this number of replicas. Callers repeat the request until the service runs. */
export async function askForLoad(cluster: SimulatedCluster, replicas: number): Promise<void> {
  const leader = cluster.leader();
  if (leader === undefined || replicasOfLoad(cluster) === replicas) return;
  const machine = cluster.machine(leader.machine);
  cluster.trace.note(`${machine.name}: is asked for a load of ${replicas} tasks`);
  await askForService(cluster, machine, { name: loadName, replicas }).catch(() => {});
}

/** The number of replicas of the load service in the leader's store. */
export function replicasOfLoad(cluster: SimulatedCluster): number | undefined {
  return loadOf(cluster)?.Spec.Mode.Replicated?.Replicas;
}

export function runningOfLoad(cluster: SimulatedCluster): number {
  const service = loadOf(cluster);
  const tasks = service ? cluster.leader()!.manager.store.find('task', 'service', service.ID) : [];
  return tasks.filter(({ Status }) => Status.State === 'running').length;
}

function loadOf(cluster: SimulatedCluster): Service | undefined {
  return cluster.leader()?.manager.store.find('service', 'name', loadName)[0];
}
