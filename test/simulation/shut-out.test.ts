/** Tests nodes whose certificates expire while they are offline, in clusters that don't allow late re-enrolment. */
import assert from 'node:assert/strict';
import { SimulatedCluster } from './cluster/cluster.ts';
import type { Machine } from './cluster/machine.ts';
import { scopeOf } from './scope.ts';

const strictMs = 2_000;
const boundMs = 60_000;

/** Returns the first seed with three managers and with certificates that expire. An expired certificate can be renewed only for a short time. */
function strictSeed(): { seed: number; lifeMs: number } {
  for (let seed = 1; ; seed += 1) {
    const { managers, oldFormat, certificates } = scopeOf({ seed });
    if (managers !== 3 || oldFormat !== undefined || !certificates.Labels) continue;
    return { seed, lifeMs: certificates.CAConfig!.NodeCertExpiry! / 1e6 };
  }
}

describe('simulation: certificates that expire while a node is away', () => {
  const { seed, lifeMs } = strictSeed();
  let cluster: SimulatedCluster;
  let machine: Machine;

  beforeEach(async () => {
    cluster = new SimulatedCluster({ seed });
    await cluster.begin();
    await cluster.pass(500);
    machine = cluster.machines.find(({ name }) => name !== cluster.leader()?.machine && name <= 'm3')!;
  });

  const isVoter = (): boolean => {
    const members = cluster.leader()?.manager.raft.status().members ?? [];
    return members.some((member) => member.nodeId === machine.nodeId && !member.isLearner);
  };
  const isReady = (): boolean =>
    cluster.leader()?.manager.store.get('node', machine.nodeId)?.Status.State === 'ready';

  it('an agent is not refused when the manager on its node was down too, because that manager issues the agent’s certificate', async () => {
    const { nodeId } = machine;
    machine.killManager();
    machine.killAgent(() => false);
    await cluster.pass(lifeMs + strictMs + 5_000);
    cluster.startAgent(machine);
    await cluster.pass(3_000);
    assert.equal(machine.refusal, undefined);
    cluster.startManager(machine);
    assert.ok(
      await cluster.passUntil(() => isVoter() && isReady(), boundMs),
      'it is not part of the cluster again',
    );
    assert.equal(machine.nodeId, nodeId);
    assert.equal(cluster.invariants.violation, undefined);
  });

  it('a manager that lost its disk and returns too late joins as a new node', async () => {
    const { nodeId } = machine;
    machine.isOff = true;
    machine.killAgent(() => false);
    await machine.wipe();
    await cluster.pass(lifeMs + strictMs + 5_000);
    machine.isOff = false;
    await cluster.pass(1_000);
    assert.equal(machine.hasLog, false, 'it was admitted with a certificate that has expired');
    cluster.startAgent(machine);
    assert.ok(
      await cluster.passUntil(() => machine.nodeId !== nodeId && isReady(), boundMs),
      'it is not part of the cluster again',
    );
    const isGone = (): boolean => {
      const { store, raft } = cluster.leader()!.manager;
      return (
        store.get('node', nodeId) === undefined &&
        raft.status().members.every((member) => member.nodeId !== nodeId)
      );
    };
    assert.ok(await cluster.passUntil(isGone, boundMs), 'the old node still exists');
    assert.equal(cluster.invariants.violation, undefined);
  });
});
