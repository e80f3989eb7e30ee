/** Two replicated volumes of one service, on two workers with the real DRBD. The cluster is restored from a backup that is older than their failover. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { type LabHost, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { dataVolume, patienceMs, Shop, shopMissing } from './shop.ts';

const logVolume = 'shop_log';

describe('lab: replicated volumes in a restored cluster', function () {
  this.timeout(600_000);
  this.bail(true);
  let shop: Shop;
  let manager: LabHost;
  let first: LabHost;
  let second: LabHost;
  let file: string;

  const bothCurrent = () => Promise.all([dataVolume, logVolume].map((name) => shop.bothCurrent(name)));
  const copies = async (name: string) => (await shop.volume(name)).Mirrors?.map(({ Node }) => Node);
  async function requireDataOn(primary: LabHost, secondary: LabHost) {
    safety.equal(await shop.sql('select count(*) from rows'), '1');
    safety.equal(await shop.inDatabase('cat', '/log/line'), 'later');
    for (const name of [dataVolume, logVolume])
      assert.deepEqual(await copies(name), [primary.name, secondary.name]);
  }

  before(async function () {
    if (shopMissing()) return this.skip();
    shop = await Shop.up('shoal-restored');
    manager = shop.manager;
    file = `/var/lib/${shop.lab.name}/cluster.backup`;
    for (const { name } of shop.lab.hosts.slice(1)) await manager.shoal('node', 'demote', name);
    await manager.shoal('node', 'drain', manager.name);
    await shop.deploy('--volume-copies', '2', 'db');
    await manager.shoal('service', 'update', '--mount-add', `source=${logVolume},target=/log`, 'shop_db');
    await bothCurrent();
    [first, second] = await shop.roles();
    const { stdout } = await manager.shoal('backup', 'create', file);
    writeFileSync(`${file}.key`, /SHOALBACKUP-1-\S+/.exec(stdout)![0], { mode: 0o600 });
  });

  after(() => shop?.down());

  it('fails over volumes that are mounted together', async () => {
    await shop.powerOff(first);
    await shop.sql('insert into rows values (1) on conflict do nothing');
    await shop.inDatabase('sh', '-ec', 'echo later >/log/line; sync /log/line /log');
    await requireDataOn(second, first);
  });

  it('does not start on the primary of the backup, and continues with the later writes', async () => {
    await shop.powerOff(second);
    const former = (await manager.shoal('node', 'inspect', '-f', '{{.ID}}', 'self')).stdout.trim();
    await manager.shoal('swarm', 'leave', '--force');
    const flags = ['--key-file', `${file}.key`, '--availability', 'drain', '--wait-for-nodes', '1s'];
    const { stdout } = await manager.shoal('backup', 'restore', file, ...flags);
    await manager.shoal('node', 'rm', former);
    const join = /shoal (swarm join --token \S+ \S+)/.exec(stdout)![1]!.split(' ');
    const rejoin = async (host: LabHost) => {
      await shop.powerOn(host);
      // The worker may have found the manager by itself, because its address is the same.
      await host
        .shoal(...join)
        .catch((error: Error) => assert.match(error.message, /already part of a swarm/));
    };
    await rejoin(first);
    await waitFor('the volume to wait for the other copy', patienceMs, async () =>
      (await shop.volume()).Problem?.Message.includes(
        `until node ${second.name} has said which copy is current`,
      ),
    );
    safety.doesNotMatch((await first.exec('drbdsetup', 'events2', '--now')).stdout, /role:Primary/);
    await rejoin(second);
    await bothCurrent();
    await requireDataOn(second, first);
  });
});
