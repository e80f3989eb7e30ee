/** Tests that draining a node of a simulated cluster moves a service and its dependency together. */
import assert from 'node:assert/strict';
import type { Manager } from '../../manager/manager.ts';
import { createServiceChanges } from '../../manager/model/services/service-changes.ts';
import { drainPatienceMs } from '../../manager/orchestrator/relocation.ts';
import type { Store } from '../../manager/store/store.ts';
import { newId } from '../../proto/objects/ids.ts';
import type { NodeSpec, ServiceSpec, Task } from '../../proto/objects/objects.ts';
import { isTerminal } from '../../proto/objects/task-state.ts';
import { SimulatedCluster } from './cluster/cluster.ts';
import { scopeOf } from './scope.ts';

const boundMs = 120_000;
const second = 1e9;

/** Returns the first seed, starting at `from`, whose run has at least two workers and certificates that don't expire. */
function seedFrom(from: number): number {
  for (let seed = from; ; seed += 1) {
    const { workers, oldFormat, certificates } = scopeOf({ seed });
    if (workers >= 2 && oldFormat === undefined && certificates.CAConfig === undefined) return seed;
  }
}

function spec(Name: string, constraints: string[], over: Partial<ServiceSpec> = {}): ServiceSpec {
  return {
    Name,
    Labels: {},
    TaskTemplate: {
      ContainerSpec: { Image: 'web:1', StopGracePeriod: second },
      Placement: { Constraints: constraints },
      RestartPolicy: { Condition: 'any', Delay: second },
    },
    Mode: { Replicated: { Replicas: 1 } },
    ...over,
  };
}

function running(store: Store, name: string): Task[] {
  const [service] = store.find('service', 'name', name);
  const tasks = service ? store.find('task', 'service', service.ID) : [];
  return tasks.filter((task) => task.DesiredState === 'running' && task.Status.State === 'running');
}

/** Sends a request to the leader and waits for the response. */
async function ask(cluster: SimulatedCluster, work: (manager: Manager) => Promise<unknown>): Promise<void> {
  let outcome: Promise<unknown> | undefined;
  const asked = cluster.ask(cluster.machine(cluster.leader()!.machine), work);
  const isOver = () => {
    outcome = asked;
  };
  asked.then(isOver, isOver);
  assert.ok(await cluster.passUntil(() => outcome !== undefined, boundMs));
  await outcome;
}

/** Sets the availability of the nodes that `isMeant` selects. */
function setNodes(
  cluster: SimulatedCluster,
  Availability: NodeSpec['Availability'],
  isMeant: (id: string) => boolean,
): Promise<void> {
  return ask(cluster, (manager) =>
    manager.propose(
      manager.store
        .list('node')
        .filter(({ ID }) => isMeant(ID))
        .map((node) => ({
          op: 'update',
          kind: 'node',
          object: { ...node, Spec: { ...node.Spec, Availability } },
        })),
    ),
  );
}

describe('simulation: draining the node of a service and its dependency', () => {
  for (const [what, isBound] of [
    ['moves both to other nodes', false],
    ['moves the service when its dependency can run nowhere else', true],
  ] as const) {
    it(what, async () => {
      for (const from of [1, 1_000, 2_000]) {
        const cluster = new SimulatedCluster({ seed: seedFrom(from) });
        await cluster.begin();
        const { nodeId } = cluster.machines.at(-1)!;
        const store = () => cluster.leader()!.manager.store;
        await setNodes(cluster, 'pause', (id) => id !== nodeId);
        const db = spec('db', isBound ? [`node.id==${nodeId}`] : []);
        const web = spec('web', [], {
          Labels: { 'shoal.depends-on': 'db:service_healthy' },
          Mode: { Replicated: { Replicas: 2 } },
        });
        await ask(cluster, (manager) =>
          manager.propose(
            [db, web].flatMap(
              (one) => createServiceChanges(one, cluster.clock.now(), () => newId(cluster.random)).changes,
            ),
          ),
        );
        assert.ok(await cluster.passUntil(() => running(store(), 'web').length === 2, boundMs));
        await setNodes(cluster, 'active', (id) => id !== nodeId);
        // Pulling images takes longer than the drain timeout, so the dependency stops before the other tasks are prepared.
        if (isBound) for (const { engine } of cluster.machines) engine.slowdownMs = drainPatienceMs;
        await setNodes(cluster, 'drain', (id) => id === nodeId);
        const isEmpty = () =>
          store()
            .find('task', 'node', nodeId)
            .every((task) => isTerminal(task.Status.State));
        const isMoved = () => isEmpty() && running(store(), 'web').length === 2;
        assert.ok(await cluster.passUntil(isMoved, boundMs), 'the node does not become empty');
        assert.equal(running(store(), 'db').length, isBound ? 0 : 1);
        assert.equal(cluster.invariants.violation, undefined);
      }
    });
  }
});
