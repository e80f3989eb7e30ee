/** Tests a stack from its compose file to assigned tasks, through the leader's loop. */
import assert from 'node:assert/strict';
import { allocate, networkReconciler } from '../../../manager/allocator/allocator.ts';
import { ReconcileLoop } from '../../../manager/leader/reconcile-loop.ts';
import type { Change } from '../../../manager/model/change.ts';
import { reconcilers } from '../../../manager/orchestrator/orchestrator.ts';
import { schedulerReconciler } from '../../../manager/scheduler/scheduler.ts';
import { planStack } from '../../../manager/stack/plan.ts';
import { removeStack } from '../../../manager/stack/removal.ts';
import { Store } from '../../../manager/store/store.ts';
import { type Id, type NewId, newId } from '../../../proto/objects/ids.ts';
import { engineIdLabel } from '../../../proto/objects/node-labels.ts';
import type { Task } from '../../../proto/objects/objects.ts';
import { delay, silentLog } from '../../../proto/runtime/runtime.ts';
import { compile, web } from '../../cli/compose/compiler/files.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { makeCluster, makeNode } from '../orchestrator/world/objects.ts';

class Cluster {
  readonly store = new Store();
  readonly clock = new VirtualClock();
  proposals = 0;
  readonly #random = seededRandom(5);
  readonly #loop = new ReconcileLoop({
    store: this.store,
    propose: async (changes) => {
      await delay(this.clock, 1);
      this.proposals += 1;
      return this.apply(changes);
    },
    clock: this.clock,
    random: this.#random,
    log: silentLog,
    settle: async () => {},
    reconcilers: [networkReconciler(), ...reconcilers, schedulerReconciler()],
    finish: allocate,
  });

  constructor(nodes: readonly string[], engine?: string) {
    const Labels = engine === undefined ? {} : { [engineIdLabel]: engine };
    this.apply([
      { op: 'create', kind: 'cluster', object: makeCluster() },
      ...nodes.map(
        (id): Change => ({
          op: 'create',
          kind: 'node',
          object: makeNode(id, { Description: { Engine: { Labels } } }),
        }),
      ),
    ]);
    this.#loop.start();
  }

  readonly newId: NewId = <I extends Id<string>>() => newId<I>(this.#random);

  apply(changes: readonly Change[]): number {
    const index = this.store.index + 1;
    assert.deepEqual(this.store.applyEntry(index, { now: this.clock.now(), changes }), { ok: true });
    return index;
  }

  deploy(content: string): void {
    const compiled = compile(content);
    const options = { prune: true, now: this.clock.now(), newId: this.newId };
    this.apply(planStack(this.store, 'app', compiled, compiled.source, options).changes);
  }

  /** Runs the loop until nothing is left to do. */
  async rest(): Promise<void> {
    for (let before = -1; before !== this.proposals;) {
      before = this.proposals;
      await this.clock.run(1000);
    }
  }

  tasks(service: string): Task[] {
    return this.store.find('task', 'service', this.store.find('service', 'name', service)[0]?.ID ?? '');
  }

  stop(): Promise<void> {
    return this.#loop.stop();
  }
}

describe('stack: from the compose file to running tasks', () => {
  let cluster: Cluster;
  afterEach(() => cluster.stop());

  it('every task gets a node and an address of its own', async () => {
    cluster = new Cluster(['h1', 'h2', 'h3'], 'shared');
    cluster.deploy(`${web('deploy: {replicas: 6}')}\n  agent: {image: a, deploy: {mode: global}}`);
    await cluster.rest();
    const tasks = cluster.store.list('task');
    assert.equal(tasks.length, 9);
    assert.ok(tasks.every((task) => task.Status.State === 'assigned' && task.NodeID));
    const counts = ['h1', 'h2', 'h3'].map((id) => tasks.filter((task) => task.NodeID === id).length);
    assert.deepEqual(counts, [3, 3, 3]);
    const addresses = tasks.flatMap(
      (task) => task.NetworksAttachments?.flatMap((one) => one.Addresses) ?? [],
    );
    assert.equal(new Set(addresses).size, 9);
    assert.ok(addresses.every((address) => address.startsWith('10.57.0.')));
    assert.ok(cluster.proposals <= 6, `${cluster.proposals} proposals`);
  });

  it('a failed task is replaced by a task with another address, and no other task changes', async () => {
    cluster = new Cluster(['h1', 'h2'], 'shared');
    cluster.deploy(web('deploy: {replicas: 2, restart_policy: {delay: 0s}}'));
    await cluster.rest();
    const [failed, other] = cluster.tasks('app_web');
    const Status = {
      ...failed!.Status,
      State: 'failed',
      Timestamp: new Date(cluster.clock.now()).toISOString(),
    } as const;
    cluster.apply([{ op: 'merge', kind: 'task', id: failed!.ID, fields: { Status } }]);
    await cluster.rest();
    const next = cluster
      .tasks('app_web')
      .find((task) => task.Slot === failed!.Slot && task.ID !== failed!.ID);
    assert.equal(next?.Status.State, 'assigned');
    assert.deepEqual(
      [failed, other, next].map((task) => task?.NetworksAttachments?.[0]?.Addresses[0]),
      // The service has the first address. The gaps in this list are the addresses of the two nodes.
      ['10.57.0.3/24', '10.57.0.4/24', '10.57.0.7/24'],
    );
    assert.equal(cluster.store.get('task', other!.ID)?.Version.Index, other!.Version.Index);
  });

  it('without a data plane, the tasks of a network stay on one engine, and move together when that engine is lost', async () => {
    cluster = new Cluster(['h1', 'h2']);
    cluster.deploy(`${web('deploy: {replicas: 3}')}\n  db: {image: d}`);
    await cluster.rest();
    const live = () => cluster.store.list('task').filter((task) => task.DesiredState === 'running');
    const [home] = new Set(live().map((task) => task.NodeID));
    assert.ok(home);
    assert.ok(live().length === 4 && live().every((task) => task.NodeID === home));
    const node = cluster.store.get('node', home)!;
    cluster.apply([
      { op: 'merge', kind: 'node', id: home, fields: { Status: { ...node.Status, State: 'down' } } },
    ]);
    await cluster.rest();
    assert.equal(live().length, 4);
    assert.ok(live().every((task) => task.NodeID !== undefined && task.NodeID !== home));
  });

  it('a removed stack leaves no waiting tasks', async () => {
    cluster = new Cluster(['h1']);
    cluster.deploy(web('deploy: {replicas: 2, placement: {constraints: [node.role == manager]}}'));
    await cluster.rest();
    assert.match(
      cluster.tasks('app_web')[0]?.Status.Err ?? '',
      /placement constraint not satisfied on 1 node/,
    );
    cluster.apply(removeStack(cluster.store, 'app').changes);
    await cluster.rest();
    for (const kind of ['task', 'service', 'revision', 'network', 'stack'] as const) {
      assert.equal(cluster.store.count(kind), 0, kind);
    }
  });
});
