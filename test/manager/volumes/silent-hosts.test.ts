/** Tests which tasks and volumes stay on n1 while its host runs, but its engine or its daemon is silent. */

import assert from 'node:assert/strict';
import { whatIfText } from '../../../cli/output/what-if-text.ts';
import { Dispatcher } from '../../../manager/dispatcher/dispatcher.ts';
import { DownHosts } from '../../../manager/dispatcher/down-hosts.ts';
import { problemsOf } from '../../../manager/problems/problems.ts';
import { serviceProblems } from '../../../manager/problems/service-problems.ts';
import { mustLeaveEngine } from '../../../manager/volumes/replication/silent-hosts.ts';
import { alreadyDown } from '../../../manager/what-if/outcomes.ts';
import type { NetworkId } from '../../../proto/objects/ids.ts';
import {
  dataPlaneLabel,
  engineStoppedLabel,
  engineUnavailableLabel,
} from '../../../proto/objects/node-labels.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { plain } from '../../plain.ts';
import { shoaldLabels } from '../../shoald-labels.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { n1 } from './replication/pair-examples.ts';
import { mount, VolumeWorld } from './volume-world.ts';

type Service = Parameters<VolumeWorld['add']>;

const db: Service = ['db', [mount('data')]];
const needsDb = { Labels: { 'shoal.depends-on': 'db' } };
const pinned = { TaskTemplate: { Placement: { Constraints: ['node.hostname!=n2', 'node.hostname!=n3'] } } };
const fenced = { Labels: { 'shoal.partition.stop-on-isolation': 'true' } };

function onFirstNode(...services: Service[]): VolumeWorld {
  const world = new VolumeWorld();
  const setOthers = (Availability: 'pause' | 'active') => {
    for (const id of ['n2', 'n3']) world.setNode(id, { Spec: { Availability } });
  };
  setOthers('pause');
  for (const service of services) world.add(...service).run();
  setOthers('active');
  return world;
}

function withSilentEngine(...services: Service[]): VolumeWorld {
  const Description = { Engine: { Labels: { [engineUnavailableLabel]: 'timeout' } } };
  return onFirstNode(...services).setNode('n1', { Description });
}

describe('a host with a silent engine', () => {
  const tasks: [title: string, services: Service[], desired: string][] = [
    ['keeps a task with a volume', [['app', [mount('data')]]], 'running'],
    ['keeps a task that no other node may run', [['app', [], pinned]], 'running'],
    ['keeps a task whose successor would wait for a dependency', [db, ['app', [], needsDb]], 'running'],
    [
      'loses that task once the dependency runs elsewhere',
      [
        ['db', []],
        ['app', [], needsDb],
      ],
      'shutdown',
    ],
    ['loses a fenced task with a volume', [['app', [mount('data')], fenced]], 'shutdown'],
  ];
  for (const [title, services, desired] of tasks) {
    it(title, () => {
      const world = withSilentEngine(...services);
      const { ID } = world.running('app')[0]!;
      assert.equal(world.runFor(60_000).task(ID).DesiredState, desired);
    });
  }

  it('does not hold up the successor of a task that was already stopping', () => {
    const world = withSilentEngine(['app', []]);
    const { ID } = world.running('app')[0]!;
    world
      .setNode('n1', { Spec: { Availability: 'drain', Labels: { 'shoal.drain': 'at-once' } } })
      .pass(30_000);
    assert.equal(world.task(ID).Private.Eviction?.isUnreachable, true);
  });

  const volumes: [title: string, services: Service[], leaves: boolean][] = [
    ['hands a volume over after 20 s', [['app', [mount('files')]]], true],
    ['keeps the volume of a fenced task', [['app', [mount('files')], fenced]], false],
    ['keeps a volume until a dependency runs elsewhere', [db, ['app', [mount('files')], needsDb]], false],
    [
      'hands it over with a dependency that shares it',
      [
        ['db', [mount('files')]],
        ['app', [mount('files')], needsDb],
      ],
      true,
    ],
  ];
  for (const [title, services, leaves] of volumes) {
    it(title, () => {
      const world = withSilentEngine(...services);
      const leavesIn = (ms: number) => mustLeaveEngine(world.store, world.volume('files')!, world.now + ms);
      assert.deepEqual([leavesIn(19_999), leavesIn(20_000)], [false, leaves]);
    });
  }
});

describe('a host whose engine has stopped the tasks', () => {
  function stopped(service: Service): VolumeWorld {
    const Labels = { [engineUnavailableLabel]: 'closed', [engineStoppedLabel]: 'true' };
    return onFirstNode(service).setNode('n1', { Description: { Engine: { Labels } } });
  }

  it('hands a volume over after 2 s', () => {
    const world = stopped(db);
    const leavesIn = (ms: number) => mustLeaveEngine(world.store, world.volume('data')!, world.now + ms);
    assert.deepEqual([leavesIn(1_999), leavesIn(2_000)], [false, true]);
  });

  it('loses a task after 2 s, unless the partition policy keeps it', () => {
    const desired = (Labels: Record<string, string>) => {
      const world = stopped(['app', [], { Labels }]);
      const { ID } = world.running('app')[0]!;
      return world.runFor(2_100).task(ID).DesiredState;
    };
    assert.deepEqual([desired({}), desired({ 'shoal.partition': 'never' })], ['shutdown', 'running']);
  });
});

describe('a host that has lost only its daemon', () => {
  const down = (IsHostUp?: true) => ({ Status: { State: 'down' as const, ...(IsHostUp && { IsHostUp }) } });

  /** Returns a task on an overlay network, which only n1 may run. */
  function pinnedEndpoint(Labels: Record<string, string> = { ...shoaldLabels, [dataPlaneLabel]: 'vxlan' }) {
    const world = onFirstNode(['app', [], pinned]).setNode('n1', { Description: { Engine: { Labels } } });
    const { ID } = world.running('app')[0]!;
    const NetworksAttachments = [{ NetworkID: 'overlay' as NetworkId, Addresses: ['10.0.1.2/24'] }];
    world.apply([{ op: 'merge', kind: 'task', id: ID, fields: { NetworksAttachments } }]);
    return { world, desired: () => world.runFor(5_000).task(ID).DesiredState };
  }

  for (const [isUp, outcome] of [
    [true, 'running'],
    [false, 'shutdown'],
  ] as const) {
    it(`${isUp ? 'keeps' : 'loses'} a task that no other node may run, if it ${isUp ? 'answers' : 'is silent'}`, async () => {
      const { world, desired } = pinnedEndpoint();
      const clock = new VirtualClock();
      const dispatcher = new Dispatcher({
        ...{ store: world.store, clock, log: silentLog, random: seededRandom(1) },
        propose: async (changes) => world.apply(changes) as never,
        isHostUp: () => (isUp ? Promise.resolve(true) : new Promise(() => {})),
      });
      dispatcher.start();
      dispatcher.markDown(n1, 'heartbeat failure');
      await clock.run(400);
      dispatcher.stop();
      assert.equal(world.store.get('node', n1)!.Status.State, 'down');
      assert.equal(desired(), outcome);
    });
  }

  it('says why that task stays, and loses it when another node may run it', () => {
    const { world, desired } = pinnedEndpoint();
    world.setNode('n1', down(true));
    assert.equal(desired(), 'running');
    assert.match(world.wait('app'), /n1 is down, but its host answers: .* restart shoald/);
    world.setNode('n2', { Description: { Hostname: 'spare' } });
    assert.equal(desired(), 'shutdown');
  });

  it('does not call a task stopped that may still serve its volume', () => {
    const world = onFirstNode(db);
    const causeAfter = (change: ReturnType<typeof down>) => {
      const { store, now } = world.setNode('n1', change).runFor(15_000);
      return serviceProblems(store, store.list('service')[0]!, now, true)[0]!.Cause;
    };
    assert.match(causeAfter(down()), /^0 of 1 replicas run: .* If the node is lost/);
    assert.match(
      causeAfter(down(true)),
      /^0 of 1 replicas are known to run: .* its host answers.*Restart shoald/,
    );
  });

  it('is offered for removal only as a last resort, and what-if says that its task may work', () => {
    const { world } = pinnedEndpoint();
    const { store, now } = world.setNode('n1', down(true)).runFor(15_000);
    const { Cause, Advice } = problemsOf(store, now).find(({ Kind }) => Kind === 'node-down')!;
    assert.match(Cause, /Its host answers/);
    assert.deepEqual(plain(Advice.flatMap(({ Command }) => Command ?? [])), [
      'systemctl start shoald',
      'shoal node rm n1',
    ]);
    assert.match(Advice.at(-1)!.Text, /^only if the node will never return/);
    const AlreadyDown = alreadyDown(store, store.list('service')[0]!, now);
    assert.match(
      whatIfText({ Services: [], AlreadyDown, Losses: [] }),
      /^app may still run: .* its host answers/,
    );
  });

  it('loses that task if the node is a stock engine', () => {
    const { world, desired } = pinnedEndpoint({});
    world.setNode('n1', down(true));
    assert.equal(desired(), 'shutdown');
  });

  it('lets a replacement start whose dependency stays on that host', () => {
    const world = onFirstNode(db, ['app', [], needsDb]);
    const runsElsewhere = () =>
      world
        .runFor(5_000)
        .nodes('app')
        .some((node) => node !== n1);
    world.setNode('n1', down());
    assert.equal(runsElsewhere(), false);
    world.setNode('n1', down(true));
    assert.equal(runsElsewhere(), true);
  });
});

describe('the host of a down node', () => {
  /** Returns `IsHostUp` after each period of 5 s, in which the host answers or not. */
  async function verdicts(service: Service, ...answers: boolean[]): Promise<boolean[]> {
    const [world, clock] = [onFirstNode(service), new VirtualClock()];
    const found: boolean[] = [];
    const hosts = new DownHosts({
      ...{ store: world.store, clock, log: silentLog, selfNodeId: 'n2' },
      propose: async (changes) => world.apply(changes) as never,
      probeHost: async () => answers[found.length] ?? false,
    });
    hosts.start();
    world.setNode('n1', { Status: { State: 'down', Addr: '10.0.0.1' } });
    while (found.length < answers.length) {
      await clock.run(5_000);
      found.push(world.store.get('node', n1)!.Status.IsHostUp === true);
    }
    hosts.stop();
    return found;
  }

  it('counts as up until it is silent, and not again after what may have been a reboot', async () => {
    assert.deepEqual(await verdicts(db, true, true, false, true), [true, true, false, false]);
  });

  it('is probed only for an unfenced task that waits for it', async () => {
    assert.deepEqual(await verdicts(['app', [], { Labels: { 'shoal.partition': 'never' } }], true), [true]);
    assert.deepEqual(await verdicts(['app', []], true), [false]);
    assert.deepEqual(await verdicts(['app', [mount('data')], fenced], true), [false]);
  });
});
