/** What the machines of a run about `node what-if` have apart from Shoal: images, DRBD, keepalived and a LAN. Also says what really works on them. */

import { namedVolumesOf } from '../../../agent/engine/simulated/simulated-requests.ts';
import type { HostProbes } from '../../../manager/model/what-if-question.ts';
import { engineImageName, isClusterImage } from '../../../proto/images/cluster-images.ts';
import { serviceIdLabel } from '../../../proto/objects/container-labels.ts';
import { dataPlaneLabel } from '../../../proto/objects/node-labels.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { SimulatedCluster } from '../cluster/cluster.ts';
import type { Machine } from '../cluster/machine.ts';
import { type SeededRandom, seededRandom } from '../effects/random.ts';
import { DrbdHost, type DrbdWorld } from '../replication/drbd-model.ts';
import { keptImage, localImage } from './random-cluster.ts';

const tickMs = 100;

interface Host {
  readonly drbd: DrbdHost;
  readonly images: Set<string>;
  readonly hasKeepalived: boolean;
  readonly isOnLan: boolean;
  /** Whether its manager has the layers of the image that the cluster keeps. */
  readonly hasLayers: boolean;
}

export class Hosts {
  /** Whether second copies never become complete, like those of very large volumes. */
  readonly fillsForever: boolean;
  readonly #cluster: SimulatedCluster;
  readonly #hosts = new Map<Machine, Host>();
  #writes = 0;
  #wasPulled = false;

  constructor(cluster: SimulatedCluster, random: SeededRandom) {
    const { clock, network, trace, machines, scope } = cluster;
    this.#cluster = cluster;
    this.fillsForever = random.integer(6) === 0;
    const note = (what: string) => trace.note(what);
    // DRBD has its own random numbers, so that its timing doesn't change which cluster a seed describes.
    const world: DrbdWorld = {
      clock,
      network,
      random: seededRandom(cluster.seed),
      hosts: [],
      note,
      onPromoted: () => {},
    };
    const holder = random.integer(scope.managers);
    for (const [at, machine] of machines.entries()) {
      const host: Host = {
        drbd: new DrbdHost(machine.name, world),
        images: new Set(at > 0 && random.integer(4) === 0 ? [localImage] : []),
        hasKeepalived: random.integer(3) > 0,
        isOnLan: random.integer(3) > 0,
        hasLayers: at === holder || (at < scope.managers && random.integer(4) === 0),
      };
      this.#hosts.set(machine, host);
      machine.engine.traits = {
        labels: { [dataPlaneLabel]: 'vxlan' },
        has: (image) => host.images.has(engineImageName(image)),
        pull: (image) => this.#pull(host, image),
      };
      machine.mirrors = {
        devicesFor: (process) => host.drbd.devicesFor(process, (id) => machine.engine.exit(id, 137)),
        powerCut: () => host.drbd.powerCut(),
      };
    }
    const tick = () => {
      for (const host of world.hosts) {
        for (const device of this.fillsForever ? host.devices.values() : []) device.syncEndsAtMs = Infinity;
        host.tick();
      }
      clock.after(tickMs, tick);
    };
    tick();
  }

  of(machine: Machine): Host {
    return this.#hosts.get(machine)!;
  }

  #holders(): Machine[] {
    return this.#cluster.machines.filter((one) => !one.isOff && this.of(one).hasLayers);
  }

  async #pull({ images }: Host, image: string): Promise<void> {
    if (images.has(engineImageName(image))) return;
    if (image === localImage && this.#wasPulled) throw new ShoalError('not-found', `No such image: ${image}`);
    this.#wasPulled ||= image === localImage;
    // An agent waits for a manager that has the layers.
    if (isClusterImage(image) && this.#holders().length === 0) await new Promise(() => {});
    images.add(engineImageName(image));
  }

  /** Answers as the hosts and the registry would. */
  probes(): HostProbes {
    const machineOf = (id: string) => this.#cluster.machineOfNode(id)!;
    return {
      hasImage: async (id, image) => machineOf(id).engine.traits!.has(image),
      askRegistry: async (image) => (image === localImage && this.#wasPulled ? { refusal: 'not found' } : {}),
      managersWith: async (image) => (image === keptImage ? this.#holders().map(({ nodeId }) => nodeId) : []),
      hasKeepalived: async (id) => this.of(machineOf(id)).hasKeepalived,
    };
  }

  cutPower(machine: Machine): void {
    this.#cluster.trace.note(`${machine.name}: the power is cut`);
    machine.mirrors!.powerCut();
    machine.isOff = true;
    machine.killManager();
    machine.killAgent(() => false);
    machine.engine.recover({ containersSurvive: false });
    machine.engine.crash();
  }

  /** Returns the machine of each of the service's containers that runs and whose writes complete. It does not look at the store. */
  working(serviceId: string): string[] {
    return this.#cluster.machines.flatMap((machine) =>
      (machine.isOff ? [] : machine.engine.states())
        .filter(({ phase, labels }) => phase === 'running' && labels[serviceIdLabel] === serviceId)
        .filter(({ id }) =>
          namedVolumesOf(machine.engine.requests().get(id)!).every(({ name }) => this.#write(machine, name)),
        )
        .map(() => machine.name),
    );
  }

  #write(machine: Machine, volume: string): boolean {
    const { drbd } = this.of(machine);
    const device = [...drbd.devices.values()].find(({ name }) => name === volume);
    if (!device) return true;
    let isAcknowledged = false;
    drbd.write(device, ++this.#writes, () => {
      isAcknowledged = true;
    });
    return isAcknowledged;
  }
}
