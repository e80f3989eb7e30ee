/**
 * Checks `what-if-agrees`. It builds a random cluster, asks what the loss of one node would do, cuts that node's power, and compares the answer with the
 * containers that work afterwards. HAProxy and keepalived don't run here, so outside clients are a model: they need one machine that is up and serves them.
 */
import { acceptServiceSpec } from '../../../manager/api/validation/spec-validation.ts';
import { type Change, newMeta } from '../../../manager/model/change.ts';
import { latestFeatureVersion } from '../../../manager/model/feature-version.ts';
import { createServiceChanges } from '../../../manager/model/services/service-changes.ts';
import type { View } from '../../../manager/model/view.ts';
import { newVolume } from '../../../manager/model/volumes/records.ts';
import { Store } from '../../../manager/store/store.ts';
import { whatIf } from '../../../manager/what-if/what-if.ts';
import type { AffectedService, WhatIf } from '../../../proto/api/what-if.ts';
import { type Id, type NewId, newId } from '../../../proto/objects/ids.ts';
import type { Image, Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { entryAddressLabel, servesRoutesLabel } from '../../../proto/routes/settings.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { SimulatedCluster } from '../cluster/cluster.ts';
import type { Machine } from '../cluster/machine.ts';
import type { Plant } from '../cluster/machine-context.ts';
import { type SeededRandom, seededRandom } from '../effects/random.ts';
import { networkOf } from '../events/specs.ts';
import { Hosts } from './hosts.ts';
import { drawServices, keptDigest, localImage, stack } from './random-cluster.ts';

const entryAddress = '192.0.2.100';
/** A cluster is at rest when no container has started or stopped for this long. A task needs about 1.3 s to give up a node that lacks its image. */
const quietMs = { plain: 2_000, withRetries: 7_000 };
/** The managers notice a loss and end their waits within this time. */
const lossMs = { plain: 9_000, fenced: 20_000 };
const boundMs = 90_000;

export class WhatIfRun {
  /** How often each case occurred, to see how much was checked. */
  readonly counts: Record<string, number> = { runs: 1 };
  readonly #cluster: SimulatedCluster;
  readonly #random: SeededRandom;
  readonly #newId: NewId;
  readonly #hosts: Hosts;
  readonly #hasEntryAddress: boolean;
  /** An image rarely decides on its own, so every tenth run is about images. */
  readonly #isAboutImages: boolean;
  /** The machines that are not to serve routes. */
  readonly #excluded: readonly Machine[];
  #services: readonly Service[] = [];

  constructor(cluster: SimulatedCluster) {
    const random = seededRandom(cluster.seed + 0x7e000000);
    this.#cluster = cluster;
    this.#random = random;
    this.#newId = <I extends Id<string>>() => newId<I>(random);
    this.#isAboutImages = cluster.seed % 10 === 5;
    this.#hosts = new Hosts(cluster, random);
    this.#hasEntryAddress = random.integer(2) === 0;
    this.#excluded = random.integer(3) === 0 ? cluster.machines.filter(() => random.integer(2) === 0) : [];
  }

  async run(plant: Plant | undefined): Promise<void> {
    const cluster = this.#cluster;
    const { integer } = this.#random;
    await this.#deploy();
    const { machines, scope } = cluster;
    const earlier = machines[integer(machines.length)]!;
    if (integer(6) === 0 && (scope.managers > 2 || !earlier.manager)) await this.#lose(earlier);
    if (integer(8) === 0) await this.#pause(machines[integer(machines.length)]!);
    const up = machines.filter(({ isOff }) => !isOff);
    const before = this.#working();
    // Busy machines are lost more often, and so are those whose loss leaves a quorum, because more can happen then.
    const busy = before.flat().map((name) => cluster.machine(name));
    const hasQuorum = up.filter(({ manager }) => manager).length > 2;
    const likely = [...up, ...busy].flatMap((one) => (hasQuorum || !one.manager ? [one, one, one] : [one]));
    const holder = up.find((one) => this.#isAboutImages && hasQuorum && this.#hosts.of(one).hasLayers);
    const lost = holder ?? likely[integer(likely.length)]!;
    const answer = await this.#ask(lost, plant);
    cluster.trace.note(`what-if ${lost.name}: ${JSON.stringify(answer)}`);
    await this.#lose(lost);
    const after = this.#working();
    for (const [at, service] of this.#services.entries()) {
      const fault = this.#compare(answer, service, lost, before[at]!, after[at]!);
      if (fault)
        cluster.invariants.violate('what-if-agrees', `${service.Spec.Name} without ${lost.name}: ${fault}`);
    }
  }

  async #deploy(): Promise<void> {
    const cluster = this.#cluster;
    const storeOf = () => cluster.leader()?.manager.store;
    await cluster.passUntil(() => storeOf()?.cluster()?.FeatureVersion === latestFeatureVersion, boundMs);
    await this.#propose((view) => this.#settings(view));
    for (const spec of drawServices(this.#random, cluster.machines, this.#isAboutImages)) {
      cluster.trace.note(`service ${JSON.stringify(spec)}`);
      await this.#propose((view) => this.#creation(view, spec));
    }
    this.#services = storeOf()!.list('service');
    const isFilling = () =>
      storeOf()!
        .list('volume')
        .some(({ Pair }) => Pair?.State === 'behind');
    do await this.#rest();
    while (isFilling() && !this.#hosts.fillsForever && cluster.clock.monotonicMs() < boundMs);
  }

  #settings(view: View): Change[] {
    const nodes = this.#cluster.machines.map((machine, at): Change => {
      const Labels = {
        ...(this.#random.integer(2) === 0 && { disk: 'ssd' }),
        ...(this.#excluded.includes(machine) && { [servesRoutesLabel]: 'false' }),
      };
      const Address = `${this.#hosts.of(machine).isOnLan ? '192.0.2' : '198.51.100'}.${at + 1}/24`;
      const Spec = { ...view.get('node', machine.nodeId)!.Spec, Labels };
      const HostNetworks = [{ Kind: 'address', Address, Device: 'eth0' } as const];
      return { op: 'merge', kind: 'node', id: machine.nodeId, fields: { Spec, HostNetworks } };
    });
    const { ID: id, Spec } = view.cluster()!;
    const Labels = this.#hasEntryAddress ? { [entryAddressLabel]: entryAddress } : {};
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
    if (!mount || this.#random.integer(3) === 0) return [...changes];
    const [, id] = spec.TaskTemplate.Placement!.Constraints![0]!.split('==');
    const node = view.get('node', this.#cluster.machineOfNode(id)!.nodeId)!;
    const object = { ...newVolume(this.#newId(), mount.nameIn(1), stack, node), Path: mount.path! };
    return [{ op: 'create', kind: 'volume', object }, ...changes];
  }

  async #pause({ nodeId: id }: Machine): Promise<void> {
    await this.#propose((view) => {
      const Spec = { ...view.get('node', id)!.Spec, Availability: 'pause' as const };
      return [{ op: 'merge', kind: 'node', id, fields: { Spec } }];
    });
  }

  async #propose(changesOf: (view: View) => Change[]): Promise<void> {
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

  #working(): string[][] {
    return this.#services.map(({ ID }) => this.#hosts.working(ID));
  }

  #hasRetries(): boolean {
    return this.#services.some(({ Spec }) => Spec.TaskTemplate.ContainerSpec.Image === localImage);
  }

  async #rest(): Promise<void> {
    const restMs = this.#hasRetries() ? quietMs.withRetries : quietMs.plain;
    const { clock, invariants } = this.#cluster;
    const stepMs = 500;
    let [state, sinceMs] = ['', clock.monotonicMs()];
    // Tasks whose image is missing are replaced without end, so the log never rests.
    const pairs = () =>
      (this.#cluster.leader()?.manager.store.list('volume') ?? []).flatMap(({ Pair }) => Pair?.Epoch ?? []);
    for (const endMs = sinceMs + boundMs; clock.monotonicMs() - sinceMs < restMs && !invariants.violation; ) {
      await this.#cluster.pass(stepMs);
      const next = JSON.stringify([this.#working(), pairs()]);
      if (next !== state) [state, sinceMs] = [next, clock.monotonicMs()];
      if (clock.monotonicMs() > endMs)
        invariants.violate('comes-to-rest', 'containers start and stop without end');
    }
  }

  async #lose(machine: Machine): Promise<void> {
    this.#hosts.cutPower(machine);
    const isFenced = this.#services.some(({ Spec }) => 'shoal.partition.stop-on-isolation' in Spec.Labels);
    await this.#cluster.pass(isFenced ? lossMs.fenced : lossMs.plain);
    await this.#rest();
  }

  #ask(lost: Machine, plant: Plant | undefined): Promise<WhatIf> {
    const { store } = this.#cluster.leader()!.manager;
    const copy = new Store();
    copy.restore(store.index, store.snapshot());
    const known = { view: copy as View, probes: this.#hosts.probes() };
    const { view, probes } = { ...known, ...plant?.whatIf?.(known) };
    const question = {
      nodeIds: [lost.nodeId],
      isShown: () => true,
      probes,
      signal: new AbortController().signal,
    };
    return whatIf(view, question, { clock: this.#cluster.clock, random: seededRandom(1) });
  }

  #isReached({ Spec }: Service): boolean {
    const hasRoute = 'shoal.route' in Spec.Labels;
    if (!hasRoute && !Spec.EndpointSpec?.Ports?.length) return true;
    const servers = this.#cluster.machines.filter((one) => !one.isOff && !this.#excluded.includes(one));
    if (!this.#hasEntryAddress) return !hasRoute || servers.length > 0;
    return servers.some((one) => this.#hosts.of(one).isOnLan && this.#hosts.of(one).hasKeepalived);
  }

  /** Returns how the answer differs from what has happened. `before` and `after` list the machine of each working container. */
  #compare(answer: WhatIf, service: Service, lost: Machine, before: string[], after: string[]) {
    const { Name } = service.Spec;
    const isListed = answer.Services.includes(Name);
    if (isListed !== before.length > 0)
      return `it ran on [${before}], and is ${isListed ? '' : 'not '}listed`;
    if (!isListed) {
      this.#count('down before the loss');
      return undefined;
    }
    const said: Pick<AffectedService, 'Outcome' | 'After' | 'To' | 'Obstacles' | 'DelayMs'> =
      answer.Losses[0]!.Services.find((one) => one.Name === Name) ??
      ({ Outcome: 'runs', After: before.length, To: [], Obstacles: [], DelayMs: 0 } as const);
    const countOn = (all: string[], name: string) => all.filter((one) => one === name).length;
    const To = [...new Set(after.filter((name) => countOn(after, name) > countOn(before, name)))].sort();
    const Outcome =
      after.length === 0 || !this.#isReached(service) ? 'down' : To.length > 0 ? 'moves' : 'runs';
    this.#count(before.includes(lost.name) ? `on the lost node, ${Outcome}` : `on other nodes, ${Outcome}`);
    for (const { Cause } of said.Obstacles) this.#count(`cause ${Cause}`);
    // A node is chosen by its number of tasks, which keeps changing while some task fails and is replaced.
    const isExact = !this.#hasRetries() && To.length > 0;
    if (isExact) this.#count('new nodes compared');
    if (said.Outcome !== Outcome || said.After !== after.length || (isExact && `${said.To}` !== `${To}`))
      return `the answer is ${said.Outcome} with ${said.After} tasks to [${said.To}], but it is ${Outcome}: [${before}] became [${after}]`;
    const hasRemedy = said.Obstacles.some(({ Advice }) => Advice.some(({ Command }) => Command));
    return Outcome === 'down' && !hasRemedy
      ? `it has no command: ${JSON.stringify(said.Obstacles)}`
      : undefined;
  }

  #count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
  }
}
