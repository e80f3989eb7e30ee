/**
 * The faults of runs with replicated volumes. Most losses of data need several faults in the right order, which random faults rarely have. So a run also
 * has a story: one of these sequences, with random gaps.
 */

import type { DeviceStep } from '../../../agent/volumes/mirrors/devices.ts';
import { assignmentChanges } from '../../../manager/api/extensions/volumes/assignment.ts';
import { silentHostMs } from '../../../manager/model/services/kept-tasks.ts';
import { volumeNamed } from '../../../manager/model/volumes/claims.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import type { SimulatedCluster } from '../cluster/cluster.ts';
import type { Machine } from '../cluster/machine.ts';
import type { SeededRandom } from '../effects/random.ts';
import type { HostStock } from './host-stock.ts';
import type { Replication } from './replication.ts';
import { silentStories } from './silent-stories.ts';
import { snapshotStories } from './snapshot-stories.ts';

export interface StoryTools {
  readonly cluster: SimulatedCluster;
  readonly random: SeededRandom;
  readonly isOver: () => boolean;
  powerOff(machine: Machine): void;
  powerOn(machine: Machine): void;
  /** The containers keep running. The engine returns with a reboot, or at the end of the faults. */
  silenceEngine(machine: Machine): void;
}

export type Story = (stage: Stage, primary: Machine, secondary: Machine) => Promise<unknown>;

export class Stage {
  readonly tools: StoryTools;
  readonly #cluster: SimulatedCluster;
  readonly #replication: Replication;

  constructor(tools: StoryTools, replication: Replication) {
    this.tools = tools;
    this.#cluster = tools.cluster;
    this.#replication = replication;
  }

  /** Waits about that long. Never resolves after the faults have ended. */
  async wait(aboutMs: number): Promise<void> {
    await delay(this.#cluster.clock, aboutMs * (0.5 + this.tools.random.float()));
    if (this.tools.isOver()) await new Promise(() => {});
  }

  async until(condition: () => boolean): Promise<void> {
    while (!condition()) await this.wait(30);
  }

  /** Waits until the machine has been promoted, and its database has written. */
  async takeover(machine: Machine): Promise<void> {
    await this.until(() => this.#replication.members()[0] === machine);
    await this.writes();
  }

  async writes(): Promise<void> {
    const count = () => this.#replication.counts['acknowledged writes'] ?? 0;
    const before = count();
    await this.until(() => count() > before + 4);
  }

  /** Waits for writes while the story's lack of space or images lasts, and counts that for stories.test.ts. */
  async recovery(): Promise<void> {
    await this.writes();
    this.#replication.counts['recoveries with a lack'] = 1;
  }

  /** Returns the state of the first volume's link. */
  linkOf(machine: Machine): string | undefined {
    const devices = [...this.#replication.hostOf(machine).devices.values()];
    return devices.find(({ name }) => name === this.#replication.names[0])?.link;
  }

  onStep(machine: Machine, wanted: DeviceStep): Promise<void> {
    return new Promise((resolve) => {
      this.#replication.hostOf(machine).onStep = (step) =>
        step === wanted && !this.tools.isOver() && resolve();
    });
  }

  /** Lets a step fail until the machine boots, or the faults end. */
  fail(machine: Machine, failing: DeviceStep): void {
    let hasBooted = false;
    this.#replication.hostOf(machine).onStep = (step) => {
      hasBooted ||= step === 'attach';
      if (step === failing && !hasBooted && !this.tools.isOver()) throw new Error(`DRBD fails to ${step}`);
    };
  }

  disk(machine: Machine, isFailing: boolean): void {
    this.#cluster.trace.note(`${machine.name}: the disk of the volumes ${isFailing ? 'fails' : 'works'}`);
    this.#replication.hostOf(machine).isDiskFailing = isFailing;
  }

  /** Detaches the machine's disks now, whether or not anything writes. */
  async detach(machine: Machine): Promise<void> {
    this.disk(machine, true);
    this.#replication.hostOf(machine).accessDisks();
  }

  snapshot(machine: Machine): () => void {
    return this.#replication.snapshot(machine);
  }

  async fill(machine: Machine): Promise<void> {
    this.#replication.hostOf(machine).isFull = true;
    await this.wait(1_500);
    this.#replication.hostOf(machine).isFull = false;
  }

  stock(
    machine: Machine,
    change: Partial<Pick<HostStock, 'isDiskFull' | 'isRegistryAway' | 'lacksImages'>>,
  ): void {
    this.#cluster.trace.note(`${machine.name}: ${JSON.stringify(change)}`);
    Object.assign(this.#replication.stockOf(machine), change);
  }

  /** Keeps the machine's file systems full until its devices have grown. */
  async growth(machine: Machine): Promise<void> {
    const host = this.#replication.hostOf(machine);
    const sizes = new Map([...host.devices].map(([id, { bytes }]) => [id, bytes]));
    host.isFull = true;
    await this.until(() => [...host.devices].every(([id, { bytes }]) => bytes > (sizes.get(id) ?? 0)));
    host.isFull = false;
  }

  /** Whether the leader knows that the machine can't pull an image. */
  hasFailedPull({ nodeId }: Machine): boolean {
    const node = this.#cluster.leader()?.manager.store.get('node', nodeId);
    return node?.MemberImages?.some((image) => image.Error) === true;
  }

  cut(machine: Machine, others = this.#cluster.machines): void {
    this.#cluster.trace.note(`${machine.name}: is cut off from ${others.map(({ name }) => name)}`);
    for (const { name } of others) {
      this.#cluster.network.cut(machine.name, name);
      this.#cluster.network.cut(name, machine.name);
    }
  }

  heal(): void {
    this.#cluster.trace.note('the network works');
    this.#cluster.network.healAll();
  }

  /** Stops or starts all managers, so that no report is recorded meanwhile. */
  managers(areRunning: boolean): void {
    this.#cluster.trace.note(`all managers ${areRunning ? 'start' : 'are killed'}`);
    for (const machine of this.#cluster.machines) {
      if (areRunning) this.#cluster.startManager(machine);
      else machine.killManager();
    }
  }

  availability(machine: Machine, Availability: 'drain' | 'active'): void {
    const leader = this.#cluster.leader();
    const node = leader?.manager.store.get('node', machine.nodeId);
    if (!leader || !node) return;
    this.#cluster.trace.note(`${machine.name}: availability ${Availability}`);
    const change = {
      op: 'merge',
      kind: 'node',
      id: node.ID,
      fields: { Spec: { ...node.Spec, Availability } },
    } as const;
    this.#cluster
      .ask(this.#cluster.machine(leader.machine), (manager) => manager.propose([change]))
      .catch(() => {});
  }

  /** Returns a function that sends the machine the present pairs, as a deposed leader may do much later. */
  async orders(machine: Machine): Promise<() => Promise<unknown>> {
    const cluster = this.#cluster;
    await this.until(() => cluster.leader() !== undefined);
    const volumes = cluster.leader()!.manager.store.list('volume');
    return () =>
      Promise.allSettled(
        volumes.map(({ ID, Generation, Spec, Pair: pair }) => {
          const order = { name: Spec.Name, labels: Spec.Labels, marker: { ID, Generation }, pair };
          const leader = cluster.leader();
          return (
            leader &&
            cluster.ask(cluster.machine(leader.machine), async (manager) =>
              manager.leading()?.volumeHosts.request(machine.nodeId!, 'follow-pair', order),
            )
          );
        }),
      );
  }

  /** Repeats `shoal volume assign` for the first volume until it is accepted. */
  async assign(machine: Machine): Promise<void> {
    const cluster = this.#cluster;
    const attempt = async () =>
      cluster.ask(cluster.machine(cluster.leader()!.machine), async (manager) => {
        const { ID, Spec } = volumeNamed(manager.store, this.#replication.names[0]!)!;
        const node = manager.store.get('node', machine.nodeId)!;
        const order = { name: Spec.Name, node, isEmpty: false, newId: ID, now: cluster.clock.now() };
        await manager.propose(assignmentChanges(manager.store, order));
        return true;
      });
    while (!(await attempt().catch(() => false))) await this.wait(300);
    cluster.trace.note(`${machine.name}: is assigned the volume`);
  }

  /** Does what `shoal volume rm --node` does for the first volume. */
  async removeCopy({ nodeId }: Machine): Promise<void> {
    const cluster = this.#cluster;
    await cluster.ask(cluster.machine(cluster.leader()!.machine), async (manager) =>
      manager.leading()?.volumeHosts.request(nodeId!, 'remove', { name: this.#replication.names[0]! }),
    );
  }

  get isCurrent(): boolean {
    const volumes = this.#cluster.leader()?.manager.store.list('volume');
    return volumes?.every(({ Pair }) => Pair?.State === 'current') === true;
  }

  /** Copies the disk of a manager other than `avoided`. The returned function replaces all managers with that copy. */
  async backUp(...avoided: Machine[]): Promise<() => Promise<void>> {
    const cluster = this.#cluster;
    const candidate = () =>
      cluster.machines.find((one) => one.manager?.manager.store.count('volume') && !avoided.includes(one));
    await this.until(() => candidate() !== undefined);
    const machine = candidate()!;
    const { appliedIndex } = machine.manager!.manager.raft.status();
    const files = machine.disk.durableFiles();
    cluster.trace.note(`${machine.name}: a backup is made at index ${appliedIndex}`);
    return async () => {
      await this.until(() => !machine.isOff && machine.hasLog);
      cluster.trace.note(`${machine.name}: the backup is restored`);
      machine.killManager();
      await Promise.all(cluster.machines.filter((other) => other !== machine).map((other) => other.wipe()));
      machine.disk.restore(files);
      cluster.force(machine, appliedIndex);
    };
  }
}

/** The fault comes while only one mirror knows that a resynchronization has ended. */
async function cutAtEndOfSync(stage: Stage, primary: Machine, secondary: Machine): Promise<void> {
  await stage.until(() => stage.linkOf(secondary) === 'established' && stage.linkOf(primary) === 'source');
  await stage.wait(150);
  stage.cut(primary);
  await stage.wait(9_000);
}

/** One disk misses writes while no manager can record that. Then both machines lose their power, and the one with that disk returns first. */
const missedWrites =
  (isOfPrimary: boolean): Story =>
  async (stage, primary, secondary) => {
    const stale = isOfPrimary ? primary : secondary;
    stage.managers(false);
    stage.disk(stale, true);
    await stage.writes();
    for (const machine of [primary, secondary]) stage.tools.powerOff(machine);
    stage.disk(stale, false);
    stage.tools.powerOn(stale);
    stage.managers(true);
    await stage.wait(12_000);
  };

/** The secondary's disk misses writes while no agent reports that. Then both machines lose their power, and only the secondary returns. */
async function unreportedDisk(stage: Stage, primary: Machine, secondary: Machine): Promise<void> {
  secondary.killAgent(() => false);
  stage.disk(secondary, true);
  await stage.writes();
  stage.tools.powerOff(primary);
  stage.tools.powerOff(secondary);
  stage.disk(secondary, false);
  await stage.wait(3_000);
  stage.tools.powerOn(secondary);
  await stage.wait(9_000);
}

export const stories: Readonly<Record<string, Story>> = {
  async 'isolated-primary'(stage, primary, secondary) {
    stage.cut(primary);
    await stage.takeover(secondary);
    stage.heal();
    await stage.wait(3_000);
  },
  async 'lost-while-outdated'(stage, primary, secondary) {
    stage.cut(secondary);
    await stage.wait(4_000);
    await stage.writes();
    stage.tools.powerOff(primary);
    stage.heal();
    await stage.wait(9_000);
  },
  async 'unreported-disk'(stage, primary, secondary) {
    primary.killAgent(() => false);
    await delay(stage.tools.cluster.clock, silentHostMs);
    await stage.wait(1_500);
    await unreportedDisk(stage, primary, secondary);
  },
  'stale-secondary': missedWrites(false),
  'stale-primary': missedWrites(true),
  async 'peer-without-disk'(stage, primary, secondary) {
    stage.managers(false);
    stage.disk(primary, true);
    await stage.writes();
    for (const machine of [primary, secondary]) stage.tools.powerOff(machine);
    stage.disk(primary, false);
    for (const machine of [primary, secondary]) stage.tools.powerOn(machine);
    stage.managers(true);
    await stage.onStep(secondary, 'connect');
    await stage.detach(secondary);
    await stage.wait(4_000);
  },
  async 'cut-at-end-of-sync'(stage, primary, secondary) {
    stage.cut(primary, [secondary]);
    await stage.wait(4_000);
    await stage.writes();
    stage.heal();
    await cutAtEndOfSync(stage, primary, secondary);
  },
  async 'unrecorded-sync'(stage, primary, secondary) {
    primary.agent?.process.pause();
    stage.managers(false);
    stage.disk(secondary, true);
    await stage.writes();
    stage.disk(secondary, false);
    // The secondary attaches its disk again only after it has lost the primary.
    stage.cut(secondary, [primary]);
    await stage.onStep(secondary, 'attach');
    stage.heal();
    await Promise.race([stage.wait(12_000), stage.until(() => stage.linkOf(primary) === 'source')]);
    const cut = cutAtEndOfSync(stage, primary, secondary);
    await stage.wait(3_000);
    stage.managers(true);
    await Promise.race([cut, stage.wait(9_000)]);
  },
  async 'restored-with-old-primary'(stage, primary, secondary) {
    const restore = await stage.backUp(primary, secondary);
    stage.cut(primary);
    await stage.takeover(secondary);
    stage.tools.powerOff(secondary);
    await restore();
    stage.heal();
    await stage.wait(9_000);
  },
  async 'restored-while-outdated'(stage, primary, secondary) {
    stage.cut(secondary);
    await stage.wait(4_000);
    await stage.writes();
    const restore = await stage.backUp(primary, secondary);
    stage.heal();
    await stage.until(() => stage.linkOf(primary) === 'established');
    await stage.wait(2_500);
    stage.tools.powerOff(primary);
    await stage.takeover(secondary);
    await restore();
    stage.tools.powerOn(primary);
    await stage.wait(4_000);
  },
  async 'late-order'(stage, primary, secondary) {
    stage.cut(secondary);
    await stage.wait(4_000);
    await stage.writes();
    const send = await stage.orders(primary);
    stage.heal();
    await stage.until(() => stage.isCurrent);
    await send();
    await stage.wait(1);
    stage.cut(primary);
    await stage.takeover(secondary);
  },
  async drain(stage, primary, secondary) {
    stage.availability(primary, 'drain');
    await stage.takeover(secondary);
    stage.availability(primary, 'active');
    await stage.wait(2_000);
  },
  async 'diskless-while-behind'(stage, primary, secondary) {
    stage.cut(primary, [secondary]);
    await stage.wait(4_000);
    await stage.writes();
    stage.heal();
    await stage.until(() => stage.linkOf(primary) === 'source');
    stage.managers(false);
    secondary.killAgent(() => false);
    await stage.until(() => stage.linkOf(primary) === 'established');
    await stage.detach(primary);
    await stage.wait(2_000);
  },
  async 'failing-disconnect'(stage, primary, secondary) {
    stage.fail(secondary, 'disconnect');
    primary.killAgent(() => false);
    await delay(stage.tools.cluster.clock, silentHostMs);
    await stage.wait(9_000);
    await unreportedDisk(stage, primary, secondary);
  },
  async 'full-secondary'(stage, primary, secondary) {
    stage.stock(secondary, { isDiskFull: true });
    await stage.growth(primary);
    await stage.recovery();
    stage.tools.powerOff(primary);
    await stage.wait(6_000);
  },
  async 'size-given-up'(stage, primary, secondary) {
    stage.stock(primary, { isDiskFull: true });
    await stage.fill(primary);
    await stage.wait(3_000);
    stage.tools.powerOff(primary);
    await stage.takeover(secondary);
    stage.tools.powerOn(primary);
    await stage.recovery();
  },
  async 'pruned-secondary'(stage, primary, secondary) {
    stage.stock(secondary, { isRegistryAway: true, lacksImages: true });
    await stage.until(() => stage.hasFailedPull(secondary));
    stage.tools.powerOff(primary);
    await stage.wait(8_000);
    stage.tools.powerOn(primary);
    await stage.recovery();
  },
  /** The prune may not be noticed before the failover. */
  async 'failover-without-image'(stage, primary, secondary) {
    stage.tools.powerOff(primary);
    stage.stock(secondary, { isRegistryAway: true, lacksImages: true });
    await stage.wait(10_000);
    stage.tools.powerOn(primary);
    await stage.recovery();
  },
  ...silentStories,
  ...snapshotStories,
  async random(stage, ...members) {
    const { random, powerOff, powerOn } = stage.tools;
    const restore = random.integer(2) === 0 ? await stage.backUp() : undefined;
    const snapshots = new Map(members.map((machine) => [machine, stage.snapshot(machine)]));
    const actions: ((machine: Machine) => unknown)[] = [
      powerOff,
      powerOn,
      powerOn,
      (machine) => stage.cut(machine),
      () => stage.cut(members[0], [members[1]]),
      () => stage.heal(),
      () => stage.heal(),
      (machine) => stage.disk(machine, true),
      (machine) => stage.disk(machine, false),
      (machine) => stage.availability(machine, 'drain'),
      (machine) => stage.availability(machine, 'active'),
      (machine) => void stage.fill(machine),
      (machine) => stage.stock(machine, { isDiskFull: random.integer(3) > 0 }),
      (machine) => stage.stock(machine, { isRegistryAway: random.integer(2) === 0, lacksImages: true }),
      () => stage.managers(random.integer(2) === 0),
      () => void restore?.(),
      (machine) => {
        powerOff(machine);
        snapshots.get(machine)?.();
        snapshots.set(machine, stage.snapshot(machine));
      },
    ];
    if (random.integer(4) === 0) {
      stage.tools.silenceEngine(members[random.integer(2)]!);
      // The other faults then come around the time of the handover.
      await stage.wait(20_000);
    }
    for (let count = 4 + random.integer(8); count > 0; count -= 1) {
      actions[random.integer(actions.length)]!(members[random.integer(2)]!);
      await stage.wait([20, 300, 2_000, 5_000][random.integer(4)]!);
    }
  },
};

/** These stories run only on request, without other faults, because a user's choice of a complete but outdated copy loses writes. */
export const storiesWithUser: Readonly<Record<string, Story>> = {
  /** The restored primary must not continue, although the pair lets it write alone. */
  async 'snapshot-of-only-copy'(stage, primary, secondary) {
    const putBack = stage.snapshot(primary);
    await stage.writes();
    stage.tools.powerOff(secondary);
    await stage.wait(6_000);
    await stage.writes();
    stage.tools.powerOff(primary);
    putBack();
    for (const machine of [primary, secondary]) stage.tools.powerOn(machine);
    await stage.wait(9_000);
    await stage.assign(secondary);
    await stage.writes();
    await stage.removeCopy(primary);
  },
  /** The last report of the secondary is from before its resynchronization, so the assignment is accepted. */
  async 'half-filled-assigned'(stage, primary, secondary) {
    stage.cut(primary, [secondary]);
    await stage.wait(4_000);
    await stage.writes();
    stage.heal();
    await stage.until(() => stage.linkOf(secondary) === 'connecting');
    secondary.killAgent(() => false);
    await stage.until(() => stage.linkOf(secondary) === 'target');
    stage.tools.powerOff(primary);
    await stage.assign(secondary);
    stage.tools.cluster.startAgent(secondary);
    await stage.wait(5_000);
    stage.tools.powerOn(primary);
    await stage.assign(primary);
    await stage.writes();
    await stage.removeCopy(secondary);
  },
};
