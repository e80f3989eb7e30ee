/**
 * PostgreSQL on a volume with two copies, under a client that never stops inserting. SHOAL_FAULTS=N runs N random faults instead of the usual few,
 * from the seed SHOAL_SEED, and SHOAL_FAULT_NAMES=A,B runs those faults.
 * The host of one copy has uutils instead of GNU's coreutils, and the other copy's host is renamed before each fault.
 */
import assert from 'node:assert/strict';
import { seededRandom } from '../../simulation/effects/random.ts';
import { speedLimit } from '../../speed.ts';
import type { LabHost } from '../lab.ts';
import { safety } from '../safety.ts';
import { Shop, shopMissing } from './shop.ts';
import { faults, orderlyFaults } from './shop-faults.ts';
import { installUutils, removeUutils, unpackUutils } from './uutils.ts';

const count = Number(process.env.SHOAL_FAULTS ?? 0);
/** The host with uutils takes over, and then loses its secondary while the volume is mounted. In the last fault, the renamed host takes over. */
const usual = ['an isolated primary', 'a failed disk of the secondary', 'a power cut of the primary'];

const named = process.env.SHOAL_FAULT_NAMES?.split(',') ?? usual;

/** Shuffles all faults again and again, so that each of them occurs. */
function randomFaults(): string[] {
  const random = seededRandom(Number(process.env.SHOAL_SEED ?? 1));
  const shuffled = () =>
    Object.keys(faults)
      .map((name) => ({ name, rank: random.float() }))
      .sort((a, b) => a.rank - b.rank);
  return Array.from({ length: count }, shuffled)
    .flat()
    .slice(0, count)
    .map(({ name }) => name);
}

describe('lab: a replicated volume under faults', function () {
  this.timeout(600_000);
  this.bail(true);
  let shop: Shop;
  let renamed: LabHost;
  let withUutils: LabHost;

  before(async function () {
    if (shopMissing()) return this.skip();
    [shop] = await Promise.all([Shop.up('shoal-replication'), unpackUutils()]);
    // The managers choose the nodes of the copies, so all hosts have uutils until the copies exist.
    await Promise.all(shop.lab.hosts.map(installUutils));
    await shop.deploy('--volume-copies', '2', 'db');
    shop.startWriting();
    await shop.bothCurrent();
    [renamed, withUutils] = await shop.roles();
    await Promise.all(shop.lab.hosts.filter((host) => host !== withUutils).map(removeUutils));
    await shop.writesSucceed();
  });

  afterEach(async function () {
    if (this.currentTest?.isFailed()) await shop.printStates();
  });

  after(() => shop?.down());

  for (const [at, name] of (count > 0 ? randomFaults() : named).entries()) {
    it(`fault ${at + 1}: ${name} loses no acknowledged row, and leaves equal copies`, async () => {
      assert.match((await withUutils.exec('sync', '--version')).stdout, /uutils/);
      // Each new connection of the copies renews DRBD's configuration, so one rename would affect only one fault.
      await shop.rename(renamed);
      const beganMs = Date.now();
      await faults[name]!(shop);
      await shop.bothCurrent();
      await shop.writesSucceed();
      safety.deepEqual(await shop.lostRows(), [], `of ${shop.acknowledged.size} rows`);
      const lost = await shop.lostUploads();
      const lostMs = (lost.at(-1) ?? 0) - (lost[0] ?? 0);
      const times = [...shop.acknowledged.values()].filter((atMs) => atMs > beganMs - 1_000);
      const pauseMs = Math.max(...times.slice(1).map((atMs, before) => atMs - times[before]!));
      console.log(
        `      longest pause ${pauseMs} ms; ${lost.length} unflushed files lost, within ${lostMs} ms`,
      );
      if (name in orderlyFaults) safety.deepEqual(lost, []);
      // Without the regular flushes, these kernels would lose all files since the mount.
      safety.deepEqual(
        lost.filter((atMs) => atMs < beganMs - 20_000),
        [],
      );
      speedLimit('flushing the uploads', lostMs, 5_000);
      safety.equal(await shop.differingKibibytes(), 0);
    });
  }
});
