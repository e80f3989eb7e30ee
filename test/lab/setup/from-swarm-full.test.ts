/** `shoal setup --from-swarm` on a Swarm of three managers and a worker. The tests build on each other. */
import assert from 'node:assert/strict';
import { assertApplicationWorks, assertNoRowIsMissing, takeSnapshot, withoutChange } from './swarm/checks.ts';
import { SwarmLab, swarmLabMissing } from './swarm/swarm-lab.ts';
import { assertDeploysReplaceNoTask, fromSwarm, killAt, takeOver, undo } from './swarm/takeover.ts';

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

  it('takes the Swarm over again, although Docker can’t leave it on one host', async () => {
    const host = lab.hosts[1]!;
    await host.shell(`printf '%s\\n' '#!/bin/sh' 'case $* in *"swarm leave"*) exit 1 ;; esac' 'exec /usr/bin/docker "$@"' >/usr/local/bin/docker
      chmod +x /usr/local/bin/docker`);
    await takeOver(lab);
    await host.shell(
      'rm /usr/local/bin/docker; grep -A 1 "swarm leave" /var/log/shoal-setup.log | grep restarting',
    );
  });

  it('keeps the database on its node while its tasks fail there, and continues that undo', async () => {
    const before = await takeSnapshot(lab, 'shoal');
    // Docker refuses to start a container on a volume without its directory.
    await lab.worker.shell(
      'mv /var/lib/docker/volumes/shop_data/_data /var/lib/docker/volumes/shop_data/hidden',
    );
    const output = await killAt(lab, '--undo --yes', '[30s] waiting, because fewer tasks run than before');
    const tasks = await lab.cluster(
      'swarm',
      "docker service ps shop_db --format '{{.Node}} {{.CurrentState}}'",
    );
    assert.match(tasks, /h4 Failed.*h4 Failed/s, output);
    assert.doesNotMatch(tasks, /h[123] (?!Shutdown)/);
    await lab.worker.shell(
      'mv -T /var/lib/docker/volumes/shop_data/hidden /var/lib/docker/volumes/shop_data/_data',
    );
    assert.match(await fromSwarm(lab, '--undo --yes'), /The Swarm runs again\./);
    await assertApplicationWorks(lab, 'swarm', before);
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
    assert.match(await fromSwarm(lab, '--yes'), /has already been taken over/);
    assert.equal(await lab.cluster('shoal', 'docker node ls -q'), id);
  });
});
