/** What users do with a volume that has two copies, with the real DRBD and PostgreSQL. The tests build on each other. */

import assert from 'node:assert/strict';
import type { Problem } from '../../../proto/api/problems.ts';
import { engineImageName } from '../../../proto/images/cluster-images.ts';
import { shoalCompose, writeFiles } from '../../cli/compose/project-folder.ts';
import { clientOf } from '../cluster.ts';
import { type LabHost, repositoryRoot, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { dataVolume, installDrbd, patienceMs, Shop, shopMissing } from './shop.ts';
import { runAsService, shutDownCommand, stopShoald } from './shutdown.ts';

describe('lab: operations on a replicated volume', function () {
  this.timeout(600_000);
  let shop: Shop;
  let rows = 0;

  const shoal = async (...args: string[]) => (await shop.manager.shoal(...args)).stdout;
  const sh = async (host: LabHost, script: string) => (await host.exec('sh', '-ec', script)).stdout.trim();
  const clientOn = (host: LabHost) =>
    `node ${repositoryRoot}/dist/cli/shoal.js -H unix://${host.shoalSocket}`;
  const names = async () => (await shop.roles()).slice(0, 2).map(({ name }) => name);
  const addRow = () => shop.sql(`insert into rows values (${++rows}) on conflict do nothing`);
  const requireRows = async () => safety.equal(await shop.sql('select count(*) from rows'), String(rows));
  const restartShoald = async (host: LabHost, meanwhile?: () => Promise<unknown>) => {
    await sh(host, stopShoald);
    await meanwhile?.();
    await host.startShoald();
  };
  const problem = (kind: string, cause: RegExp) =>
    waitFor(`a problem with ${cause}`, patienceMs, async () =>
      (await clientOf(shop.manager).get<Problem[]>('/swarm/problems')).find(
        ({ Kind, Cause }) => Kind === kind && cause.test(Cause),
      ),
    );

  before(async function () {
    if (shopMissing()) return this.skip();
    shop = await Shop.up('shoal-replicated', async (host) =>
      host.exec('sh', '-ec', 'mkdir /var/repository; sync'),
    );
    await shop.lab.script('busybox');
    await shop.deploy('db');
    await addRow();
  });

  after(() => shop?.down());

  it('says what a node lacks', async () => {
    await assert.rejects(
      shoal('volume', 'update', dataVolume, '--copies', '2'),
      /node h\d needs "apt-get install drbd-utils/,
    );
    await Promise.all(shop.lab.hosts.map(installDrbd));
    await shoal('service', 'update', '--detach', '--volume-headroom', '100g', 'shop_db');
    const update = () =>
      shoal('volume', 'update', dataVolume, '--copies', '2').catch((error: Error) => error.message);
    await waitFor('the lack of space', patienceMs, async () =>
      /has \d+ MiB free, and \d+ MiB are needed/.test(await update()),
    );
    await shoal('service', 'update', '--detach', '--volume-headroom', '100m', 'shop_db');
    await requireRows();
  });

  it('converts a volume beside a resource of the host, and sends nothing unencrypted', async () => {
    const [primary] = await shop.roles();
    await sh(
      primary,
      `truncate -s 20M /var/own; loop=$(losetup -f --show /var/own); drbdmeta --force 0 v08 $loop internal create-md
      drbdsetup new-resource own; drbdsetup new-minor own 0 0; drbdsetup attach 0 $loop $loop internal; drbdsetup primary 0 --force`,
    );
    assert.match(
      await shoal('volume', 'update', dataVolume, '--copies', '2'),
      /has two copies, on h\d and h\d\./,
    );
    await requireRows();
    assert.match(await shoal('volume', 'ls'), /ready +h\d, h\d\n/);
    const capture = shop.lab
      .script('exec', 'sw', 'timeout', '6', 'tcpdump', '-lnAi', 'br0')
      .catch((error) => error);
    await shop.inDatabase(
      'sh',
      '-ec',
      'cd $PGDATA; for n in 1 2 3 4; do sleep 1; yes readable | head -5000 >text; sync text; done',
    );
    const { stdout } = await capture;
    assert.match(stdout, /\.51842 > .*\.51842: UDP, length 14/);
    assert.doesNotMatch(stdout, /readable/);
    assert.equal(await sh(primary, 'drbdsetup role 0; drbdsetup down own'), 'Primary/Unknown');
    assert.match(
      await sh(primary, 'curl -s 127.0.0.1:9323/metrics'),
      /synced_ratio\{.*role="secondary",state="current"\} 1/,
    );
  });

  it('grows while it is in use', async () => {
    const fill =
      'cd $PGDATA; for n in 1 2 3 4 5 6; do dd if=/dev/zero of=filler$n bs=1M count=40 conv=fsync; sleep 1; done; rm filler*';
    const [primary] = await shop.roles();
    const id = (await primary.engine('ps', '-q', '--filter', `volume=${dataVolume}`)).stdout.trim();
    await primary.engine('exec', id, 'sh', '-ec', fill);
    await shop.bothCurrent();
    safety.equal(await shop.differingKibibytes(), 0);
  });

  it('grows on the primary alone while the secondary’s disk is full', async () => {
    const [primary, secondary] = await shop.roles();
    const filler = '"$(docker info -f {{.DockerRootDir}})/filler"';
    await sh(
      secondary,
      `touch ${filler}; fallocate -l $(($(stat -f -c '%a * %S' ${filler}) - (200 << 20))) ${filler}`,
    );
    const fill = `cd $PGDATA; count=$(($(df -m . | awk 'END { print $4 }') / 20 + 2))
      for n in $(seq $count); do dd if=/dev/zero of=filler$n bs=1M count=20 conv=fsync; sleep 2; done; rm filler*`;
    const id = (await primary.engine('ps', '-q', '--filter', `volume=${dataVolume}`)).stdout.trim();
    await shop.whileFlushing(async () => {
      await primary.engine('exec', id, 'sh', '-ec', fill);
      await problem('replication', /\(outdated\); on node h\d, .*has \d+ MiB free, and \d+ MiB are needed/);
    });
    await addRow();
    await sh(secondary, `rm ${filler}`);
    await shop.bothCurrent();
    safety.equal(await shop.differingKibibytes(), 0);
  });

  it('is not protected while the secondary can’t get the image', async () => {
    const [, secondary] = await shop.roles();
    await sh(secondary, 'docker tag postgres:lab kept; docker rmi postgres:lab');
    await problem('replication', /can't get the image of service shop_db: No such image/);
    assert.match(await shoal('volume', 'ls'), /ready +h\d, h\d \(can't take over\)\n/);
    assert.match(await sh(secondary, 'curl -s 127.0.0.1:9323/metrics'), /volume_protected\{.*\} 0/);
    await assert.rejects(shoal('volume', 'move', dataVolume, secondary.name), /can't get the image/);
    await sh(secondary, 'docker tag kept postgres:lab; docker rmi kept');
    await waitFor('the protection', patienceMs, async () => !(await shop.volume()).Unprotected);
  });

  it('replicates while the daemons restart', async () => {
    const roles = await shop.roles();
    const id = (await roles[0].engine('ps', '-q', '--filter', `volume=${dataVolume}`)).stdout.trim();
    for (const host of roles.slice(0, 2))
      await restartShoald(host, () =>
        roles[0].engine('exec', id, 'psql', '-c', `insert into rows values (${++rows})`),
      );
    await shop.bothCurrent();
    assert.deepEqual(await shop.roles(), roles);
    safety.equal(await shop.differingKibibytes(), 0);
  });

  it('names the port while the copies can’t connect, and starts over when a connection is never made', async () => {
    const [, secondary] = await shop.roles();
    const chain = 'type filter hook input priority 0; udp dport 51842 drop;';
    await secondary.exec('nft', `add table inet host; add chain inet host input { ${chain} }`);
    const { Advice } = await problem('replication', /other copy is on h\d \(connecting/);
    assert.match(JSON.stringify(Advice), /let 51842\/udp pass/);
    await addRow();
    await waitFor('DRBD to look for its peer', patienceMs, async () =>
      /connection:Connecting/.test(await sh(secondary, 'drbdsetup events2 --now')),
    );
    // Only the next term adds the peer again.
    await sh(secondary, 'for key in $(wg show shdrbd0 peers); do wg set shdrbd0 peer $key remove; done');
    await secondary.exec('nft', 'delete table inet host');
    await shop.bothCurrent();
    safety.equal(await shop.differingKibibytes(), 0);
  });

  it('swaps the roles for a move and a drain, and keeps unflushed files', async () => {
    const [first = '', second = ''] = await names();
    const { Generation } = await shop.volume();
    await shop.inDatabase('sh', '-c', 'echo kept > $PGDATA/unflushed');
    await shoal('volume', 'move', dataVolume, second);
    assert.deepEqual(await names(), [second, first]);
    const { stderr } = await shop.manager.shoal('node', 'drain', '--wait', second);
    assert.doesNotMatch(stderr, /does not run/);
    assert.equal(await shop.inDatabase('sh', '-c', 'cat $PGDATA/unflushed'), 'kept');
    assert.deepEqual([await names(), (await shop.volume()).Generation], [[first, second], Generation]);
    await problem('replication', /can't fail over to node h\d: node h\d is drained/);
    await shoal('node', 'update', '--availability', 'active', second);
    await requireRows();
  });

  it('warns of a drain when a constraint forbids the swap', async () => {
    const [first = '', second = ''] = await names();
    const constrain = (flag: string) =>
      shoal('service', 'update', flag, `node.hostname!=${second}`, 'shop_db');
    await constrain('--constraint-add');
    const { stderr } = await shop.manager.shoal('node', 'update', '--availability', 'drain', first);
    assert.match(stderr, /shop_db stops in about 10 s and does not run while node h\d is drained/);
    await shoal('node', 'update', '--availability', 'active', first);
    await constrain('--constraint-rm');
  });

  for (const [how, roleAtShutdown] of [
    ['node reboot', /role:Secondary suspended/],
    ['a shutdown', /role:Primary suspended/],
  ] as const) {
    it(`continues on the secondary after ${how}, and keeps unflushed files`, async () => {
      await shop.bothCurrent();
      const [primary, secondary] = await shop.roles();
      await runAsService(primary);
      await shop.bothCurrent();
      const { Generation } = await shop.volume();
      await shop.inDatabase('sh', '-c', `echo ${how} > $PGDATA/unflushed`);
      shop.away.add(primary);
      const boot = async () => {
        const after = await waitFor('the daemon to end', patienceMs, () => sh(primary, 'cat /run/after'));
        assert.match(await sh(primary, 'cat /run/before'), roleAtShutdown);
        assert.equal(after, 'exists -');
        await shop.powerOff(primary);
        assert.equal(await shop.inDatabase('sh', '-c', 'cat $PGDATA/unflushed'), how);
        await shop.powerOn(primary);
      };
      const reboot = async () => {
        if (how !== 'node reboot') return void (await sh(primary, shutDownCommand));
        await shoal('node', 'reboot', '--yes', primary.name);
        assert.equal(
          (await shop.volume()).Mirrors?.[1]?.State,
          'current',
          'the next host may be rebooted now',
        );
      };
      await Promise.all([reboot(), boot()]);
      await shop.bothCurrent();
      assert.deepEqual(
        [await names(), (await shop.volume()).Generation],
        [[secondary.name, primary.name], Generation],
      );
      await requireRows();
    });
  }

  it('backs up, restores, exports and imports, and has two copies afterwards', async () => {
    await shop.manager.shoalWithInput('RESTIC_PASSWORD=lab', 'secret', 'create', 'backup', '-');
    await shoal(
      'swarm',
      'update',
      '--backup-target',
      '/var/repository',
      '--backup-secret',
      'backup',
      '--force',
    );
    await shoal('volume', 'backup', dataVolume);
    await shop.sql('insert into rows values (-1)');
    await shoal('volume', 'restore', '--force', dataVolume);
    await requireRows();
    await shop.bothCurrent();
    await addRow();
    const archive = `/var/lib/${shop.lab.name}/db.tar`;
    await shoal('volume', 'export', '--stop', dataVolume, archive);
    await shop.sql('insert into rows values (-2)');
    await shoal('volume', 'import', '--force', dataVolume, archive);
    await requireRows();
    await shop.bothCurrent();
    const [{ Name, Node } = { Name: '', Node: '' }] = (await shop.volume()).OldCopies;
    await shoal('volume', 'assign', Name, Node);
    await shoal('volume', 'export', Name, `${archive}.old`);
    await shoal('volume', 'rm', Name);
  });

  it('is copied while it is in use, and has two copies after a copy has replaced its data', async () => {
    const [, secondary] = await shop.roles();
    await shoal('volume', 'copy', '--node', secondary.name, dataVolume, 'instant');
    await shop.sql('insert into rows values (-3)');
    await shoal('volume', 'copy', '--force', 'instant', dataVolume);
    await requireRows();
    await shop.bothCurrent();
    safety.equal(await shop.differingKibibytes(), 0);
    await shoal('volume', 'rm', 'instant');
  });

  it('makes a new copy when a node stays away, and removes the old copy when it returns', async () => {
    await shoal('service', 'update', '--detach', '--volume-replace-after', '10s', 'shop_db');
    const [primary, secondary, third] = await shop.roles();
    await shop.powerOff(secondary);
    await problem('replication', /the other copy is on h\d \(node down\)/);
    await waitFor('a new copy', patienceMs, async () => {
      const second = (await shop.volume()).Mirrors?.[1];
      return second?.Node === third.name && second.State === 'current';
    });
    await shop.powerOn(secondary);
    await waitFor(
      'the old copy to be removed',
      patienceMs,
      async () => (await shop.volume()).Copies.length === 2,
    );
    assert.deepEqual(await names(), [primary.name, third.name]);
    await shoal('service', 'update', '--detach', '--volume-replace-after', '10m', 'shop_db');
  });

  it('waits for a user when only a rebooted copy is left, and follows the advice', async () => {
    await addRow();
    const [primary, secondary] = await shop.roles();
    await shop.powerOff(primary, secondary);
    await shop.powerOn(secondary);
    const { Advice } = await problem('volume', /which is down/);
    await waitFor(
      'the copy to be attached',
      patienceMs,
      async () => (await shop.volume()).Mirrors?.[1]?.State === 'unconfirmed',
    );
    assert.equal((await shop.volume()).Node, primary.name);
    const advice = await waitFor('the advice', patienceMs, async () =>
      (await problem('volume', /which is down/)).Advice.find(({ Text }) => /second copy/.test(Text)),
    );
    assert.match(Advice[0]!.Text, /start/);
    await shoal(...advice.Command!.split(' ').slice(1));
    await requireRows();
    await shop.powerOn(primary);
    await shop.bothCurrent();
    assert.equal((await shop.volume()).Copies.find(({ Node }) => Node === primary.name)?.Status, 'outdated');
    await shoal('volume', 'rm', '--node', primary.name, dataVolume);
  });

  it('converts back to one copy', async () => {
    assert.match(await shoal('volume', 'update', dataVolume, '--copies', '1'), /has one copy/);
    await requireRows();
    assert.equal((await shop.volume()).Mirrors, undefined);
    await waitFor('one copy', patienceMs, async () => (await shop.volume()).Copies.length === 1);
  });

  it('converts a volume when a deploy asks for it', async () => {
    await shop.deploy('--volume-copies', '2', 'db');
    await shop.bothCurrent();
    await requireRows();
  });

  for (const hasOtherCopy of [true, false]) {
    it(`keeps the data with the manual's steps for a damaged mirrors.json, ${hasOtherCopy ? 'with' : 'without'} another current copy`, async () => {
      const [primary, secondary] = await shop.roles();
      if (!hasOtherCopy) await shop.powerOff(secondary);
      await addRow();
      const list = `${primary.dataDir}/mirrors.json`;
      await sh(primary, `${stopShoald}; echo damaged >${list}`);
      const format = `{{.Name}} {{.Label "shoal.volume.mirror"}}`;
      const ids = await sh(
        primary,
        `docker volume ls --filter label=shoal.volume.mirror --format '${format}'`,
      );
      const folder = `${await sh(primary, 'docker info -f {{.DockerRootDir}}')}/shoal-mirrors/${/^shop_db (.*)/m.exec(ids)![1]}`;
      await sh(primary, `mv ${list} /var; sync -f /var`);
      await shop.powerOff(primary);
      await shop.powerOn(primary);
      if (!hasOtherCopy) {
        await waitFor(
          'the data to be missed',
          patienceMs,
          async () => (await shop.volume()).State === 'replaced',
        );
        await sh(
          primary,
          `cd /var; cp ${folder}/data copy && mount -o loop copy /mnt
          docker ps -aq --filter volume=${dataVolume} | xargs -r docker rm; docker volume rm ${dataVolume}
          ${clientOn(primary)} volume import --force ${dataVolume} /mnt/_data`,
        );
        await shop.powerOn(secondary);
      }
      await requireRows();
      await shop.bothCurrent();
      await sh(primary, `rm -r ${folder}`);
    });
  }

  // The next two tests leave an old copy and a directory's record, which would disturb the tests above.
  it('pulls a pruned image again, and makes room for an import', async () => {
    const { manager } = shop;
    const client = clientOn(manager);
    const image = await sh(manager, `${client} image push -q busybox:lab`);
    const flags = ['--volume-copies', '2', '--volume-headroom', '16m', '--mount', 'src=small,dst=/data'];
    await shoal('service', 'create', '--name', 'small', '--init', ...flags, image, 'sleep', '1d');
    await shop.bothCurrent('small');
    const { Mirrors = [] } = await shop.volume('small');
    const secondary = shop.lab.hosts.find(({ name }) => name === Mirrors[1]?.Node)!;
    const pulled = () =>
      waitFor('the image', patienceMs, () => sh(secondary, `docker inspect ${engineImageName(image)}`));
    await pulled();
    await sh(secondary, `docker rmi ${engineImageName(image)}`);
    await pulled();
    await sh(
      manager,
      `mkdir /var/dump; head -c 150M /dev/zero >/var/dump/file; ${client} volume import --force small /var/dump; rm -r /var/dump`,
    );
    await shoal('service', 'rm', 'small');
    await waitFor('the removal', patienceMs, () => shoal('volume', 'rm', 'small'));
  });

  it('replicates a directory once the advice has copied it into a volume', async () => {
    const { manager, lab } = shop;
    const folder = `/var/lib/${lab.name}/misc`;
    const compose = async (source: string, ...words: string[]) => {
      const app = { image: 'busybox:lab', command: 'sleep 1d', init: true, restart: 'always' };
      const deploy = { labels: { 'shoal.volume.headroom': '16m' } };
      const services = { app: { ...app, deploy, volumes: [`${source}:/media`] } };
      writeFiles(folder, { 'compose.yaml': JSON.stringify({ services, volumes: { 'var-media': {} } }) });
      const { status, stderr } = await shoalCompose(manager.shoalSocket, folder, words);
      assert.equal(status, 0, stderr);
    };
    const up = ['up', '-d', '--no-resolve-image', '--volume-copies', '2'];
    await sh(manager, 'mkdir /var/media; echo kept >/var/media/file');
    await compose('/var/media', ...up);
    const [{ Text, Command = '' } = { Text: '' }] = (await problem('replication', /directory \/var\/media/))
      .Advice;
    assert.match(Text, /mount the volume var-media in its place/);
    // The host has no Compose, so the command's first and last parts run outside.
    const [first, copy, last] = Command.split(' && ');
    assert.deepEqual([first, last], ['shoal compose down', 'shoal compose up -d --volume-copies 2']);
    await compose('var-media', 'down');
    await sh(manager, `shoal() { ${clientOn(manager)} "$@"; }; ${copy}`);
    await compose('var-media', ...up);
    await shop.bothCurrent('misc_var-media');
    const read = `docker exec $(docker ps -q --filter volume=misc_var-media) cat /media/file`;
    assert.equal(await waitFor('the file', patienceMs, () => sh(manager, read)), 'kept');
    await compose('var-media', 'down', '-v', '--yes');
  });

  it('removes both copies with the volume', async () => {
    await shop.compose('down', '-v', '--yes');
    for (const host of shop.lab.hosts)
      assert.doesNotMatch(
        await sh(host, `docker volume ls -q; cat ${host.dataDir}/mirrors.json || true`),
        /^shop_db$|"name": ?"shop_db"/m,
      );
  });
});
