/** Tests how the leader handles services with a huge or impossible number of tasks, and how large its batches are. */
import assert from 'node:assert/strict';
import type { ReconcileLoop } from '../../../../manager/leader/reconcile-loop.ts';
import type { Change } from '../../../../manager/model/change.ts';
import { explainLimit } from '../../../../manager/model/task-reason.ts';
import { changesAtATime } from '../../../../manager/orchestrator/batching.ts';
import { reconcilers } from '../../../../manager/orchestrator/orchestrator.ts';
import type { ClusterId, ServiceId } from '../../../../proto/objects/ids.ts';
import type { ServiceMode, Task } from '../../../../proto/objects/objects.ts';
import { maxReplicasLabel } from '../../../../proto/options/cluster-settings.ts';
import { Bench } from '../world/bench.ts';
import { makeCluster, makeNode, makeRevision, makeService, makeSpec } from '../world/objects.ts';

const limit = 5_000;
const aBillion = 1_000_000_000;

function setLimit(count: number): Change {
  const { Spec } = makeCluster({ Spec: { Labels: { [maxReplicasLabel]: String(count) } } });
  return { op: 'merge', kind: 'cluster', id: 'cluster' as ClusterId, fields: { Spec } };
}

/** A cluster with a replica limit, its reconcile loop, and helpers for the tests. */
class Cluster {
  readonly bench = new Bench();
  #loop: ReconcileLoop;

  constructor() {
    this.bench.apply([
      { op: 'create', kind: 'cluster', object: makeCluster() },
      { op: 'create', kind: 'node', object: makeNode('n1') },
      setLimit(limit),
    ]);
    this.#loop = this.bench.loop(reconcilers);
    this.#loop.start();
  }

  create(id: string, Mode: ServiceMode): void {
    const spec = { ...makeSpec({ Name: id }), Mode };
    const job = Mode.ReplicatedJob ? { JobStatus: { JobIteration: { Index: 0 } } } : {};
    this.bench.apply([
      { op: 'create', kind: 'revision', object: makeRevision(id, 1, spec) },
      { op: 'create', kind: 'service', object: makeService(id, spec, job) },
    ]);
  }

  scale(id: string, Replicas: number): void {
    const service = this.bench.store.get('service', id as ServiceId)!;
    const Spec = { ...service.Spec, Mode: { Replicated: { Replicas } } };
    this.bench.apply([{ op: 'update', kind: 'service', object: { ...service, Spec } }]);
  }

  tasks(id: string): Task[] {
    return this.bench.store.find('task', 'service', id).filter((task) => task.DesiredState !== 'remove');
  }

  async proposals(count: number): Promise<void> {
    const goal = this.bench.proposed.length + count;
    await this.until(() => this.bench.proposed.length >= goal);
  }

  async until(isSo: () => boolean): Promise<void> {
    for (let steps = 0; !isSo(); steps += 1) {
      assert.ok(steps < 10_000, 'does not come about');
      await this.bench.clock.run(1);
    }
  }

  async newLeader(): Promise<void> {
    await this.bench.clock.runFor(this.#loop.stop(), 100);
    this.#loop = this.bench.loop(reconcilers);
    this.#loop.start();
  }

  /** Runs until nothing is left to do, and checks that no log entry was large and that no slot has two tasks. */
  async rest(): Promise<void> {
    await this.bench.clock.run(1_000);
    const largest = Math.max(...this.bench.proposed.map((changes) => changes.length));
    assert.ok(largest <= 2 * changesAtATime, `an entry of ${largest} changes`);
    const slots = this.tasks('big').map((task) => task.Slot);
    assert.equal(new Set(slots).size, slots.length);
    await this.bench.clock.runFor(this.#loop.stop(), 100);
  }
}

describe('manager/orchestrator: very many tasks', () => {
  it('creates a service’s tasks in batches up to the replica limit, and creates other services’ tasks in between', async () => {
    const cluster = new Cluster();
    cluster.create('big', { Replicated: { Replicas: aBillion } });
    await cluster.proposals(2);
    cluster.create('small', { Replicated: { Replicas: 3 } });
    await cluster.until(() => cluster.tasks('small').length === 3);
    assert.ok(cluster.tasks('big').length <= 4 * changesAtATime, `${cluster.tasks('big').length} came first`);
    await cluster.rest();
    assert.equal(cluster.tasks('big').length, limit);
    const service = cluster.bench.store.get('service', 'big' as ServiceId)!;
    assert.match(
      explainLimit(cluster.bench.store, service)!,
      /^it asks for 1000000000 tasks, and the cluster allows 5000 per service: .*--max-replicas/,
    );
  });

  it('a new leader continues where the previous one stopped', async () => {
    const cluster = new Cluster();
    cluster.create('big', { Replicated: { Replicas: limit } });
    await cluster.proposals(2);
    const before = cluster.tasks('big').length;
    assert.ok(before > 0 && before < limit);
    await cluster.newLeader();
    await cluster.rest();
    assert.equal(cluster.tasks('big').length, limit);
  });

  it('stops creating tasks when the service is scaled down, and removes surplus tasks in batches', async () => {
    const cluster = new Cluster();
    cluster.create('big', { Replicated: { Replicas: aBillion } });
    await cluster.proposals(3);
    const before = cluster.tasks('big').length;
    cluster.scale('big', 2);
    await cluster.until(() => cluster.tasks('big').length < before);
    assert.ok(cluster.tasks('big').length <= before);
    await cluster.rest();
    assert.equal(cluster.tasks('big').length, 2);
  });

  it('removes no task when the replica limit is lowered, and adds tasks when the limit is raised', async () => {
    const cluster = new Cluster();
    cluster.create('big', { Replicated: { Replicas: aBillion } });
    await cluster.until(() => cluster.tasks('big').length === limit);
    cluster.bench.apply([setLimit(10)]);
    await cluster.bench.clock.run(1_000);
    assert.equal(cluster.tasks('big').length, limit);
    cluster.bench.apply([setLimit(limit + 7)]);
    await cluster.rest();
    assert.equal(cluster.tasks('big').length, limit + 7);
  });

  it('starts only as many tasks of a job as the replica limit allows', async () => {
    const cluster = new Cluster();
    cluster.create('big', { ReplicatedJob: { MaxConcurrent: aBillion, TotalCompletions: aBillion } });
    await cluster.rest();
    assert.equal(cluster.tasks('big').length, limit);
  });
});
