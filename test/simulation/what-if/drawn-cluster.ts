/** Gives a simulated cluster random hosts, settings and services, and waits until it is at rest. */
import { acceptServiceSpec } from '../../../manager/api/validation/spec-validation.ts';
import { type Change, newMeta } from '../../../manager/model/change.ts';
import { latestFeatureVersion } from '../../../manager/model/feature-version.ts';
import { createServiceChanges } from '../../../manager/model/services/service-changes.ts';
import type { View } from '../../../manager/model/view.ts';
import { newVolume } from '../../../manager/model/volumes/records.ts';
import { type Id, type NewId, newId } from '../../../proto/objects/ids.ts';
import type { Image, Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { entryAddressLabel, servesRoutesLabel } from '../../../proto/routes/settings.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { SimulatedCluster } from '../cluster/cluster.ts';
import type { Machine } from '../cluster/machine.ts';
import { type SeededRandom, seededRandom } from '../effects/random.ts';
import { networkOf } from '../events/specs.ts';
import { Hosts } from './hosts.ts';
import { drawServices, keptDigest, localImage, stack } from './random-cluster.ts';

const entryAddress = '192.0.2.100';
/** A cluster is at rest when no container has started or stopped for this long. A task needs about 1.3 s to give up a node that lacks its image. */
const quietMs = { plain: 2_000, withRetries: 7_000 };
const boundMs = 90_000;

export class DrawnCluster {
  readonly #cluster: SimulatedCluster;
  readonly random: SeededRandom;
  readonly #newId: NewId;
  readonly hosts: Hosts;
  readonly hasEntryAddress: boolean;
  /** An image rarely decides on its own, so every tenth run is about images. */
  readonly isAboutImages: boolean;
  /** The machines that are not to serve routes. */
  readonly excluded: readonly Machine[];
  services: readonly Service[] = [];

  constructor(cluster: SimulatedCluster) {
    const random = seededRandom(cluster.seed + 0x7e000000);
    this.#cluster = cluster;
    this.random = random;
    this.#newId = <I extends Id<string>>() => newId<I>(random);
    this.isAboutImages = cluster.seed % 10 === 5;
    this.hosts = new Hosts(cluster, random);
    this.hasEntryAddress = random.integer(2) === 0;
    this.excluded = random.integer(3) === 0 ? cluster.machines.filter(() => random.integer(2) === 0) : [];
  }

  /** `adapt` changes each service before it is created. */
  async deploy(adapt = (spec: ServiceSpec) => spec): Promise<void> {
    const cluster = this.#cluster;
    const storeOf = () => cluster.leader()?.manager.store;
    await cluster.passUntil(() => storeOf()?.cluster()?.FeatureVersion === latestFeatureVersion, boundMs);
    await this.propose((view) => this.#settings(view));
    for (const spec of drawServices(this.random, cluster.machines, this.isAboutImages)) {
      cluster.trace.note(`service ${JSON.stringify(spec)}`);
      await this.propose((view) => this.#creation(view, adapt(spec)));
    }
    this.services = storeOf()!.list('service');
    const isFilling = () =>
      storeOf()!
        .list('volume')
        .some(({ Pair }) => Pair?.State === 'behind');
    do await this.rest();
    while (isFilling() && !this.hosts.fillsForever && cluster.clock.monotonicMs() < boundMs);
  }

  #settings(view: View): Change[] {
    const nodes = this.#cluster.machines.map((machine, at): Change => {
      const Labels = {
        ...(this.random.integer(2) === 0 && { disk: 'ssd' }),
        ...(this.excluded.includes(machine) && { [servesRoutesLabel]: 'false' }),
      };
      const Address = `${this.hosts.of(machine).isOnLan ? '192.0.2' : '198.51.100'}.${at + 1}/24`;
      const Spec = { ...view.get('node', machine.nodeId)!.Spec, Labels };
      const HostNetworks = [{ Kind: 'address', Address, Device: 'eth0' } as const];
      return { op: 'merge', kind: 'node', id: machine.nodeId, fields: { Spec, HostNetworks } };
    });
    const { ID: id, Spec } = view.cluster()!;
    const Labels = this.hasEntryAddress ? { [entryAddressLabel]: entryAddress } : {};
    const network = networkOf(this.#newId(), 'ingress', '10.9.0.0/24');
    const image: Image = {
      ...newMeta(this.#newId()),
      ...{
        Spec: { Name: 'kept:1', Labels: {} },
        Digest: keptDigest,
        Config: { Digest: keptDigest, Size: 1 },
      },
      ...{ Layers: [], Platform: { OS: 'linux', Architecture: 'amd64' }, Volumes: [] },
      ...{ IsTagged: true, PushedAt: '', PushedBy: '' },
    };
    return [
      ...nodes,
      { op: 'merge', kind: 'cluster', id, fields: { Spec: { ...Spec, Labels } } },
      { op: 'create', kind: 'network', object: { ...network, Spec: { ...network.Spec, Ingress: true } } },
      { op: 'create', kind: 'image', object: image },
    ];
  }

  /** A simulated engine has no directories to report, so the record of a directory is made here. */
  #creation(view: View, spec: ServiceSpec): Change[] {
    const { changes } = createServiceChanges(
      acceptServiceSpec(view, spec),
      this.#cluster.clock.now(),
      this.#newId,
    );
    const mount = volumeMountsOf(spec, '').find(({ path }) => path);
    if (!mount || this.random.integer(3) === 0) return [...changes];
    const [, id] = spec.TaskTemplate.Placement!.Constraints![0]!.split('==');
    const node = view.get('node', this.#cluster.machineOfNode(id)!.nodeId)!;
    const object = { ...newVolume(this.#newId(), mount.nameIn(1), stack, node), Path: mount.path! };
    return [{ op: 'create', kind: 'volume', object }, ...changes];
  }

  async propose(changesOf: (view: View) => Change[]): Promise<void> {
    const cluster = this.#cluster;
    let isDone = false;
    void cluster
      .ask(cluster.machine(cluster.leader()!.machine), (manager) => manager.propose(changesOf(manager.store)))
      .catch((error) => cluster.invariants.violate('nothing-thrown', messageOf(error)))
      .finally(() => {
        isDone = true;
      });
    await cluster.passUntil(() => isDone, boundMs);
  }

  /** Returns the machine of each working container, for each service. */
  working(): string[][] {
    return this.services.map(({ ID }) => this.hosts.working(ID));
  }

  hasRetries(): boolean {
    return this.services.some(({ Spec }) => Spec.TaskTemplate.ContainerSpec.Image === localImage);
  }

  async rest(): Promise<void> {
    const restMs = this.hasRetries() ? quietMs.withRetries : quietMs.plain;
    const { clock, invariants } = this.#cluster;
    const stepMs = 500;
    let [state, sinceMs] = ['', clock.monotonicMs()];
    // Tasks whose image is missing are replaced without end, so the log never rests.
    const pairs = () =>
      (this.#cluster.leader()?.manager.store.list('volume') ?? []).flatMap(({ Pair }) => Pair?.Epoch ?? []);
    for (const endMs = sinceMs + boundMs; clock.monotonicMs() - sinceMs < restMs && !invariants.violation;) {
      await this.#cluster.pass(stepMs);
      const next = JSON.stringify([this.working(), pairs()]);
      if (next !== state) [state, sinceMs] = [next, clock.monotonicMs()];
      if (clock.monotonicMs() > endMs)
        invariants.violate('comes-to-rest', 'containers start and stop without end');
    }
  }
}
