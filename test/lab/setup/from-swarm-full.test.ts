/** `shoal setup --from-swarm` on a Swarm of three managers and a worker. The tests build on each other. */
import assert from 'node:assert/strict';
import { assertNoRowIsMissing, withoutChange } from './swarm/checks.ts';
import { SwarmLab, swarmLabMissing } from './swarm/swarm-lab.ts';
import { assertDeploysReplaceNoTask, fromSwarm, takeOver, undo } from './swarm/takeover.ts';

describe('lab: shoal setup --from-swarm with three managers', function () {
  this.timeout(15 * 60_000);
  const lab = new SwarmLab('shoal-from-swarm-full', 'full');

  before(async function () {
    if (swarmLabMissing()) return this.skip();
    await lab.up();
  });
  after(async () => {
    if (!swarmLabMissing()) await lab.down();
  });

  it('takes everything over with an outage of less than 60 s', async () => {
    const seconds = await takeOver(lab);
    console.log(`      The outage lasted ${seconds} s.`);
    assert.ok(seconds < 60, `the outage lasted ${seconds} s`);
  });

  it('replaces no task when the same file is deployed again', () => assertDeploysReplaceNoTask(lab));

  it('brings the Swarm back with the newer rows', () => undo(lab));

  it('takes the Swarm over a second time', async () => {
    await takeOver(lab);
  });

  it('refuses to bring the Swarm back once a volume has moved', async () => {
    await lab.workstation.shell('shoal volume move shop_data h2');
    await lab.waitForTasks('shoal');
    assert.equal((await lab.containerOf('shop_db')).host.name, 'h2');
    const output = await withoutChange(lab, 'shoal', () => fromSwarm(lab, '--undo --yes', 1));
    assert.match(output, /shop_data/);
    assert.match(output, /nothing was changed/i);
    await assertNoRowIsMissing(lab);
  });

  it('leaves the cluster alone when it is repeated after all services were removed', async () => {
    const id = await lab.cluster(
      'shoal',
      'docker service rm $(docker service ls -q) >/dev/null; docker node ls -q',
    );
    // doctor may find that volumes are left over.
    const output = await fromSwarm(lab, '--yes').catch(String);
    assert.match(output, /has already been taken over/);
    assert.equal(await lab.cluster('shoal', 'docker node ls -q'), id);
  });
});
