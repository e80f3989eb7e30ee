/** A replicated volume moves because dockerd has crashed, and later fails back to that host, which has not rebooted. The isolated primary shares these hosts, whose start takes minutes. */
import assert from 'node:assert/strict';
import { bareDirectoryNotice } from '../../../agent/volumes/mirrors/drbd-text.ts';
import type { Problem } from '../../../proto/api/problems.ts';
import { clientOf } from '../cluster.ts';
import { type LabHost, repositoryRoot, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { buildRelease } from '../upgrade/previous-release.ts';
import { FaultSuite } from './fault-suite.ts';
import { dataVolume, patienceMs, type Shop } from './shop.ts';
import { faults } from './shop-faults.ts';
import { stopShoald } from './shutdown.ts';

describe('lab: a replicated volume after a crash of the engine', function () {
  const suite = new FaultSuite(this, 'shoal-engine-crash');
  let shop: Shop;

  async function crashEngine(): Promise<void> {
    await faults['a crash of the primary’s engine']!(shop);
    await shop.bothCurrent();
    await shop.writesSucceed();
  }

  async function failBack(): Promise<void> {
    const [primary, secondary] = await shop.roles();
    await shop.powerOff(primary);
    await waitFor('the volume to fail back', patienceMs, async () => (await shop.roles())[0] === secondary);
  }

  async function changeRelease(host: LabHost, release: string): Promise<void> {
    await host.exec('sh', '-c', stopShoald);
    host.release = release;
    await host.startShoald();
  }

  async function problemAbout(cause: RegExp): Promise<Problem | undefined> {
    const problems = await clientOf(shop.manager).get<Problem[]>('/swarm/problems');
    return problems.find(({ Cause }) => cause.test(Cause));
  }

  async function followAdvice(cause: RegExp): Promise<void> {
    const { Advice } = await waitFor(`a problem with ${cause}`, patienceMs, () => problemAbout(cause));
    for (const { Host, Command } of Advice) {
      const host = Host ? shop.hostNamed(Host) : shop.manager;
      const client = `shoal() { node ${repositoryRoot}/dist/cli/shoal.js -H unix://${host.shoalSocket} "$@"; }`;
      await host.exec('sh', '-ec', `${client}; ${Command}`);
    }
    await waitFor('the problem to end', patienceMs, async () => !(await problemAbout(cause)));
  }

  /** The engine's count of mounts is still wrong, so it refuses to replace its volume. */
  async function restartEngineWhenAsked(host: LabHost): Promise<void> {
    await waitFor('the advice to restart Docker', patienceMs, async () =>
      JSON.stringify(await shop.volume()).includes('systemctl restart docker'),
    );
    await host.exec(
      'sh',
      '-c',
      'pid=$(cat /run/docker.pid); kill $pid; while kill -0 $pid; do sleep 0.1; done',
    );
    await shop.lab.script('start', host.name);
  }

  before(() => {
    shop = suite.shop;
  });

  it('has one writer while its primary is isolated', () => suite.survive('an isolated primary'));

  it('starts the database with all acknowledged rows', async () => {
    const [host] = await shop.roles();
    await suite.survive('a crash of the primary’s engine');
    const plain = host.engine(
      'run',
      '--rm',
      '--network=none',
      '-v',
      `${dataVolume}:/data`,
      'busybox:lab',
      'true',
    );
    await safety.rejects(plain, /no such file or directory/, 'a container has started without the data');
    await suite.survive('a power cut of the primary');
    assert.equal(await problemAbout(/without the volume's data/), undefined);
  });

  it('reports a database that 0.5.0 has started without its data, and keeps both sets of data', async () => {
    const [host] = await shop.roles();
    await changeRelease(host, await buildRelease('0.5.0'));
    await shop.bothCurrent();
    await crashEngine();
    // 0.5.0 leaves this directory empty, and initdb refuses one with a file.
    await host.exec(
      'sh',
      '-ec',
      `cd "$(docker volume inspect -f '{{.Mountpoint}}' ${dataVolume})"; rm ${bareDirectoryNotice}`,
    );
    await failBack();
    assert.equal(await suite.hasTable(), false, 'the sequence no longer shows the fault of 0.5.0');
    await shop.sql('create table if not exists later as select 7 as id');
    await changeRelease(host, repositoryRoot);
    await shop.powerOn(...shop.away);
    await shop.bothCurrent();
    assert.match((await shop.volume()).Unprotected ?? '', /runs without the volume's data/);
    const archive = `/var/lib/${shop.lab.name}/db.tar`;
    await assert.rejects(
      host.shoal('volume', 'export', '--live', dataVolume, archive),
      /runs without the data/,
    );
    await host.shoalWithInput('RESTIC_PASSWORD=lab', 'secret', 'create', 'backup', '-');
    await host.shoal(
      'swarm',
      'update',
      '--backup-target',
      '/var/repository',
      '--backup-secret',
      'backup',
      '--force',
    );
    await assert.rejects(host.shoal('volume', 'backup', dataVolume), /runs without the data/);

    await followAdvice(/runs without the volume's data/);
    await shop.writesSucceed();
    safety.deepEqual(await shop.lostRows(), []);

    await Promise.all([followAdvice(/has run without the volume's data/), restartEngineWhenAsked(host)]);
    safety.equal(await shop.sql('select id from later'), '7');
    assert.notDeepEqual((await shop.volume()).OldCopies, []);
    await shop.bothCurrent();
  });
});
