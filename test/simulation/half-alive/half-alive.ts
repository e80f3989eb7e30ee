/**
 * Gives the nodes of a random cluster lasting faults, and finds the services that work once the cluster is at rest.
 * Simulated agents have no kernel, so a model of the self-tests stores their results. The managers, the agents' tasks and all invariants are real.
 */
import type { Change } from '../../../manager/model/change.ts';
import type { View } from '../../../manager/model/view.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import type { SelfTestName } from '../../../proto/objects/self-tests.ts';
import { sameValue } from '../../../proto/objects/spec-normalization.ts';
import { selfHealingLabel } from '../../../proto/options/cluster-settings.ts';
import { SimulatedCluster } from '../cluster/cluster.ts';
import type { Machine } from '../cluster/machine.ts';
import { seededRandom } from '../effects/random.ts';
import { networkOf } from '../events/specs.ts';
import type { Violation } from '../invariants/invariants.ts';
import { DrawnCluster } from '../what-if/drawn-cluster.ts';

const network = networkOf('appnetwork000000000000000' as never, 'app', '10.8.0.0/24');
const roundMs = 5_000;
const rounds = 10;

interface Faults {
  /** The machines whose tasks nobody reaches. */
  readonly deaf: readonly Machine[];
  readonly cuts: readonly (readonly Machine[])[];
  readonly failStarts: readonly Machine[];
  /** If set, the tests report the deaf machines and the cuts, but all packets arrive. */
  readonly areImagined: boolean;
  /** The round in which the leader restarts, if the run has that many. */
  readonly restartRound: number;
}

export interface Outcome {
  /** The services that every machine with a working network reaches. */
  readonly reachable: readonly string[];
  readonly violation: Violation | undefined;
}

export async function playHalfAlive(
  seed: number,
  hasReactions: boolean,
  show?: (line: string) => void,
): Promise<Outcome> {
  const cluster = new SimulatedCluster({ seed, whatIf: true, ...(show && { show }) });
  const drawn = new DrawnCluster(cluster);
  await cluster.begin();
  await drawn.propose(() => [{ op: 'create', kind: 'network', object: network }]);
  await drawn.deploy(onNetwork);
  await drawn.propose((view) => [selfHealing(view, hasReactions)]);
  const faults = drawFaults(cluster);
  for (const { engine } of faults.failStarts) engine.startFailure = 'no runtime';
  for (let round = 0; round < rounds; round += 1) {
    const hosts = new Set(drawn.working().flat());
    await drawn.propose((view) =>
      cluster.machines.flatMap((machine) => report(cluster, view, machine, failures(machine, faults, hosts))),
    );
    if (round === faults.restartRound) restartLeader(cluster);
    await cluster.pass(roundMs);
  }
  await drawn.rest();
  const working = drawn.working();
  const isReachable = (at: number) =>
    cluster.machines.every((from) => working[at]!.some((to) => reaches(from, cluster.machine(to), faults)));
  return {
    reachable: drawn.services.filter((_, at) => isReachable(at)).map(({ Spec }) => Spec.Name),
    violation: cluster.invariants.violation,
  };
}

function onNetwork(spec: ServiceSpec): ServiceSpec {
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, Networks: [{ Target: network.ID }] } };
}

function selfHealing(view: View, isOn: boolean): Change {
  const { ID: id, Spec } = view.cluster()!;
  const Labels = { ...Spec.Labels, [selfHealingLabel]: String(isOn) };
  return { op: 'merge', kind: 'cluster', id, fields: { Spec: { ...Spec, Labels } } };
}

function drawFaults({ seed, machines }: SimulatedCluster): Faults {
  const { integer } = seededRandom(seed + 0x7d000000);
  const machine = () => machines[integer(machines.length)]!;
  const some = <Item>(draw: () => Item) => Array.from({ length: integer(3) }, draw);
  return {
    deaf: some(machine),
    cuts: some(() => [machine(), machine()]),
    failStarts: some(machine).slice(integer(2)),
    areImagined: integer(4) === 0,
    restartRound: integer(rounds),
  };
}

function isCut(one: Machine, other: Machine, { cuts }: Faults): boolean {
  return one !== other && cuts.some((ends) => ends.includes(one) && ends.includes(other));
}

/** A deaf machine's own clients don't count. */
function reaches(from: Machine, to: Machine, faults: Faults): boolean {
  if (faults.areImagined || faults.deaf.includes(from)) return true;
  return !faults.deaf.includes(to) && !isCut(from, to, faults);
}

/** Like a real node, it tests only its paths to the `hosts` that have a task, and its starts only after one has failed. */
function failures(machine: Machine, faults: Faults, hosts: ReadonlySet<string>): [SelfTestName, string][] {
  const unreached = [...new Set(faults.cuts.flat())].filter(
    (other) => hosts.has(other.name) && isCut(machine, other, faults),
  );
  const found = unreached.map(({ nodeId }): [SelfTestName, string] => ['path', nodeId]);
  if (faults.deaf.includes(machine)) found.push(['settings', '']);
  if (machine.engine.failedStarts > 0) found.push(['start', '']);
  return found;
}

function report(
  { clock }: SimulatedCluster,
  view: View,
  { nodeId: id }: Machine,
  failed: readonly [SelfTestName, string][],
): Change[] {
  const stored = view.get('node', id)!.FailedTests ?? [];
  const FailedTests = failed.map(
    ([Test, Subject]) =>
      stored.find((one) => one.Test === Test && one.Subject === Subject) ?? {
        ...{ Test, Subject, Detail: '' },
        Since: new Date(clock.now()).toISOString(),
      },
  );
  return sameValue(FailedTests, stored) ? [] : [{ op: 'merge', kind: 'node', id, fields: { FailedTests } }];
}

function restartLeader(cluster: SimulatedCluster): void {
  const leader = cluster.machine(cluster.leader()!.machine);
  leader.killManager();
  cluster.startManager(leader);
}
