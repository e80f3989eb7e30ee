/** Upgrades three managers from the previous release while clients write to two replicated volumes, directly and through a route. */
import assert from 'node:assert/strict';
import { daemonVersionLabel } from '../../../proto/objects/node-labels.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { containerFingerprint, nodesSeenBy } from '../cluster.ts';
import { type LabHost, repositoryRoot, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { buildRelease, previousVersion } from '../upgrade/previous-release.ts';
import { allCurrent, deployApplication, doneJobs, entryAddress } from './application/application.ts';
import { Visit } from './application/visit.ts';
import { installDrbd, patienceMs, Shop, shopMissing } from './shop.ts';
import { stopShoald } from './shutdown.ts';

describe('lab: an upgrade under an application with replicated volumes', function () {
  this.timeout(1_200_000);
  let shop: Shop;
  let visit: Visit;

  async function clientsWork(): Promise<void> {
    const sinceMs = performance.now();
    await waitFor('all clients to work', patienceMs, () => visit.hasWorkedSince(sinceMs));
  }

  async function upgrade(host: LabHost): Promise<void> {
    await host.exec('sh', '-c', stopShoald);
    host.release = repositoryRoot;
    await host.startShoald();
    await waitFor(`${host.name} to run the new release`, patienceMs, async () => {
      const node = (await nodesSeenBy(host)).find(({ Description }) => Description.Hostname === host.name);
      return node?.Description.Engine.Labels?.[daemonVersionLabel] === packageVersion();
    });
    await allCurrent(shop);
    await clientsWork();
  }

  async function assertNoWriteIsLost(): Promise<void> {
    for (const [row, atMs] of visit.seen('saved')) shop.acknowledged.set(row, atMs);
    const jobs = [...visit.seen('queued').keys()];
    // The worker takes the jobs in order, so these are done once later jobs are.
    await clientsWork();
    const done = await doneJobs(shop);
    safety.deepEqual(await shop.lostRows(), []);
    safety.deepEqual(
      jobs.filter((job) => !done.has(job)),
      [],
    );
    safety.equal(visit.seen('missing').size, 0, 'the application has read older data');
    console.log(`      ${shop.acknowledged.size} rows and ${jobs.length} jobs so far`);
  }

  before(async function () {
    if (shopMissing()) return this.skip();
    const previous = await buildRelease(previousVersion);
    shop = await Shop.up('shoal-replicated-upgrade', (host) => {
      host.release = previous;
      return installDrbd(host);
    });
    await deployApplication(shop);
    await allCurrent(shop);
    const [, , third] = await shop.roles();
    shop.startWriting();
    visit = new Visit(shop.lab, entryAddress, third.address);
    await clientsWork();
  });

  afterEach(async function () {
    if (this.currentTest?.isFailed()) await shop.printStates();
  });

  after(() => {
    visit?.end();
    return shop?.down();
  });

  it('loses no write, fails no client and restarts no container', async () => {
    const { hosts } = shop.lab;
    const containers = () => Promise.all(hosts.map(containerFingerprint));
    const before = await containers();
    const beganMs = performance.now();
    const leader = await shop.leader();
    for (const host of [...hosts.filter((one) => one !== leader), leader]) await upgrade(host);
    await assertNoWriteIsLost();
    assert.deepEqual(visit.outages(beganMs), []);
    assert.deepEqual(await containers(), before);
  });

  it('leaves a volume that fails over without losing a write', async () => {
    const [primary] = await shop.roles();
    await shop.powerOff(primary);
    await clientsWork();
    await assertNoWriteIsLost();
  });
});
