/** Tests how images, free space and the headroom affect a pair. The service db uses the volume `data`, whose primary is on n1 and whose secondary is on n2. */

import assert from 'node:assert/strict';
import { checkSpecLimits } from '../../../../manager/api/validation/spec-limits.ts';
import { Maintenance } from '../../../../manager/maintenance/maintenance.ts';
import { listedVolume } from '../../../../manager/model/volume-descriptions.ts';
import { headroomOf } from '../../../../manager/model/volumes/pairs.ts';
import type { HostProbes } from '../../../../manager/model/what-if-question.ts';
import { ImageKeeper } from '../../../../manager/volumes/replication/image-keeper.ts';
import { pairFacts } from '../../../../manager/volumes/replication/pair-facts.ts';
import { pairReconciler } from '../../../../manager/volumes/replication/pair-reconciler.ts';
import { refusalOfFailover, spareFor } from '../../../../manager/volumes/replication/placement.ts';
import {
  lackOfProtection,
  replicationProblems,
} from '../../../../manager/volumes/replication/replication-problems.ts';
import { volumeAdviser } from '../../../../manager/volumes/volume-advice.ts';
import { whatIf } from '../../../../manager/what-if/what-if.ts';
import { copiesText } from '../../../../proto/api/volumes.ts';
import type { NodeId } from '../../../../proto/objects/ids.ts';
import type { MemberImage } from '../../../../proto/objects/node.ts';
import type { ClusterNode, Service } from '../../../../proto/objects/objects.ts';
import { type MirrorStatus, membersOf, type Pair } from '../../../../proto/objects/pair.ts';
import { capabilitiesLabel } from '../../../../proto/options/agent-capabilities.ts';
import { remedyLine } from '../../../../proto/problems/remedies.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { plain } from '../../../plain.ts';
import { shoaldLabels } from '../../../shoald-labels.ts';
import { VirtualClock } from '../../../simulation/effects/clock.ts';
import { seededRandom } from '../../../simulation/effects/random.ts';
import { makeNode, makeSpec } from '../../orchestrator/world/objects.ts';
import { mount, VolumeWorld } from '../volume-world.ts';
import { n1, n2, n3, testPair, testStatus } from './pair-examples.ts';

const n4 = 'n4' as NodeId;
const [mebibyte, gibibyte] = [2 ** 20, 2 ** 30];

class PairWorld extends VolumeWorld {
  constructor(fields: Partial<Pair> = {}, Labels: Record<string, string> = {}) {
    super();
    this.apply([{ op: 'create', kind: 'node', object: makeNode(n4) }]);
    const Engine = { Labels: { ...shoaldLabels, [capabilitiesLabel]: 'drbd' } };
    for (const id of [n1, n2, n3, n4]) this.setNode(id, { Description: { Engine } });
    this.addPair('data', fields)
      .add('db', [mount('data')], { Labels })
      .mirrors();
  }

  get pair(): Pair {
    return this.volume('data')!.Pair!;
  }

  get db(): Service {
    return this.store.find('service', 'name', 'db')[0]!;
  }

  addPair(name: string, fields: Partial<Pair>): this {
    const Pair = testPair({
      ID: name,
      Bytes: 2 * gibibyte,
      Headroom: gibibyte,
      ChangedAt: this.now,
      ...fields,
    });
    const id = this.assign(name, Pair.Primary).volume(name)!.ID;
    this.apply([{ op: 'merge', kind: 'volume', id, fields: { Pair, Copies: 2, Seen: 'marker' } }]);
    return this;
  }

  mirrors(primary: Partial<MirrorStatus> = {}, secondary: Partial<MirrorStatus> = {}): this {
    const sizes = { Bytes: 2 * gibibyte, DeviceBytes: 2 * gibibyte, WantedBytes: 2 * gibibyte };
    for (const id of [n1, n2, n3, n4]) this.has(id);
    for (const id of membersOf(this.pair)) {
      const Mirror = testStatus(this.pair, id, {
        ...sizes,
        ...(id === this.pair.Primary ? primary : secondary),
      });
      this.has(id, { ...this.marked('data'), Mirror });
    }
    return this;
  }

  node(id: NodeId, fields: Partial<ClusterNode>): this {
    this.apply([{ op: 'merge', kind: 'node', id, fields }]);
    return this;
  }

  stock(id: NodeId, state: Omit<MemberImage, 'Image'>): this {
    return this.node(id, {
      MemberImages: [{ Image: this.db.Spec.TaskTemplate.ContainerSpec.Image, ...state }],
    });
  }

  change(fields: Partial<Service>): this {
    this.apply([{ op: 'merge', kind: 'service', id: this.db.ID, fields }]);
    return this;
  }

  label(headroom: string): this {
    return this.change({ Spec: { ...this.db.Spec, Labels: { 'shoal.volume.headroom': headroom } } });
  }

  decide(afterMs = 0): this {
    this.apply(pairReconciler().reconcile(this.store, 'data', this.now + afterMs, this.newId).changes);
    return this;
  }

  /** Returns the column COPIES of `volume ls`. */
  copies(): string {
    const volume = this.volume('data')!;
    const Unprotected = lackOfProtection(this.store, volume)?.cause;
    return copiesText({ ...listedVolume(this.store, volume), ...(Unprotected && { Unprotected }) });
  }

  problems(): string {
    return replicationProblems(this.store, this.now)
      .flatMap(({ Cause, Advice }) => [Cause, ...Advice.map((one) => remedyLine(one))])
      .join('\n');
  }
}

describe('the images of a replicated volume’s services', () => {
  const [present, pulling] = [{ IsPresent: true }, { IsPresent: false }];
  const failed = { IsPresent: false, Error: 'No such image' };
  const refusalIn = (world: PairWorld) => refusalOfFailover(world.store, world.volume('data')!);
  const wantsHandover = (world: PairWorld, name = 'data') =>
    pairFacts(world.store, world.volume(name)!, world.volume(name)!.Pair!, world.now).wantsHandover;

  it('must be on the secondary for the volume to be protected', () => {
    const world = new PairWorld().stock(n2, present);
    assert.deepEqual([world.copies(), world.problems()], ['n1, n2', '']);
    assert.equal(world.stock(n2, pulling).copies(), "n1, n2 (can't take over)");
    assert.equal(world.stock(n2, failed).copies(), "n1, n2 (can't take over)");
    assert.match(world.problems(), /n2 can't get the image of service db: No such image\n.*shoal image push/);
  });

  it('keep the volume on a lost primary until the secondary has got them', () => {
    const world = new PairWorld().stock(n2, failed).mirrors({}, { Link: 'connecting' });
    world.setNode(n1, { Status: { State: 'down' } });
    assert.equal(world.decide().pair.Survivor, undefined);
    assert.match(world.problems(), /can't fail over to node n2: .*No such image/);
    assert.equal(world.stock(n2, present).decide().pair.Survivor, n2);
  });

  it('prevent no failover that may work', () => {
    assert.equal(refusalIn(new PairWorld().stock(n2, pulling)), undefined);
    for (const State of ['updating', 'paused', 'rollback_started'] as const)
      assert.equal(
        refusalIn(new PairWorld().stock(n2, failed).change({ UpdateStatus: { State, Message: '' } })),
        undefined,
      );
    const world = new PairWorld().stock(n2, failed);
    const ContainerSpec = { Image: 'other:1', Mounts: [mount('data')] };
    world.createService('other', makeSpec({ Name: 'other', TaskTemplate: { ContainerSpec } }));
    assert.equal(refusalIn(world), undefined);
    assert.equal(world.copies(), "n1, n2 (can't take over)");
  });

  it('bring the volume to the only node that has them, unless the service runs', () => {
    const world = new PairWorld().settle().stock(n1, failed);
    assert.deepEqual(
      [pulling, failed].map((state) => wantsHandover(world.stock(n2, state))),
      [false, false],
    );
    assert.equal(world.stock(n2, present).decide().pair.IsHandover, true);
    assert.equal(wantsHandover(new PairWorld().run().stock(n1, failed).stock(n2, present)), false);
  });

  it('move nothing for a service that has done its work, which needs no restart policy either', () => {
    const world = new PairWorld().run();
    const TaskTemplate = {
      ContainerSpec: { Image: 'migrate:1', Mounts: [mount('data')] },
      RestartPolicy: { Condition: 'none' as const },
    };
    world.createService('migrate', makeSpec({ Name: 'migrate', TaskTemplate })).run();
    assert.match(world.problems(), /service migrate has no restart policy/);
    world.report(world.running('migrate')[0]!.ID, 'complete').settle();
    const { Image } = world.db.Spec.TaskTemplate.ContainerSpec;
    world.node(n1, { MemberImages: [{ Image: 'migrate:1', ...failed }] });
    world.node(n2, { MemberImages: [Image, 'migrate:1'].map((one) => ({ Image: one, ...present })) });
    assert.deepEqual([wantsHandover(world), world.copies()], [false, 'n1, n2']);
  });

  it('are kept by the cleanup of a node that runs no task', () => {
    const world = new PairWorld();
    const images = [world.db.Spec.TaskTemplate.ContainerSpec.Image];
    const { images: kept } = new Maintenance(world.store, new VirtualClock()).needed({
      images: [...images, 'other:1'],
    });
    assert.deepEqual(kept, images);
  });

  it('keep a volume that has already gone there from following the first volume back', () => {
    const world = new PairWorld().addPair('log', { Primary: n2, Secondary: n1 });
    world
      .add('both', [mount('data'), mount('log')])
      .settle()
      .stock(n1, failed)
      .stock(n2, present);
    assert.deepEqual([wantsHandover(world), wantsHandover(world, 'log')], [true, false]);
  });

  it('are pulled again after a prune, and a failed pull is recorded and repeated', async () => {
    const [world, clock] = [new PairWorld(), new VirtualClock()];
    const holders = new Set([n1]);
    const pulls: NodeId[] = [];
    let isRegistryUp = true;
    const request = async (id: NodeId, kind: string) => {
      if (kind === 'image-volumes') return { paths: holders.has(id) ? [] : undefined };
      pulls.push(id);
      if (!isRegistryUp) throw new ShoalError('not-found', 'connection refused');
      holders.add(id);
      return {};
    };
    const context = {
      store: world.store,
      clock,
      log: silentLog,
      hosts: { request },
      propose: async (changes: never) => world.apply(changes),
    };
    const keeper = new ImageKeeper(context as unknown as ConstructorParameters<typeof ImageKeeper>[0]);
    keeper.start();
    await clock.run(60_000);
    assert.deepEqual([pulls, world.copies()], [[n2], 'n1, n2']);
    const { index } = world.store;
    await clock.run(60_000);
    assert.equal(world.store.index, index);
    holders.delete(n2);
    isRegistryUp = false;
    await clock.run(15_000);
    assert.match(world.problems(), /n2 can't get the image of service db: connection refused/);
    isRegistryUp = true;
    await clock.run(45_000);
    assert.deepEqual([pulls, world.copies()], [[n2, n2, n2], 'n1, n2']);
    keeper.stop();
  });
});

describe('the advice for a replicated volume', () => {
  it('names the commands that copy a directory of its service into a volume', () => {
    const world = new PairWorld().assign('srv-media.at-0123abcd', n1);
    const id = world.volume('srv-media.at-0123abcd')!.ID;
    world.apply([{ op: 'merge', kind: 'volume', id, fields: { Path: '/srv/media' } }]);
    world.add('media', [mount('data'), mount('srv-media.at-0123abcd')]);
    assert.equal(world.copies(), "n1, n2 (can't take over)");
    assert.match(
      plain(world.problems()),
      /: shoal service stop media && shoal volume copy --node n1 srv-media.at-0123abcd srv-media && shoal service update --mount-add source=srv-media,\S+ --volume-copies 2 media && shoal service start media$/m,
    );
  });

  it('names a failing step before any remedy that discards data', () => {
    const failing = { Role: 'frozen', Error: 'step disconnect failed' } as const;
    for (const [down, state] of [
      [n1, 'node-down'],
      [n2, 'blocked'],
    ] as const) {
      const world = new PairWorld().mirrors(failing, failing);
      world.setNode(down, { Status: { State: 'down' } });
      const lines = volumeAdviser(world.store)('data', state).map((one) => remedyLine(one));
      assert.match(lines[1]!, /^on node n\d, step disconnect failed/);
      assert.match(lines.at(-1)!, /^to discard all its data/);
    }
  });
});

describe('the node for a second copy', () => {
  const single = { State: 'outdated', Secondary: undefined } as const;
  const withFree = (world: PairWorld, ...gibibytes: number[]) =>
    [n2, n3, n4].reduce((one, id, at) => one.node(id, { FreeBytes: gibibytes[at]! * gibibyte }), world);

  it('has room for the copy, and if possible for its growth', () => {
    assert.equal(withFree(new PairWorld(single), 1, 2, 3).decide().pair.Secondary, n4);
    assert.equal(withFree(new PairWorld(single), 3, 50, 60).decide().pair.Secondary, n3);
  });

  it('is refused with the numbers', () => {
    const world = withFree(new PairWorld(single), 1, 2, 0).decide();
    assert.equal(world.pair.Secondary, undefined);
    assert.match(world.problems(), /only one copy, .*node n2 has 1024 MiB free, and 2304 MiB are needed/);
  });

  it('is not a node that has just failed, while another has not been tried', () => {
    const world = new PairWorld({ State: 'outdated' });
    const tried = [world.pair.Secondary];
    for (let minutes = 0; minutes < 40; minutes += 1) {
      world.mirrors({}, { Disk: 'failed', Bytes: 0, Error: 'no space' }).decide(minutes * 60_000);
      if (world.pair.Secondary !== tried.at(-1)) tried.push(world.pair.Secondary);
    }
    assert.deepEqual(tried, [n2, n3, n4, n2]);
  });

  it('replaces a current secondary that keeps failing', () => {
    const world = new PairWorld();
    for (const minutes of [0, 11]) world.mirrors({}, { Error: 'it hangs' }).decide(minutes * 60_000);
    assert.equal(world.pair.Survivor, n1);
  });

  it('is shared with a volume that had to leave a full node', () => {
    const world = withFree(new PairWorld().addPair('log', { Secondary: n3 }), 1, 50, 50);
    world.add('both', [mount('data'), mount('log')]);
    assert.deepEqual(
      ['data', 'log'].map((name) => spareFor(world.store, world.volume(name)!, false)),
      [n3, undefined],
    );
  });

  it('is shared with a volume whose only complete copy is its secondary', () => {
    const world = new PairWorld().addPair('log', { Secondary: n3 });
    world.add('both', [mount('data'), mount('log')]);
    const spares = () => ['data', 'log'].map((name) => spareFor(world.store, world.volume(name)!, false));
    assert.deepEqual(spares(), [undefined, n2]);
    const Mirror = testStatus(world.volume('log')!.Pair!, n1, { Disk: 'failed' });
    world.has(n1, { ...world.marked('log'), Mirror });
    assert.deepEqual(spares(), [n3, undefined]);
  });
});

describe('the headroom of a replicated volume', () => {
  it('follows its label in both directions', () => {
    const world = new PairWorld();
    assert.equal(world.label('2g').decide().pair.Headroom, 2 * gibibyte);
    assert.equal(world.label('64m').mirrors().decide().pair.Headroom, 64 * mebibyte);
  });

  it('is not raised beyond the free space of a node', () => {
    const world = new PairWorld()
      .node(n2, { FreeBytes: 100 * gibibyte })
      .label('400g')
      .decide();
    assert.deepEqual([world.pair.Headroom, world.copies()], [gibibyte, 'n1, n2']);
    assert.match(world.problems(), /stays at 1 GiB instead of 400 GiB: node n2 has 102400 MiB free/);
  });

  it('does not rise when the services are removed, or when the data is replaced meanwhile', () => {
    const world = new PairWorld({}, { 'shoal.volume.headroom': '64m' }).add('web', [mount('data')]).decide();
    for (const { ID: id } of [world.db, ...world.store.find('service', 'name', 'web')]) {
      world.apply([{ op: 'remove', kind: 'service', id }]);
      assert.equal(world.mirrors().decide().pair.Headroom, 64 * mebibyte);
    }
    assert.equal(headroomOf(world.assign('data', n1).store, world.volume('data')!), 64 * mebibyte);
  });

  it('has a limit, which a stored service may exceed', () => {
    const world = new PairWorld();
    const accept = (value: string) =>
      checkSpecLimits(
        world.store,
        'service',
        [{ ...world.db.Spec, Labels: { 'shoal.volume.headroom': value } }],
        undefined,
      );
    accept('1024g');
    assert.throws(() => accept('4000g'), /shoal.volume.headroom must be at most 1024g/);
    assert.equal(world.label('4000g').decide().pair.Headroom, 1024 * gibibyte);
    accept('4000g');
    assert.throws(() => accept('4001g'), /at most 1024g/);
  });
});

describe('a replicated volume on a host that can’t start containers', () => {
  const full = { FreeBytes: 0 };
  const roomy = { FreeBytes: 9 * gibibyte };
  const stocked = () => new PairWorld().stock(n1, { IsPresent: true }).stock(n2, { IsPresent: true });
  const withWorkingApp = () =>
    stocked()
      .add('app', [mount('data')])
      .run();

  /** Lets three tasks of db fail at their start, and returns whether a handover begins. */
  function leaves(world: PairWorld): boolean {
    for (let count = 0; count < 3; count += 1) {
      const { ID: id, Status } = world.settle().schedule().active('db')[0]!;
      const failed = { ...Status, State: 'failed', IsStartFailure: true } as const;
      world.apply([{ op: 'merge', kind: 'task', id, fields: { Status: failed } }]);
      world.settle().pass(6_000);
    }
    return world.schedule().mirrors().decide().decide().pair.IsHandover === true;
  }

  function finishHandover(world: PairWorld): void {
    world.run().mirrors({ Role: 'idle' }).decide().mirrors().decide();
  }

  it('moves once for a service that fails everywhere, and again after the service has run', () => {
    const world = stocked();
    assert.ok(leaves(world));
    finishHandover(world);
    assert.deepEqual([leaves(world), leaves(world), world.pair.Primary], [false, false, n2]);
    assert.ok(leaves(world.run().decide()));
  });

  it('moves back if the new disk is full and the former has room', () => {
    const world = stocked().node(n1, full);
    assert.ok(leaves(world));
    finishHandover(world);
    assert.equal(leaves(world.node(n2, full)), false);
    assert.ok(leaves(world.node(n1, roomy)));
  });

  it('stops working tasks only for a full disk, and only if all services can run on the secondary', () => {
    const onFullDisk = () => withWorkingApp().node(n1, full);
    assert.equal(onFullDisk().decide().decide().pair.IsHandover, undefined);
    assert.equal(leaves(withWorkingApp()), false);
    assert.equal(leaves(onFullDisk().node(n2, full)), false);
    assert.equal(leaves(onFullDisk().stock(n2, { IsPresent: false })), false);
    assert.ok(leaves(onFullDisk()));
  });

  it('gives up a handover that does not end, and does not repeat it', () => {
    const world = stocked().node(n1, full);
    assert.ok(leaves(world));
    assert.equal(world.run().pass(121_000).mirrors().decide().decide().pair.IsHandover, undefined);
    assert.equal(leaves(world), false);
  });

  it('is not protected by a full secondary, which takes over only from a lost primary', () => {
    const world = stocked().node(n2, full);
    assert.equal(world.copies(), "n1, n2 (can't take over)");
    assert.match(world.problems(), /the disk of node n2 is full\nfree some space/);
    assert.equal(world.setNode(n1, { Spec: { Availability: 'drain' } }).decide().pair.IsHandover, undefined);
    world.mirrors({}, { Link: 'connecting' });
    assert.equal(world.setNode(n1, { Status: { State: 'down' } }).decide().pair.Survivor, n2);
  });

  it('has the full disk as an obstacle in what-if, unless a primary only has to continue alone', async () => {
    const probes = { hasImage: async () => true } as unknown as HostProbes;
    const findings = async ({ store }: PairWorld, lost: NodeId) => {
      const question = { nodeIds: [lost], isShown: () => true, probes, signal: new AbortController().signal };
      const { Losses } = await whatIf(store, question, {
        clock: new VirtualClock(),
        random: seededRandom(1),
      });
      return Losses[0]!.Services.flatMap(({ Outcome, Obstacles, Notes }) => [
        Outcome,
        ...Obstacles.map(({ Cause }) => Cause),
        ...Notes,
      ]).join();
    };
    assert.equal(await findings(stocked().run(), n1), 'moves');
    assert.equal(await findings(stocked().run().node(n2, full), n1), 'down,disk');
    const world = stocked().run().node(n1, full);
    assert.equal(await findings(world, n2), '');
    for (const id of [n1, n2, n3]) world.node(id, { ManagerStatus: { Reachability: 'reachable', Addr: id } });
    assert.match(await findings(world, n2), /may have no quorum, because the disk is full on n1/);
  });
});
