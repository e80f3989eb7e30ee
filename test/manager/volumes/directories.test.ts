/** Tests the host directories that Compose projects bind-mount: their records, services, drains, warnings and access rules. */

import assert from 'node:assert/strict';
import { backupServiceOf } from '../../../manager/model/volumes/backup-policy.ts';
import {
  evictionsFromMissing,
  reasonToStay,
  refusalOfNewDirectories,
} from '../../../manager/model/volumes/directories.ts';
import { volumesMovedWith } from '../../../manager/model/volumes/operations.ts';
import { unsavedData } from '../../../manager/model/volumes/unsaved-data.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { type Mount, stackLabel } from '../../../proto/objects/objects.ts';
import { directoryName, hostPathLabel, projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import type { NodeReport } from '../../../proto/volumes/host-paths.ts';
import { waitFor } from '../../agent/wait.ts';
import { runShoal } from '../../cli/clusters/daemon.ts';
import { labelsOf, succeeds, TwoStacks } from '../api/access/two-stacks.ts';
import { mountingSpec, TestVolumes, volumeMount } from '../api/extensions/volumes/test-volumes.ts';
import { TestApi } from '../api/host.ts';
import { TransferCluster } from './operations/transfer-cluster.ts';
import { mount, VolumeWorld } from './volume-world.ts';

const Path = '/srv/data';
const name = directoryName('shop', Path);
const bind = (Source: string): Mount => ({ Type: 'bind', Source, Target: Source });
const ofProject = { [stackLabel]: 'shop', [projectServiceLabel]: 'app' };
const sticky = { 'shoal.volume.sticky': 'true' };
const on = (node: string) => ({ Placement: { Constraints: [`node.id==${node}`] } });

/** Returns the mount that `compose up` creates for a relative path. */
function inPlace(Source: string, device: string, file?: string): Mount {
  const Labels = { [hostPathLabel]: file ? `${device}/${file}` : device };
  const DriverConfig = { Name: 'local', Options: { type: 'none', o: 'rbind', device } };
  return mount(Source, { VolumeOptions: { Labels, DriverConfig, ...(file && { Subpath: file }) } });
}

function worldWith(mounts: Mount[], labels: object = sticky): VolumeWorld {
  return new VolumeWorld()
    .add('app', mounts, { Labels: { ...ofProject, ...labels }, TaskTemplate: on('n1') })
    .run();
}

const found = (world: VolumeWorld, Name = name) => world.has('n1', { Name, Path }).run();
const stays = (world: VolumeWorld, volume: string) =>
  reasonToStay(world.store, volumesMovedWith(world.store, world.volume(volume)!)) ?? '';

describe('host directories that a Compose project mounts in place', () => {
  for (const [form, given] of Object.entries({ absolute: bind(Path), relative: inPlace(name, Path) }))
    it(`a running service's ${form} path is recorded without a restart`, () => {
      const world = worldWith([given], sticky).run();
      const [task] = world.running('app');
      assert.equal(world.volume(name), undefined);
      found(world).run();
      assert.deepEqual([world.volume(name)?.Path, world.volume(name)?.NodeID], [Path, 'n1']);
      assert.deepEqual(world.running('app'), [task]);
    });

  it('recording a directory removes the service’s node pin, but a service whose path is not reported stays pinned', () => {
    const world = worldWith([bind(Path)], sticky);
    world.add('cron', [bind('/srv/app.db')], { Labels: { ...ofProject, ...sticky }, TaskTemplate: on('n1') });
    const names = () =>
      world.store
        .list('volume')
        .map(({ Spec }) => Spec.Name)
        .sort();
    world.run();
    assert.deepEqual(names(), ['slot:app.1', 'slot:cron.1']);
    found(world).run().force('app').run();
    assert.deepEqual([names(), world.nodes('app')], [[name, 'slot:cron.1'], ['n1']]);
  });

  it('all services that share a directory run on the directory’s node, even when their specs name another node', () => {
    const world = worldWith([bind(Path), mount('shop_jobs')], {});
    world.add('worker', [mount('shop_jobs')], { Labels: ofProject, TaskTemplate: on('n1') });
    world.add('cron', [bind(Path)], { Labels: { ...ofProject, ...sticky }, TaskTemplate: on('n1') }).run();
    found(world).assign(name, 'n2').assign('shop_jobs', 'n2').run();
    assert.deepEqual(
      ['app', 'worker', 'cron'].flatMap((one) => world.nodes(one)),
      ['n2', 'n2', 'n2'],
    );
    const ids = () => world.running('app').map(({ ID }) => ID);
    const before = ids();
    // The loop simulates a deploy and its rollback.
    for (const node of ['n2', 'n1'])
      world
        .updateService('app', (spec) => ({ ...spec, TaskTemplate: { ...spec.TaskTemplate, ...on(node) } }))
        .run();
    assert.deepEqual(ids(), before);
  });

  it('no directory is recorded for bind mounts of services outside a project, or of services with sticky=false', () => {
    assert.equal(found(worldWith([bind(Path)], { 'shoal.volume.sticky': 'false' })).volume(name), undefined);
    const world = new VolumeWorld().add('app', [bind(Path)], {
      Labels: labelsOf('shop'),
      TaskTemplate: on('n1'),
    });
    assert.equal(found(world.run()).volume(name), undefined);
  });

  it('a drain does not move a volume whose service also mounts a host path, whether or not that path is recorded', () => {
    const world = worldWith([bind(Path), mount('shop_db')], {})
      .add('other', [mount('own')], { TaskTemplate: on('n1') })
      .run();
    assert.match(stays(world, 'shop_db'), /service app uses \/srv\/data of that node/);
    assert.match(stays(found(world), 'shop_db'), /does not move the directory \/srv\/data/);
    assert.equal(stays(world, 'own'), '');
  });

  it('a directory can’t be moved when that would separate it from its parent directory or from a file that the same service mounts', () => {
    const refusal = (world: VolumeWorld, node: string) =>
      refusalOfNewDirectories(world.store, [world.volume(name)!], node as NodeId) ?? '';
    const withFile = found(worldWith([bind(Path), bind('/srv/app.db')]));
    assert.match(refusal(withFile, 'n2'), /service app also uses \/srv\/app.db on node n1/);
    const nested = worldWith([bind(Path), bind('/srv')]);
    nested.has('n1', { Name: name, Path }, { Name: directoryName('shop', '/srv'), Path: '/srv' }).run();
    assert.match(refusal(nested, 'n2'), /overlap/);
    assert.deepEqual([refusal(withFile, 'n1'), refusal(nested, 'n1')], ['', '']);
  });

  describe('backup schedules', () => {
    const daily = { ...sticky, 'shoal.backup': '@daily' };
    function unsaved(world: VolumeWorld, now?: number): string[] {
      const object = world.store.cluster()!;
      const Labels = { 'shoal.backup.target': '/mnt/backups', 'shoal.backup.secret': 'backup' };
      world.apply([
        { op: 'update', kind: 'cluster', object: { ...object, Spec: { ...object.Spec, Labels } } },
      ]);
      const [service] = world.store.list('service');
      return unsavedData(world.store, service!, now).map(({ Message }) => Message.replace(/, so it.*/, ''));
    }

    it('a schedule backs up a directory unless the directory is excluded', () => {
      const world = found(worldWith([bind(Path)], daily));
      assert.deepEqual(
        [unsaved(world), backupServiceOf(world.store, world.volume(name)!)?.Spec.Name],
        [[], 'app'],
      );
      const other = found(worldWith([bind(Path)], { ...daily, 'shoal.backup.exclude': `${Path}/` }));
      assert.deepEqual([unsaved(other), backupServiceOf(other.store, other.volume(name)!)], [[], undefined]);
    });

    it('a schedule backs up a single file', () => {
      const world = worldWith([inPlace(name, '/srv', 'app.db')], daily);
      world.has('n1', { Name: name, Path: '/srv/app.db', IsFile: true }).run();
      assert.deepEqual(
        [unsaved(world, world.now + 60_000), backupServiceOf(world.store, world.volume(name)!)?.Spec.Name],
        [[], 'app'],
      );
      assert.equal(stays(world, name), "the single file /srv/app.db can't be moved");
    });

    it('a file in one of the service’s directories is saved with that directory', () => {
      const world = found(worldWith([bind(Path), bind(`${Path}/app.db`)], daily));
      assert.deepEqual(unsaved(world, world.now + 60_000), []);
    });

    it('each mount that a schedule does not back up is reported', () => {
      const nfs = mount('share', {
        VolumeOptions: { DriverConfig: { Name: 'local', Options: { type: 'nfs' } } },
      });
      const mounts = [nfs, mount('', { Target: '/cache' }), bind('/etc/localtime'), bind('/srv/log')];
      const world = worldWith(mounts, daily);
      const known = [
        'volume share uses a volume driver or a network server',
        'the volume at /cache has no name',
      ];
      assert.deepEqual(unsaved(world), known);
      assert.match(
        unsaved(world, world.now + 60_000)[2]!,
        /has not reported a directory or a regular file at \/srv\/log$/,
      );
    });

    it('a directory is reported when its node is a stock engine', () => {
      const world = worldWith([bind(Path)], daily);
      world.setNode('n1', { Description: {} });
      assert.match(unsaved(world).join(), /on node n1, which is a stock engine/);
    });
  });

  describe('in the API', () => {
    let cluster: TestVolumes;
    beforeEach(async () => {
      cluster = new TestVolumes(await TestApi.start());
    });
    afterEach(() => cluster.api.close());

    it('`volume ls` suggests the shell command that deletes a directory’s old copy, unless the current directory is missing', async () => {
      cluster.record(name, 'h1', 'shop');
      cluster.changeVolume(name, { Path: '/my shop/data' });
      cluster.report('h1', 'shop_old.at-00000001', { Path: '/my shop/data.old-20260131-093000' });
      const list = async () =>
        (await runShoal(['-H', `unix://${cluster.api.socketPath}`, 'volume', 'ls'])).stderr;
      assert.match(
        await list(),
        /old copy of a directory +rm -rf '\/my shop\/data.old-20260131-093000' # on node h1/,
      );
      cluster.report('h2', name, { Path: '/my shop/data' });
      assert.match(await list(), /\(delete \/my shop\/data on h2, unless the nodes share it\)/);
      cluster.report('h1', name, 'none');
      assert.match(
        await list(),
        /directory \/my shop\/data is missing on node h1.*of a directory +\(keep it/s,
      );
    });

    it('a deploy reports that a volume was removed while another node was down', async () => {
      const asked = { Project: 'shop', Paths: [], Volumes: ['shop_db', 'shop_new'] };
      cluster.record('shop_db', 'h1', 'shop');
      cluster.markDown('h2');
      const removal = cluster.api.delete('/swarm/volumes/shop_db');
      await waitFor(() => cluster.volume('shop_db').Operation !== undefined, 10_000);
      cluster.host.apply([{ op: 'remove', kind: 'volume', id: cluster.volume('shop_db').ID }]);
      await succeeds(removal);
      const reports: NodeReport[] = (await succeeds(cluster.api.post('/swarm/volumes/host-paths', asked)))
        .json;
      assert.deepEqual(reports.find(({ Problem }) => Problem === 'is down')?.Removed, ['shop_db']);
    });
  });

  it('tasks that still mount a missing directory are replaced when the directory is assigned again', () => {
    const world = found(worldWith([bind(Path)]));
    const evictions = () => evictionsFromMissing(world.store, name);
    const [before] = world.running('app');
    assert.deepEqual(evictions(), []);
    world.has('n1').run();
    assert.equal(world.running('app')[0]?.ID, before!.ID);
    world.apply(evictions());
    assert.match(world.run().wait('app'), /is missing on node n1/);
    assert.deepEqual(found(world).nodes('app'), ['n1']);
  });

  it('a drain does not move the pinned slot of a removed project, and moving that slot needs force', async () => {
    const cluster = await TransferCluster.start();
    try {
      const { world } = cluster;
      world.assign('slot:shop_app.1', 'n1');
      const pin = world.volume('slot:shop_app.1')!;
      world.apply([
        { op: 'update', kind: 'volume', object: { ...pin, Spec: { ...pin.Spec, Labels: labelsOf('shop') } } },
      ]);
      const { status, stderr } = await cluster.shoal('node', 'drain', '--move-volumes', 'n1');
      assert.match(stderr, /Volume slot:shop_app.1 stays on node n1, because stack shop may need it again/);
      assert.deepEqual([status, world.volume(pin.Spec.Name)?.NodeID], [0, 'n1']);
      assert.notEqual(cluster.volume.NodeID, 'n1');
      const move = (Force: boolean) =>
        cluster.client.post(`/swarm/volumes/${pin.Spec.Name}/move`, { Node: 'n2', Force });
      await assert.rejects(move(false), /stays on node n1.*add --force/);
      await move(true);
    } finally {
      await cluster.close();
    }
  });

  it('a deploy warns about mounts that a backup schedule omits', async () => {
    const stacks = await TwoStacks.start();
    const api = stacks.local;
    try {
      const { host } = new TestVolumes(api);
      const object = host.store.cluster()!;
      const Labels = { 'shoal.backup.target': '/mnt/backups', 'shoal.backup.secret': 'backup' };
      host.apply([
        { op: 'update', kind: 'cluster', object: { ...object, Spec: { ...object.Spec, Labels } } },
      ]);
      const flags =
        '--backup @daily --mount src=db,dst=/db --mount type=bind,src=/srv/a,dst=/a --volume-sticky false';
      const create = `service create -d --no-resolve-image --name db ${flags} db:1`.split(' ');
      const { stderr } = await runShoal(['-H', `unix://${api.socketPath}`, ...create]);
      assert.deepEqual(stderr.match(/(?<=backup schedule, but ).*?(?=, so it)/g), [
        'volume db is not recorded on one node',
        '/srv/a is not tied to one node',
      ]);
    } finally {
      await stacks.close();
    }
  });

  it('a user needs the grant bind-mounts and must name each directory', async () => {
    const stacks = await TwoStacks.start();
    try {
      const cluster = new TestVolumes(stacks.local);
      for (const one of [name, 'shop_db']) cluster.record(one, 'h1', 'shop');
      cluster.changeVolume(name, { Path });
      const Labels = { ...labelsOf('shop'), ...ofProject };
      await succeeds(
        stacks.local.post(
          '/services/create',
          mountingSpec('shop_app', [bind(Path), volumeMount('shop_db')], { Labels }),
        ),
      );
      const shop = await stacks.user({ Stacks: ['shop'] });
      const body = { Node: 'h2', With: [name] };
      const gone = directoryName('shop', '/gone');
      const answers = [
        ...['backup', 'restore', 'import', 'export', 'move', 'assign'].map((verb) =>
          shop.post(`/swarm/volumes/${name}/${verb}`, {}),
        ),
        shop.post(`/swarm/volumes/${gone}/restore`, { As: 'shop_copy' }),
        shop.post('/swarm/volumes/shop_db/move', body),
        shop.post(
          '/services/create',
          mountingSpec('shop_spy', [volumeMount(gone)], { Labels: labelsOf('shop') }),
        ),
      ];
      for (const { status, text } of await Promise.all(answers))
        assert.deepEqual([status, text.includes('--grant-add bind-mounts')], [403, true], text);
      const unnamed = await stacks.local.post('/swarm/volumes/shop_db/move', { Node: 'h2' });
      assert.ok(unnamed.text.includes(`Add --with ${name}`), unnamed.text);
      assert.match(
        (await stacks.local.post(`/swarm/volumes/${gone}/assign`, { Node: 'h2', Empty: true })).text,
        /has no record of it/,
      );
    } finally {
      await stacks.close();
    }
  });
});
