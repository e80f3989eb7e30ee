/** Deploys and changes services that must never run twice although no label says so: single replicas on shared storage, and a job that forbids overlap. */

import { acceptServiceSpec } from '../../../manager/api/validation/spec-validation.ts';
import type { Change } from '../../../manager/model/change.ts';
import {
  createServiceChanges,
  deployedByShoal,
  updateServiceChanges,
} from '../../../manager/model/services/service-changes.ts';
import type { View } from '../../../manager/model/view.ts';
import { type Id, newId } from '../../../proto/objects/ids.ts';
import type { ClusterNode, Mount, Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import type { SimulatedCluster } from '../cluster/cluster.ts';
import { type SeededRandom, seededRandom } from '../effects/random.ts';
import { inScope } from '../events/projects.ts';
import { neverTwoPrefix } from '../invariants/invariants.ts';

const second = 1e9;
const graceMs = 2_000;
const longestPauseMs = 20_000;
const deployedWithinMs = 30_000;

const volumeOnServer: Mount = {
  Type: 'volume',
  Source: 'db',
  Target: '/data',
  VolumeOptions: { DriverConfig: { Name: 'local', Options: { type: 'nfs', o: 'addr=nas', device: ':/db' } } },
};

export class SharedWriters {
  readonly #cluster: SimulatedCluster;
  readonly #random: SeededRandom;
  readonly #newId = <I extends Id<string>>(): I => newId<I>(this.#random);
  #isOver = false;
  /** How often a task ended in each way, which shows that the runs reach the cases. */
  readonly counts: Record<string, number> = {};

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster;
    this.#random = seededRandom(cluster.seed + 0x7c000000);
  }

  /** Resolves when the services run. One replica gets its mark only while it runs, as after an upgrade. `mark` is what a deploy by `shoal` does. */
  async start(mark = deployedByShoal): Promise<void> {
    const create = (view: View, spec: ServiceSpec) =>
      createServiceChanges(
        acceptServiceSpec(view, inScope(this.#cluster.scope, spec)),
        this.#cluster.clock.now(),
        this.#newId,
      ).changes;
    await this.#untilDone((view) =>
      view.count('service') > 0
        ? []
        : [
            ...[this.#replica('new'), this.#job()].flatMap((spec) => create(view, spec)).map(mark),
            ...create(view, this.#replica('old')),
          ],
    );
    const runs = (view: View, { ID, JobStatus }: Service) =>
      JobStatus || view.find('task', 'service', ID).some(({ Status }) => Status.State === 'running');
    await this.#cluster.passUntil(() => {
      const view = this.#cluster.leader()?.manager.store;
      return view?.list('service').every((service) => runs(view, service)) === true;
    }, deployedWithinMs);
    await this.#untilDone((view) =>
      view.list('service').map((object) => mark({ op: 'update', kind: 'service', object })),
    );
    this.#changeSoon();
  }

  /** Counts the ends of tasks, and lets the cluster come to rest. */
  async finish(): Promise<void> {
    this.#isOver = true;
    for (const { Private, Status } of this.#cluster.leader()?.manager.store.list('task') ?? []) {
      if (Private.Cause === 'node') this.#count('tasks that replaced a lost one');
      if (Private.Silence?.Doubts.length && Status.State === 'running') this.#count('tasks kept in doubt');
    }
    await this.#untilDone((view) => [
      ...view
        .find('service', 'mode', 'ReplicatedJob')
        .map(({ ID }): Change => ({ op: 'remove', kind: 'service', id: ID })),
      ...view
        .list('node')
        .map(({ ID }): Change => ({ op: 'merge', kind: 'node', id: ID, fields: { FailedTests: [] } })),
    ]);
  }

  #count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
  }

  #replica(name: string): ServiceSpec {
    const { integer } = this.#random;
    return {
      Name: `${neverTwoPrefix}${name}`,
      Labels: {},
      TaskTemplate: {
        ContainerSpec: { ...this.#container({}), Mounts: [{ ...volumeOnServer, Source: name }] },
      },
      Mode: { Replicated: { Replicas: 1 } },
      UpdateConfig: {
        Parallelism: 1,
        FailureAction: 'continue',
        Monitor: second,
        Order: integer(2) ? 'start-first' : 'stop-first',
      },
    };
  }

  #job(): ServiceSpec {
    const { integer } = this.#random;
    return {
      Name: `${neverTwoPrefix}job`,
      Labels: { 'shoal.cron': '*/5 * * * * *' },
      TaskTemplate: {
        ContainerSpec: this.#container({ 'shoal.simulated.exit-after-ms': String(3_000 + integer(90_000)) }),
        RestartPolicy: { Condition: integer(2) ? 'none' : 'on-failure' },
      },
      Mode: { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 1 } },
    };
  }

  #container(labels: Record<string, string>): ServiceSpec['TaskTemplate']['ContainerSpec'] {
    const Labels = { ...labels, 'shoal.simulated.stop-ms': String(this.#random.integer(2 * graceMs)) };
    return { Image: 'web:1', Labels, StopGracePeriod: graceMs * 1e6 };
  }

  #changeSoon(): void {
    this.#cluster.clock.after(this.#random.integer(longestPauseMs), () => {
      if (this.#isOver) return;
      void this.#propose((view) => this.#drawChanges(view));
      this.#changeSoon();
    });
  }

  /** A deploy, a drain or its end, or a failed self-test or its end. */
  #drawChanges(view: View): Change[] {
    const { integer } = this.#random;
    const [services, nodes] = [view.list('service'), view.list('node')];
    const now = this.#cluster.clock.now();
    const node = nodes[integer(nodes.length)]!;
    const setNode = (fields: Partial<ClusterNode>): Change[] => [
      { op: 'merge', kind: 'node', id: node.ID, fields },
    ];
    const kind = integer(4);
    if (kind === 0)
      return setNode({
        Spec: { ...node.Spec, Availability: node.Spec.Availability === 'drain' ? 'active' : 'drain' },
      });
    if (kind === 1) {
      const failure = {
        Test: 'disk',
        Subject: '',
        Detail: 'slow',
        Since: new Date(now).toISOString(),
      } as const;
      return setNode({ FailedTests: node.FailedTests?.length ? [] : [failure] });
    }
    const service = services[integer(services.length)]!;
    const { TaskTemplate } = service.Spec;
    const spec = {
      ...service.Spec,
      TaskTemplate: { ...TaskTemplate, ForceUpdate: (TaskTemplate.ForceUpdate ?? 0) + 1 },
    };
    return updateServiceChanges(view, service, { spec }, now, this.#newId).changes;
  }

  /** Resolves with whether the changes were committed. */
  async #propose(changesOf: (view: View) => Change[]): Promise<boolean> {
    const leader = this.#cluster.leader();
    if (!leader) return false;
    const proposal = this.#cluster.ask(this.#cluster.machine(leader.machine), async (manager) => {
      await manager.readBarrier();
      await manager.propose(changesOf(manager.store));
    });
    return proposal.then(
      () => true,
      () => false,
    );
  }

  async #untilDone(changesOf: (view: View) => Change[]): Promise<void> {
    const { clock, invariants } = this.#cluster;
    const endMs = clock.monotonicMs() + deployedWithinMs;
    while (!invariants.violation) {
      let isDone: boolean | undefined;
      void this.#propose(changesOf).then((result) => {
        isDone = result;
      });
      await this.#cluster.passUntil(() => isDone !== undefined, deployedWithinMs);
      if (isDone) return;
      if (clock.monotonicMs() > endMs)
        invariants.violate('converges', 'a cluster without faults accepts no change');
      await this.#cluster.pass(200);
    }
  }
}
