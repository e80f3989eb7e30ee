/**
 * The processes of an overloaded cluster: a manager with the daemon's settings, or many agents with simulated
 * engines.
 */
import { realClock, realRandom } from '../../../cli/runtime.ts';
import { newNode } from '../../../manager/ca/bootstrap.ts';
import type { Change } from '../../../manager/model/change.ts';
import { createServiceChanges } from '../../../manager/model/services/service-changes.ts';
import type { Store } from '../../../manager/store/store.ts';
import { asId, type NodeId, newId } from '../../../proto/objects/ids.ts';
import { ManagersOnPorts } from '../../manager/managers-on-ports.ts';
import { serveOrders } from '../child-process.ts';
import type { ClusterState, ManagerOrder } from './overload-cluster.ts';
import { type AgentsOrder, type NodeOfBench, SimulatedAgents } from './simulated-agents.ts';

const certificatesAtOnce = 20;

class ManagerUnderLoad {
  readonly #managers: ManagersOnPorts;
  readonly #store: Store;
  /** Nodes that were marked down, with the reason. */
  readonly #down = new Map<string, string>();
  #tasksCreated = 0;

  constructor(managers: ManagersOnPorts) {
    this.#managers = managers;
    this.#store = managers.leader().manager.store;
    this.#store.onCommit((commit) => {
      if (commit.kind !== 'changed') return;
      for (const event of commit.events) {
        if (event.kind === 'task' && event.op === 'create') this.#tasksCreated += 1;
        if (event.kind === 'node' && event.object.Status.State === 'down') {
          this.#down.set(event.object.ID, event.object.Status.Message ?? '');
        }
      }
    });
  }

  async carryOut(order: ManagerOrder): Promise<unknown> {
    switch (order.kind) {
      case 'nodes':
        return this.#makeNodes(order.count);
      case 'service':
        return this.#makeService(order.replicas);
      case 'state':
        return this.#state(new Set(order.lost));
      case 'block':
        return this.#block(order.ms);
      case 'stop':
        return this.#managers.close();
    }
  }

  async #makeNodes(count: number): Promise<NodeOfBench[]> {
    const made: NodeOfBench[] = [];
    const tlsInfo = this.#store.cluster()!.TLSInfo;
    while (made.length < count) {
      const names = Array.from(
        { length: Math.min(certificatesAtOnce, count - made.length) },
        (_, at) => `bench${made.length + at}`,
      );
      const nodes = await Promise.all(
        names.map(async (nodeId) => ({
          nodeId,
          identity: await this.#managers.certificate(nodeId, 'worker'),
        })),
      );
      const changes = nodes.map(({ nodeId, identity }): Change => {
        const object = newNode({
          ...{ nodeId: asId<NodeId>(nodeId), role: 'worker', availability: 'active', tlsInfo },
          ...{ requestPem: nodeId, certificatePem: identity.certificatePem },
        });
        return { op: 'create', kind: 'node', object };
      });
      await this.#managers.leader().manager.propose(changes);
      made.push(...nodes);
    }
    return made;
  }

  async #makeService(replicas: number): Promise<void> {
    const spec = {
      Name: `web${this.#store.count('service')}`,
      Labels: {},
      TaskTemplate: { ContainerSpec: { Image: 'web:1' } },
      Mode: { Replicated: { Replicas: replicas } },
    };
    const { changes } = createServiceChanges(spec, realClock.now(), () => newId(realRandom));
    await this.#managers.leader().manager.propose(changes);
  }

  #state(lost: ReadonlySet<string>): ClusterState {
    const tasks = this.#store.list('task').filter(({ DesiredState }) => DesiredState === 'running');
    const onLiving = tasks.filter(({ NodeID }) => NodeID !== undefined && !lost.has(NodeID));
    const { user, system } = process.cpuUsage();
    return {
      address: this.#managers.seats[0]!.address,
      ready: this.#store.list('node').filter(({ Status }) => Status.State === 'ready').length,
      everDown: this.#down,
      tasksCreated: this.#tasksCreated,
      running: onLiving.filter(({ Status }) => Status.State === 'running').length,
      onLost: tasks.length - onLiving.length,
      processorMs: (user + system) / 1000,
    };
  }

  /** Blocks the event loop, like a long synchronous computation. */
  async #block(ms: number): Promise<void> {
    const end = performance.now() + ms;
    while (performance.now() < end);
  }
}

if (process.argv[2] === 'manager') {
  const manager = new ManagerUnderLoad(await ManagersOnPorts.form(1));
  serveOrders((order: ManagerOrder) => manager.carryOut(order));
} else {
  const agents = new SimulatedAgents();
  serveOrders((order: AgentsOrder) => agents.carryOut(order));
}
process.send?.({ value: 'ready' });
