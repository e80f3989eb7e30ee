/**
 * Runs a database with replicated volumes in a simulated cluster, and checks `no-write-lost`, `one-writer` and `orderly-handover`. The checks look only at containers and
 * at the model of DRBD. No user helps after the faults: the database must run on two equal copies again.
 */

import { namedVolumesOf } from '../../../agent/engine/simulated/simulated-requests.ts';
import { acceptServiceSpec } from '../../../manager/api/validation/spec-validation.ts';
import { latestFeatureVersion } from '../../../manager/model/feature-version.ts';
import { createServiceChanges } from '../../../manager/model/services/service-changes.ts';
import type { View } from '../../../manager/model/view.ts';
import { volumeNamed } from '../../../manager/model/volumes/claims.ts';
import { type Id, newId } from '../../../proto/objects/ids.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import type { ClusterView } from '../cluster/cluster-view.ts';
import type { Machine } from '../cluster/machine.ts';
import type { Network } from '../effects/network.ts';
import { seededRandom } from '../effects/random.ts';
import { inScope } from '../events/projects.ts';
import { type Device, DrbdHost, type DrbdWorld, tickOf } from './drbd-model.ts';
import { HostStock } from './host-stock.ts';

const tickMs = 100;

/** Returns undefined unless the container runs. Each start gives it another pid. */
function pidOf({ engine }: Machine, containerId: string): number | undefined {
  return engine.states().find(({ id, phase }) => id === containerId && phase === 'running')?.pid;
}

export class Replication {
  readonly names: readonly string[];
  /** How often each case occurred, to see how much was checked. */
  readonly counts: Record<string, number> = { runs: 1 };
  readonly #cluster: ClusterView;
  readonly #world: DrbdWorld;
  readonly #acknowledged = new Map<string, number[]>();
  /** For each volume, the device that was promoted last. */
  readonly #promoted = new Map<string, Device>();
  /** The containers that wait for a write. */
  readonly #waiting = new Set<string>();
  readonly #stocks = new Map<Machine, HostStock>();
  #writes = 0;
  #lastAcknowledgedMs = 0;

  constructor(cluster: ClusterView, network: Network) {
    this.#cluster = cluster;
    const random = seededRandom(cluster.seed + 0x7c000000);
    this.names = random.integer(4) === 0 ? ['db-data', 'db-log'] : ['db-data'];
    const note = (what: string) => cluster.trace.note(what);
    this.#world = {
      clock: cluster.clock,
      network,
      random,
      hosts: [],
      note,
      onPromoted: (device) => this.#onPromoted(device),
    };
    for (const machine of cluster.machines) {
      const host = new DrbdHost(machine.name, this.#world);
      const signalUsers = (volume: string, signal: string) => this.#signalUsers(machine, volume, signal);
      this.#stocks.set(machine, new HostStock(machine));
      machine.mirrors = {
        devicesFor: (process) => this.stockOf(machine).limited(host.devicesFor(process, signalUsers)),
        powerCut: () => host.powerCut(),
      };
    }
  }

  hostOf({ name }: Machine): DrbdHost {
    return this.#world.hosts.find((host) => host.name === name)!;
  }

  stockOf(machine: Machine): HostStock {
    return this.#stocks.get(machine)!;
  }

  repair(machine: Machine): void {
    Object.assign(this.stockOf(machine), { isDiskFull: false, isRegistryAway: false });
    Object.assign(this.hostOf(machine), { isDiskFailing: false, isFull: false });
  }

  /**
   * Returns a function that puts a snapshot of the machine's volumes back. Among random faults, it does so only if nothing has to be lost: another
   * copy is current, and its ticks show that it is newer, in case its host loses power too.
   */
  snapshot(machine: Machine): () => void {
    const host = this.hostOf(machine);
    const { disks, putBack } = host.snapshot();
    const oldTick = Math.max(0, ...[...disks.values()].map(tickOf));
    const hasNewerPeer = (name: string) => {
      const { pair } = host.entries.find((entry) => entry.name === name) ?? {};
      if (pair?.State !== 'current' || pair.Survivor) return false;
      const acknowledged = this.#acknowledged.get(name) ?? [];
      return this.#copiesBeside(host, name).some(
        (disk) => tickOf(disk) > oldTick + 1 && acknowledged.every((number) => disk.writes.has(number)),
      );
    };
    return () => {
      if (this.#cluster.scope.story === undefined && !this.names.every(hasNewerPeer)) return;
      this.#cluster.trace.note(`${machine.name}: is restored from a snapshot`);
      this.#count('returns from a snapshot');
      putBack();
      // Writes that only this host had are gone, whatever Shoal does.
      for (const [name, numbers] of this.#acknowledged) {
        const copies = this.#copiesBeside(host, name);
        this.#acknowledged.set(
          name,
          numbers.filter((number) => copies.some(({ writes }) => writes.has(number))),
        );
      }
    };
  }

  #copiesBeside(host: DrbdHost, name: string) {
    return this.#world.hosts
      .filter((other) => other !== host)
      .flatMap(({ entries, disks }) =>
        entries.flatMap((entry) => (entry.name === name && disks.get(entry.id)) || []),
      );
  }

  /** Returns the machine whose device was promoted last, and the machine that the leader takes for its peer. */
  members(): [Machine, Machine] {
    const { machines } = this.#cluster;
    const primary = this.#cluster.machine(this.#promoted.get(this.names[0]!)!.host.name);
    const store = this.#cluster.leader()?.manager.store;
    const { Primary, Secondary } = (store && volumeNamed(store, this.names[0]!)?.Pair) ?? {};
    const others = machines.filter((one) => one !== primary);
    const listed = others.find(({ nodeId }) => nodeId === Primary || nodeId === Secondary);
    return [primary, listed ?? others.find((one) => this.hostOf(one).devices.size > 0) ?? others[0]!];
  }

  /** Deploys the database, and waits until all managers know its volumes. Some runs begin their faults before there is a second copy. */
  async start(): Promise<void> {
    const cluster = this.#cluster;
    const { random } = this.#world;
    const spec: ServiceSpec = {
      Name: 'db',
      Labels: {
        'shoal.volume.copies': '2',
        'shoal.volume.replace-after': random.integer(2) === 0 ? '6s' : '10m',
      },
      TaskTemplate: {
        ContainerSpec: {
          Image: 'web:1',
          Labels: { 'shoal.simulated.stop-ms': random.integer(2) === 0 ? '50' : '2000' },
          Mounts: this.names.map((Source) => ({ Type: 'volume', Source, Target: `/${Source}` })),
        },
        RestartPolicy: { Condition: 'any', Delay: 2e8 },
        // Nothing fails over while the only manager is off.
        Placement: { Constraints: cluster.scope.workers > 0 ? ['node.role == worker'] : [] },
      },
      Mode: { Replicated: { Replicas: 1 } },
    };
    await cluster.passUntil(
      () => cluster.leader()?.manager.store.cluster()?.FeatureVersion === latestFeatureVersion,
      10_000,
    );
    void cluster.ask(cluster.machine(cluster.leader()!.machine), (manager) => {
      const makeId = <I extends Id<string>>(): I => newId<I>(random);
      return manager.propose(
        createServiceChanges(
          acceptServiceSpec(manager.store, inScope(cluster.scope, spec)),
          cluster.clock.now(),
          makeId,
        ).changes,
      );
    });
    this.#tick();
    const isEarly = cluster.scope.story === undefined && random.integer(5) === 0;
    const isKnown = (view: View) =>
      this.names.every((name) => {
        const volume = volumeNamed(view, name);
        return isEarly ? volume?.Seen === 'marker' : volume?.Pair?.State === 'current';
      });
    if (
      !(await cluster.passUntil(
        () => cluster.managers().every(({ manager }) => isKnown(manager.store)),
        30_000,
      ))
    )
      cluster.invariants.violate('converges', 'the volumes got no second copy without any fault');
  }

  /** Lists how the volumes differ from two equal copies on which the database writes. */
  unsettled(view: View): string[] {
    const isWriting = this.#cluster.clock.monotonicMs() - this.#lastAcknowledgedMs <= 2 * tickMs;
    return [
      ...(isWriting ? [] : ['the database does not write']),
      ...this.names.flatMap((name) => {
        const devices = this.#world.hosts
          .flatMap((host) => [...host.devices.values()])
          .filter((one) => one.name === name);
        const { Pair } = volumeNamed(view, name) ?? {};
        const [one, other] = devices.map(({ data }) => [...data.writes].sort().join());
        if (Pair?.State !== 'current' || Pair.Inquiry)
          return [`the pair of ${name} is ${JSON.stringify(Pair)}`];
        if (devices.some(({ bytes }) => bytes < Pair.Bytes))
          return [`${name} has not grown to ${Pair.Bytes} bytes`];
        return devices.length === 2 && one === other
          ? []
          : [`${name} has ${devices.length} copies that differ`];
      }),
    ];
  }

  #signalUsers(machine: Machine, volume: string, signal: string): void {
    const host = this.hostOf(machine);
    for (const [id, request] of machine.engine.requests()) {
      if (!pidOf(machine, id) || !namedVolumesOf(request).some(({ name }) => name === volume)) continue;
      if (
        signal === 'KILL' &&
        [...host.devices.values()].every((one) => one.isMounted && host.hasEqualPeer(one))
      )
        this.#cluster.invariants.violate(
          'orderly-handover',
          `${machine.name} kills a container whose copies are equal`,
        );
      machine.engine.exit(id, signal === 'KILL' ? 137 : 0);
    }
  }

  #count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
  }

  #onPromoted(device: Device): void {
    const before = this.#promoted.get(device.name);
    if (before)
      this.#count(before.host === device.host ? 'promotions on the same node' : 'promotions on another node');
    this.#promoted.set(device.name, device);
  }

  #tick(): void {
    for (const host of this.#world.hosts) host.tick();
    for (const machine of this.#cluster.machines) {
      for (const { id, phase } of machine.isOff ? [] : machine.engine.states()) {
        if (phase !== 'running') continue;
        for (const { name } of namedVolumesOf(machine.engine.requests().get(id)!))
          this.#write(machine, id, name);
      }
    }
    this.#cluster.clock.after(tickMs, () => this.#tick());
  }

  #write(machine: Machine, containerId: string, name: string): void {
    const { invariants, clock } = this.#cluster;
    const pid = pidOf(machine, containerId);
    const [host, key] = [this.hostOf(machine), `${containerId}/${pid}/${name}`];
    const device = [...host.devices.values()].find((one) => one.name === name && one.isMounted);
    if (this.#waiting.has(key) || !pid) return;
    // A real engine can't start the container, or its writes fail.
    if (!device) {
      machine.engine.exit(containerId, 1);
      return;
    }
    const acknowledged = this.#acknowledged.get(name) ?? [];
    this.#acknowledged.set(name, acknowledged);
    const number = ++this.#writes;
    this.#waiting.add(key);
    const isWritten = host.write(device, number, () => {
      this.#waiting.delete(key);
      if (pidOf(machine, containerId) !== pid) return;
      if (this.#promoted.get(name) !== device)
        invariants.violate(
          'one-writer',
          `${machine.name} acknowledges a write to ${name} after another node was promoted`,
        );
      const visible = host.visibleWrites(device);
      const lost = acknowledged.filter((one) => visible && !visible.has(one)).length;
      if (lost > 0)
        invariants.violate('no-write-lost', `${name} on ${machine.name} lacks ${lost} acknowledged writes`);
      acknowledged.push(number);
      this.#count('acknowledged writes');
      this.#lastAcknowledgedMs = clock.monotonicMs();
    });
    if (!isWritten) machine.engine.exit(containerId, 1);
  }
}
