/** Tests that a disconnected manager that has never voted still becomes a voter after it is demoted and promoted again. */
import assert from 'node:assert/strict';
import type { NodeRole } from '../../proto/objects/objects.ts';
import { SimulatedCluster } from './cluster/cluster.ts';
import { differences } from './invariants/converged.ts';
import { scopeOf } from './scope.ts';

const boundMs = 60_000;

/** The first seed with three managers, at least one worker and certificates that don't expire. */
function plainSeed(): number {
  for (let seed = 1; ; seed += 1) {
    const { managers, workers, oldFormat, certificates } = scopeOf({ seed });
    if (managers === 3 && workers > 0 && !oldFormat && !certificates.CAConfig) return seed;
  }
}

describe('simulation: a manager that is demoted and promoted while it is disconnected', () => {
  it('becomes a voter after it reconnects', async () => {
    const cluster = new SimulatedCluster({ seed: plainSeed() });
    await cluster.begin();
    await cluster.pass(1_000);
    const leader = cluster.machine(cluster.leader()!.machine);
    const machine = cluster.machines[3]!;
    const others = cluster.machines.filter((one) => one !== machine);
    const isMember = (): boolean =>
      leader.manager!.manager.raft.status().members.some(({ nodeId }) => nodeId === machine.nodeId);
    const until = async (condition: () => boolean, what: string): Promise<void> =>
      assert.ok(await cluster.passUntil(condition, boundMs), what);
    const give = async (Role: NodeRole): Promise<void> => {
      let isGiven = false;
      const given = cluster.ask(leader, async (manager) => {
        const node = manager.store.get('node', machine.nodeId)!;
        const fields = { Spec: { ...node.Spec, Role } };
        await manager.propose([{ op: 'merge', kind: 'node', id: node.ID, fields }]);
        isGiven = true;
      });
      await until(() => isGiven, `it is to be a ${Role}`);
      await given;
    };

    await give('manager');
    await until(() => machine.manager?.manager.raft.status().leader !== undefined, 'it joins the group');
    for (const other of others) {
      cluster.network.cut(machine.name, other.name);
      cluster.network.cut(other.name, machine.name);
    }
    assert.equal(machine.manager?.manager.raft.status().role, 'learner');
    await give('worker');
    await until(() => !isMember(), 'it is taken out of the group');
    await give('manager');
    // The node's removal notice is lost.
    await cluster.pass(2_000);
    cluster.network.healAll();
    await until(() => isMember() && differences(cluster).length === 0, 'it votes');
    assert.equal(cluster.invariants.violation, undefined);
  });
});
