/**
 * Plays a random sequence of SHOAL_FAULTS faults from SHOAL_SEED under an application with two replicated volumes. Each fault meets what the earlier
 * ones have left on the hosts. SHOAL_SNAPSHOT_SHARE of the faults are returns from a snapshot.
 * With SHOAL_PREVIOUS_RELEASE=1, the hosts run the previous release.
 */
import assert from 'node:assert/strict';
import { randomSeed } from '../../simulation/effects/random.ts';
import type { LabHost } from '../lab.ts';
import { buildRelease, previousVersion } from '../upgrade/previous-release.ts';
import { allCurrent, deployApplication } from './application/application.ts';
import { affectsOneHost, describeRound, drawRounds, faultsOf } from './sequences/plan.ts';
import { Player } from './sequences/player.ts';
import { installDrbd, Shop, shopMissing } from './shop.ts';

const seed = Number(process.env.SHOAL_SEED ?? randomSeed());
const faultCount = Number(process.env.SHOAL_FAULTS ?? 20);
const snapshotShare = Number(process.env.SHOAL_SNAPSHOT_SHARE ?? 0.25);
const longestOutageSeconds = 45;

async function enableLiveRestore(host: LabHost): Promise<void> {
  const script = `mkdir -p /etc/docker; echo '{"live-restore": true}' >/etc/docker/daemon.json; sync; pkill -HUP -x dockerd`;
  await host.exec('sh', '-ec', script);
}

describe(`lab: a sequence of faults under an application, with SHOAL_SEED=${seed}`, function () {
  let shop: Shop;
  let player: Player;
  this.timeout(1_200_000);

  before(async function () {
    if (shopMissing()) return this.skip();
    const release = process.env.SHOAL_PREVIOUS_RELEASE && (await buildRelease(previousVersion));
    const prepare = (host: LabHost) => {
      if (release) host.release = release;
      return installDrbd(host);
    };
    shop = await Shop.up('shoal-sequences', prepare, { LAB_OWN_CONTAINERD: '1' });
    // Each of the seed's last three bits decides for one host.
    const withLiveRestore = shop.lab.hosts.filter((_, at) => seed & (1 << at));
    await Promise.all(withLiveRestore.map(enableLiveRestore));
    await deployApplication(shop);
    await allCurrent(shop);
    for (const host of withLiveRestore)
      assert.match((await host.engine('info')).stdout, /Live Restore Enabled: true/);
    console.log(`      live-restore: ${withLiveRestore.map(({ name }) => name).join(', ') || 'no host'}`);
    for (const host of shop.lab.hosts) {
      await shop.takeSnapshot(host);
      await allCurrent(shop);
    }
    player = new Player(shop);
  });

  afterEach(async function () {
    if (this.currentTest?.isFailed()) await shop.printStates();
  });

  after(() => {
    if (player) console.log(`      ${shop.acknowledged.size} rows, ${player.jobs.size} jobs`);
    return shop?.down();
  });

  for (const [at, round] of drawRounds(seed, faultCount, snapshotShare).entries()) {
    it(`round ${at + 1}: ${describeRound(round)}`, async () => {
      const outagesMs = await player.play(round).catch((error: unknown) => {
        // The sequence continues after an outage that was only too long.
        this.bail(true);
        throw error;
      });
      const outages = outagesMs.map((ms) => ms / 1000);
      const report = `down for ${outages.map((seconds) => seconds.toFixed(1)).join(' + ') || 0} s`;
      console.log(`      ${report}`);
      if (!affectsOneHost(round)) return;
      const total = outages.reduce((sum, seconds) => sum + seconds, 0);
      assert.ok(Math.max(...outages, total / faultsOf(round).length) <= longestOutageSeconds, report);
    });
  }
});
