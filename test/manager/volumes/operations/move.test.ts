import assert from 'node:assert/strict';
import {
  existsSync,
  linkSync,
  mkdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { openTransfer } from '../../../../agent/volumes/transfer/transfer.ts';
import { planCleanup } from '../../../../manager/volumes/operations/cleanup-plan.ts';
import { oldCopyKeptMs, oldCopyLabel, oldCopyName } from '../../../../proto/volumes/copy-names.ts';
import { runningContainer } from '../../../agent/volumes/transfer/directory-engine.ts';
import { realClock, waitFor } from '../../../agent/wait.ts';
import { mount } from '../volume-world.ts';
import { TransferCluster } from './transfer-cluster.ts';

describe('moving a volume', () => {
  let cluster: TransferCluster;

  beforeEach(async () => {
    cluster = await TransferCluster.start();
  });

  afterEach(() => cluster.close());

  const onSource = (file: string) => cluster.source.engine.path('data', file);
  const onTarget = (file: string) => cluster.target.engine.path('data', file);

  function beforeFinalPass(action: () => unknown): void {
    let done: Promise<unknown> | undefined;
    cluster.onRequest = (_node, _kind, { isFinal }) => {
      if (isFinal) done ??= Promise.resolve(action());
      return isFinal && done;
    };
  }

  async function moved(force = false): Promise<void> {
    await cluster.move(force);
    assert.equal(await cluster.ended(), undefined);
    await cluster.isCompleteOn(cluster.target);
  }

  it('pulls the service’s image, keeps the volume’s labels, and prints each step', async () => {
    const { stdout, stderr } = await cluster.shoal('volume', 'move', 'data', 'n2');
    assert.equal(stdout, 'Volume data is now on node n2.\n', stderr);
    assert.match(stderr, /old copy for a week/);
    await cluster.isCompleteOn(cluster.target);
    assert.deepEqual(cluster.target.engine.pulled, [
      cluster.world.service('db').Spec.TaskTemplate.ContainerSpec.Image,
    ]);
    assert.deepEqual((await cluster.target.engine.inspect('data'))?.labels, { team: 'shop' });
  });

  it('copies a changed file whose size and modification time are unchanged, as after a write through mmap', async () => {
    const write = (text: string): void => {
      writeFileSync(onSource('page'), text);
      utimesSync(onSource('page'), 1000, 1000);
    };
    write('old');
    beforeFinalPass(() => write('new'));
    await moved();
    assert.equal(readFileSync(onTarget('page'), 'utf8'), 'new');
  });

  it('copies a file separately when it stops being a hard link after the first pass', async () => {
    writeFileSync(onSource('a'), 'same');
    for (const name of ['b', 'c']) linkSync(onSource('a'), onSource(name));
    beforeFinalPass(() => {
      rmSync(onSource('c'));
      writeFileSync(onSource('c'), 'same');
    });
    await moved();
    assert.deepEqual(
      ['a', 'b', 'c'].map((name) => statSync(onTarget(name)).nlink),
      [2, 2, 1],
    );
  });

  it('does not write through a symlink that was replaced by a directory after the first pass', async () => {
    const outside = join(cluster.folder, 'outside');
    mkdirSync(outside);
    symlinkSync(outside, onSource('uploads'));
    beforeFinalPass(() => {
      rmSync(onSource('uploads'));
      mkdirSync(onSource('uploads'));
      writeFileSync(onSource('uploads/file'), '');
    });
    await moved();
    assert.deepEqual(
      [existsSync(onTarget('uploads/file')), existsSync(join(outside, 'file'))],
      [true, false],
    );
  });

  it('replaces unknown data on the target only with force, and keeps that data as an old copy', async () => {
    await cluster.target.engine.create('data');
    writeFileSync(onTarget('theirs'), '');
    await cluster.report(cluster.target);
    await assert.rejects(cluster.move(), /node n2 has other data in a volume named data.*--force/);
    await moved(true);
    assert.deepEqual(
      cluster.oldCopies(cluster.target).map((name) => cluster.target.engine.files(name)),
      [['theirs']],
    );
  });

  const refusals: [string, () => unknown, RegExp][] = [
    [
      'the target is drained',
      () => cluster.world.setNode('n2', { Spec: { Availability: 'drain' } }),
      /node n2 is drained. To move it, choose node n3, or run "shoal node update --availability active n2"/,
    ],
    [
      'the source is down',
      () => cluster.world.setNode('n1', { Status: { State: 'down' } }),
      /node n1 is down. Start the node, or see "shoal volume inspect --pretty data"/,
    ],
    [
      'the target is a stock engine',
      () => cluster.world.setNode('n2', { Description: {} }),
      /install shoald/,
    ],
    ['the source was replaced', () => cluster.world.has('n1', { Name: 'data' }), /it was replaced/],
    ['the source is missing', () => cluster.world.has('n1'), /volume data is missing on node n1/],
    [
      'the target has a newer copy',
      () =>
        cluster.world.has('n2', cluster.world.marked('data', 1)).has('n3', cluster.world.marked('data', 1)),
      /node n2 has a newer copy/,
    ],
    [
      'a constraint excludes the target',
      () => cluster.world.force('db', { Placement: { Constraints: ['node.hostname!=n2'] } }),
      /node n2 can't run service db: placement constraint/,
    ],
    [
      'the image is for another platform',
      () => cluster.world.force('db', { Placement: { Platforms: [{ OS: 'linux', Architecture: 's390x' }] } }),
      /node n2 can't run service db: unsupported platform/,
    ],
  ];

  for (const [condition, arrange, message] of refusals) {
    it(`is refused even with force when ${condition}`, async () => {
      arrange();
      await assert.rejects(cluster.move(true), message);
      assert.equal(cluster.volume.Operation, undefined);
    });
  }

  it('needs force when the target has the copy from before a `volume assign`', async () => {
    const { world } = cluster;
    const object = { ...world.volume('data')!, Generation: 2, AssignedGeneration: 2 };
    world.has('n2', world.marked('data')).apply([{ op: 'update', kind: 'volume', object }]);
    world.has('n1', world.marked('data'));
    await assert.rejects(
      cluster.move(),
      /n2 has the copy of volume data from before "shoal volume assign".*--force/,
    );
  });

  const failures: [string, () => unknown, RegExp][] = [
    [
      'the engines differ in userns-remap',
      () => Object.assign(cluster.target.engine, { remappedRoot: { uid: 9, gid: 9 } }),
      /node n2: the engines differ in userns-remap/,
    ],
    [
      'the target can’t see its engine’s directories',
      () => Object.assign(cluster.target.engine, { areVisible: false }),
      /node n2: shoald can't see the directory/,
    ],
    [
      'another container starts to write',
      () =>
        beforeFinalPass(() =>
          Object.assign(cluster.source.engine, { containers: () => [runningContainer('shell')] }),
        ),
      /node n1: container shell writes to volume data/,
    ],
    [
      'the target is drained meanwhile',
      () => beforeFinalPass(() => cluster.world.setNode('n2', { Spec: { Availability: 'drain' } })),
      /node n2 is drained/,
    ],
    [
      'a service mounts it with another volume meanwhile',
      () =>
        beforeFinalPass(() => cluster.world.assign('more', 'n1').add('tool', [mount('data'), mount('more')])),
      /also mounts volume more/,
    ],
    [
      'it is cancelled',
      () => beforeFinalPass(() => cluster.client.post('/swarm/volumes/data/cancel')),
      /it was cancelled/,
    ],
  ];

  for (const [condition, arrange, message] of failures) {
    it(`fails and leaves the volume on the source when ${condition}`, async () => {
      arrange();
      await cluster.move();
      assert.match((await cluster.ended()) ?? '', message);
      await cluster.isCompleteOn(cluster.source);
    });
  }

  it('says where the volume stays after a failure', async () => {
    beforeFinalPass(() => cluster.world.setNode('n2', { Spec: { Availability: 'drain' } }));
    const { stderr } = await cluster.shoal('volume', 'move', 'data', 'n2');
    assert.match(
      stderr,
      /the move of volume data failed: .*n2 is drained.*\nThe volume and its tasks stay on node n1\./,
    );
    await cluster.isCompleteOn(cluster.source);
  });

  it('says what to install when rsync is missing', async () => {
    const { PATH } = process.env;
    process.env.PATH = cluster.folder;
    try {
      await cluster.move();
      assert.match((await cluster.ended()) ?? '', /on node n1: rsync is not installed.*apt install rsync/);
    } finally {
      process.env.PATH = PATH;
    }
  });

  it('can’t be cancelled after the owner has changed', async () => {
    let refusal: unknown;
    cluster.onRequest = async (_node, kind) => {
      if (kind === 'activate')
        refusal = await cluster.client.post('/swarm/volumes/data/cancel').catch(String);
    };
    await moved();
    assert.match(String(refusal), /too late to cancel/);
  });

  it('starts no task and keeps the source’s data when the staged data is lost after the owner has changed', async () => {
    cluster.onRequest = (node, kind, { staging }) =>
      kind === 'activate' && node.engine.remove(String(staging));
    const { stderr } = await cluster.shoal('volume', 'move', 'data', 'n2');
    assert.doesNotMatch(stderr, /stay on node/);
    assert.match((await cluster.ended()) ?? '', /shoal volume assign data n1/);
    assert.match(cluster.world.run().wait('db'), /volume data is missing on node n2/);
    await cluster.client.post('/swarm/volumes/data/assign', { Node: 'n1' });
    assert.deepEqual(cluster.source.engine.names(), ['data']);
  });

  it('the manager relays data only between the two nodes of a running move', async () => {
    const open = (node: number, operation: string) =>
      openTransfer(
        { address: cluster.address, operation, id: 'x' },
        { identity: cluster.nodes[node]!.identity, clock: realClock(), signal: new AbortController().signal },
      );
    let refusal: unknown;
    beforeFinalPass(async () => {
      refusal = await open(2, cluster.volume.Operation!.ID).catch(String);
    });
    await moved();
    assert.match(String(refusal), /node n3 is not part of a running transfer/);
    await assert.rejects(open(0, cluster.volume.Outcome!.ID), { code: 'permission-denied' });
  });

  it('a drain first moves the node’s volumes to a suitable node, and is refused when there is no such node', async () => {
    cluster.world
      .setNode('n2', { Spec: { Availability: 'pause' } })
      .force('db', { Placement: { Constraints: ['node.hostname!=n3'] } });
    const refused = await cluster.shoal('node', 'drain', '--move-volumes', 'n1');
    assert.match(
      refused.stderr,
      /not drained, because volume data can't be moved: node n2 is paused; node n3 can't run/,
    );
    const availability = () => cluster.world.store.get('node', cluster.source.id)?.Spec.Availability;
    assert.equal(availability(), 'active');
    cluster.world.setNode('n2', { Spec: { Availability: 'active' } });
    await cluster.shoal('node', 'drain', '--move-volumes', 'n1');
    await cluster.isCompleteOn(cluster.target);
    assert.equal(availability(), 'drain');
  });

  const sticky = { Labels: { 'shoal.volume.sticky': 'true' } };

  it('a drain moves nothing if a later volume can’t move', async () => {
    cluster.world.assign('slot:tied.1', 'n1').add('tied', [], sticky).run();
    cluster.world.force('tied', { Placement: { Constraints: ['node.hostname==n1'] } });
    const { status, stderr } = await cluster.shoal('node', 'drain', '--move-volumes', 'n1');
    assert.match(stderr, /not drained, because volume slot:tied.1 can't be moved/);
    assert.deepEqual([status, cluster.volume.NodeID, cluster.volume.Outcome], [1, 'n1', undefined]);
  });

  it('a drain moves nothing if the services fit on the other nodes only one at a time', async () => {
    const { world } = cluster;
    const { Description } = world.store.get('node', cluster.source.id)!;
    const { MemoryBytes } = Description.Resources;
    const Resources = { ...Description.Resources, MemoryBytes: 2 * MemoryBytes };
    world.setNode('n1', { Description: { ...Description, Resources } });
    world.setNode('n3', { Spec: { Availability: 'pause' } });
    world.assign('slot:large.1', 'n1').add('large', [], sticky).run();
    for (const name of ['db', 'large'])
      world.force(name, { Resources: { Reservations: { MemoryBytes: 0.75 * MemoryBytes } } });
    world.runFor(60_000);
    const { status, stderr } = await cluster.shoal('node', 'drain', '--move-volumes', 'n1');
    assert.match(stderr, /volume slot:large.1 can't be moved: .*node n2 can't run service large/);
    assert.deepEqual([status, cluster.volume.NodeID, cluster.volume.Outcome], [1, 'n1', undefined]);

    world.setNode('n3', { Spec: { Availability: 'active' } });
    assert.equal((await cluster.shoal('node', 'drain', '--move-volumes', 'n1')).status, 0);
    assert.deepEqual([cluster.volume.NodeID, world.volume('slot:large.1')!.NodeID].sort(), ['n2', 'n3']);
  });

  it('moving a pinned slot changes only its node, and copies no data', async () => {
    cluster.world
      .assign('slot:cache.1', 'n1')
      .add('cache', [], { Labels: { 'shoal.volume.sticky': 'true' } })
      .run();
    await cluster.client.post('/swarm/volumes/slot:cache.1/move', { Node: 'n3' });
    await waitFor(() => cluster.world.nodes('cache').join() === 'n3', 20_000);
    assert.deepEqual(cluster.nodes[2]!.engine.names(), []);
  });

  it('old copies are removed after a week, but a volume that is merely named like an old copy is kept', async () => {
    const { engine } = cluster.target;
    const [kept, expired, foreign] = [-60_000, 1_000, 2_000].map((ms) =>
      oldCopyName('data', Date.now() - oldCopyKeptMs - ms),
    );
    for (const name of [kept, expired]) await engine.create(name!, { [oldCopyLabel]: 'data' });
    await engine.create(foreign!);
    await cluster.report(cluster.target);
    await waitFor(() => !engine.names().includes(expired!), 20_000);
    assert.deepEqual(engine.names(), [foreign, kept]);
  });

  it('the source’s copy is not renamed when the volume is assigned to another node before the cleanup', async () => {
    const { world, source } = cluster;
    beforeFinalPass(() => {
      cluster.onRequest = (_node, kind) => kind === 'activate' && source.kill();
    });
    await cluster.move();
    await cluster.ended();
    const retired = () => planCleanup(world.store, world.store.get('node', source.id)!, 0).retire.length;
    assert.equal(retired(), 1);
    world.removeService('db').assign('data', 'n3').has('n3', world.marked('data'));
    assert.equal(retired(), 0);
  });
});
