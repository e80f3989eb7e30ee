/** Tests that all tasks run in the end, with few replacements, when many nodes are lost at once or repeatedly. */
import assert from 'node:assert/strict';
import { decisions } from '../../../manager/leader/leader.ts';
import type { ReconcileLoop } from '../../../manager/leader/reconcile-loop.ts';
import type { Change } from '../../../manager/model/change.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { engineUnavailableLabel } from '../../../proto/objects/node-labels.ts';
import type { Task } from '../../../proto/objects/objects.ts';
import { compareTaskStates, isTerminal } from '../../../proto/objects/task-state.ts';
import { Bench } from './world/bench.ts';
import { makeCluster, makeNode, makeRevision, makeService, makeSpec } from './world/objects.ts';

const stepMs = 50;

/** Runs a leader's reconcilers, with simulated agents that take `startMs` to start a task while their node is up. */
class Cluster {
  readonly bench = new Bench();
  readonly dead = new Set<NodeId>();
  readonly #loop: ReconcileLoop;
  readonly #replicas: number;
  startMs: number;

  constructor(nodes: number, replicas: number, startMs: number) {
    this.#replicas = replicas;
    this.startMs = startMs;
    const spec = makeSpec({ Mode: { Replicated: { Replicas: replicas } } });
    this.bench.apply([
      { op: 'create', kind: 'cluster', object: makeCluster() },
      ...Array.from(
        { length: nodes },
        (_, at): Change => ({ op: 'create', kind: 'node', object: makeNode(`n${at}`) }),
      ),
      { op: 'create', kind: 'revision', object: makeRevision('s', 1, spec) },
      { op: 'create', kind: 'service', object: makeService('s', spec) },
    ]);
    const { reconcilers, finish } = decisions(() => undefined);
    this.#loop = this.bench.loop(reconcilers, finish);
    this.#loop.start();
  }

  get made(): number {
    return this.bench.proposed.flat().filter(({ op, kind }) => op === 'create' && kind === 'task').length;
  }

  /** Tasks that run on nodes that are up. */
  get running(): number {
    return this.bench.store
      .find('task', 'state', 'running')
      .filter((task) => this.#isAlive(task) && isWanted(task)).length;
  }

  get isWhole(): boolean {
    return this.running === this.#replicas;
  }

  setState(id: NodeId, State: 'ready' | 'down'): void {
    const { Status, Private } = this.bench.store.get('node', id)!;
    const { DownSince: _, ...rest } = Private;
    const fields = {
      Status: { ...Status, State },
      Private: State === 'down' ? { ...rest, DownSince: this.bench.clock.now() } : rest,
    };
    this.bench.apply([{ op: 'merge', kind: 'node', id, fields }]);
  }

  /** Makes the node's engine stop responding to its agent. */
  hang(id: NodeId): void {
    const { Description } = this.bench.store.get('node', id)!;
    const Engine = { ...Description.Engine, Labels: { [engineUnavailableLabel]: 'it hangs' } };
    const fields = { Description: { ...Description, Engine } };
    this.bench.apply([{ op: 'merge', kind: 'node', id, fields }]);
  }

  async pass(durationMs: number): Promise<void> {
    for (let passed = 0; passed < durationMs; passed += stepMs) {
      await this.bench.clock.run(stepMs);
      this.#work();
    }
  }

  async until(isSo: () => boolean, boundMs: number): Promise<number> {
    const beganMs = this.bench.clock.monotonicMs();
    while (!isSo()) {
      assert.ok(
        this.bench.clock.monotonicMs() - beganMs < boundMs,
        `${this.running} run after ${boundMs} ms`,
      );
      await this.pass(stepMs);
    }
    return this.bench.clock.monotonicMs() - beganMs;
  }

  async end(): Promise<void> {
    await this.bench.clock.runFor(this.#loop.stop(), 100);
  }

  #isAlive(task: Task): boolean {
    return task.NodeID !== undefined && !this.dead.has(task.NodeID);
  }

  #work(): void {
    const now = this.bench.clock.now();
    const Timestamp = new Date(now).toISOString();
    const changes = this.bench.store.list('task').flatMap((task): Change[] => {
      const isKnown = compareTaskStates(task.Status.State, 'assigned') >= 0 && !isTerminal(task.Status.State);
      const isUp = this.bench.store.get('node', task.NodeID)?.Status.State === 'ready';
      if (!isKnown || !this.#isAlive(task) || !isUp) return [];
      const State = isWanted(task) ? 'running' : 'shutdown';
      const isDue = now - Date.parse(task.Status.Timestamp) >= this.startMs;
      if (task.Status.State === State || !isDue || task.DesiredState === 'ready') return [];
      return [
        { op: 'merge', kind: 'task', id: task.ID, fields: { Status: { Timestamp, State, Message: State } } },
      ];
    });
    if (changes.length > 0) this.bench.apply(changes);
  }
}

function isWanted(task: Task): boolean {
  return task.DesiredState !== 'shutdown' && task.DesiredState !== 'remove';
}

describe('manager/orchestrator/lost-tasks', () => {
  for (const [nodes, replicas, spreadMs] of [
    [20, 200, 1_000],
    [200, 2_000, 1_000],
    [200, 2_000, 4_000],
  ] as const) {
    it(`creates few needless replacements when half of ${nodes} nodes are marked as down within ${spreadMs} ms`, async () => {
      const cluster = new Cluster(nodes, replicas, 300);
      await cluster.until(() => cluster.isWhole, 60_000);
      const before = cluster.made;
      const lost = cluster.bench.store.list('node').filter((_, at) => at % 2 === 0);
      for (const { ID } of lost) cluster.dead.add(ID);
      const necessary = replicas - cluster.running;
      for (const { ID } of lost) {
        await cluster.pass(spreadMs / lost.length);
        cluster.setState(ID, 'down');
      }
      await cluster.until(() => cluster.isWhole, 60_000);
      const made = cluster.made - before;
      assert.ok(made <= 1.1 * necessary, `${made} tasks were made for ${necessary}`);
      await cluster.end();
    });
  }

  for (const [what, lose] of [
    ['nodes that are down', (cluster, id) => cluster.setState(id, 'down')],
    ['engines that do not answer', (cluster, id) => cluster.hang(id)],
  ] as const satisfies [string, (cluster: Cluster, id: NodeId) => void][]) {
    it(`${what}: a limited number of a service’s tasks start at a time`, async () => {
      const cluster = new Cluster(20, 1_600, 300);
      await cluster.until(() => cluster.isWhole, 60_000);
      const before = cluster.made;
      cluster.startMs = Number.POSITIVE_INFINITY;
      for (const { ID } of cluster.bench.store.list('node').slice(0, 10)) {
        cluster.dead.add(ID);
        lose(cluster, ID);
      }
      await cluster.until(() => cluster.made > before, 60_000);
      await cluster.pass(5_000);
      assert.equal(cluster.made - before, 500);
      cluster.startMs = 300;
      await cluster.until(() => cluster.isWhole, 60_000);
      assert.equal(cluster.made - before, 800);
      await cluster.end();
    });
  }

  it('the tasks of a single node are replaced at once', async () => {
    const cluster = new Cluster(10, 100, 300);
    await cluster.until(() => cluster.isWhole, 60_000);
    const { ID } = cluster.bench.store.list('node')[0]!;
    cluster.dead.add(ID);
    cluster.setState(ID, 'down');
    assert.ok((await cluster.until(() => cluster.isWhole, 60_000)) <= 500);
    await cluster.end();
  });

  it('few replacements are created when nodes are lost and come back before their tasks have started', async () => {
    const replicas = 200;
    const cluster = new Cluster(20, replicas, 120_000);
    const nodes = cluster.bench.store.list('node');
    for (let round = 0; round < 60; round += 1) {
      const flapping = nodes.filter((_, at) => (at + round) % 3 === 0);
      for (const { ID } of flapping) cluster.setState(ID, 'down');
      await cluster.pass(1_000);
      for (const { ID } of flapping) cluster.setState(ID, 'ready');
      await cluster.pass(500);
    }
    assert.ok(cluster.made <= 2 * replicas, `${cluster.made} tasks were made for ${replicas}`);
    await cluster.until(() => cluster.isWhole, 300_000);
    await cluster.end();
  });
});
