/** `shoal setup --from-swarm` on a Swarm of a manager and a worker. The tests build on each other. */
import assert from 'node:assert/strict';
import { blocksIn } from '../debian/documented-commands.ts';
import { waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { assertTraefikAnswers, withoutChange } from './swarm/checks.ts';
import { addFaults, faultMessages, removeFaults } from './swarm/faults.ts';
import { boundMs, busybox, SwarmLab, secrets, swarmLabMissing } from './swarm/swarm-lab.ts';
import { assertDeploysReplaceNoTask, fromSwarm, takeOver, undo } from './swarm/takeover.ts';

describe('lab: shoal setup --from-swarm', function () {
  this.timeout(10 * 60_000);
  const lab = new SwarmLab('shoal-from-swarm', 'small');

  before(async function () {
    if (swarmLabMissing()) return this.skip();
    await lab.up();
  });
  after(async () => {
    if (!swarmLabMissing()) await lab.down();
  });

  it('lists everything that would be lost in one refusal, and changes nothing', async () => {
    await addFaults(lab);
    try {
      const output = await withoutChange(lab, 'swarm', () => fromSwarm(lab, '--yes', 1));
      for (const message of [...faultMessages, /nothing was changed/i]) assert.match(output, message);
    } finally {
      await removeFaults(lab);
    }
  });

  it('lists the services and secrets with --dry-run, and changes nothing', async () => {
    const output = await withoutChange(lab, 'swarm', () => fromSwarm(lab, '--dry-run'));
    const services = await lab.cluster('swarm', "docker service ls --format '{{.Name}}'");
    for (const name of [...services.split('\n'), ...Object.keys(secrets)])
      assert.match(output, new RegExp(`\\b${name}\\b`));
  });

  it('takes over the nodes, the secrets and the application with all its rows', async () => {
    await takeOver(lab);
  });

  it('replaces no task when the same file is deployed again', () => assertDeploysReplaceNoTask(lab));

  it('brings the Swarm back with the newer rows, and restarts a container that is no task', async () => {
    await lab.manager.shell(`docker run -d --name plain --stop-signal KILL ${busybox} sleep 1d`);
    await lab.cluster(
      'shoal',
      `docker network create -d overlay --attachable tools; docker create --network tools ${busybox} true`,
    );
    await undo(lab);
    assert.equal(await lab.manager.shell('docker network ls -q -f name=tools'), '');
    assert.equal(await lab.manager.shell("docker inspect -f '{{.State.Status}}' plain"), 'running');
  });

  it('moves the worker with the guide’s commands, while the Swarm keeps serving', async () => {
    await lab.manager.shell('docker service update -d --constraint-add node.hostname==h2 shop_db');
    await lab.workstation.shell('cp /mnt/stack/shop_password .');
    const machines = { 'on h1': lab.manager, 'on h2': lab.worker, 'on your machine': lab.workstation };
    for (const { where, script } of blocksIn('docs/guides/moving.md', 'Without an outage'))
      await machines[where as keyof typeof machines].shell(script.replaceAll('10.77.0.', '10.0.0.'));
    const rows = await waitFor('the database under Shoal', boundMs, () =>
      lab.workstation.shell("shoal task exec shop_db.1 psql -Atc 'select id from rows' </dev/null"),
    );
    const stored = new Set(rows.split('\n'));
    safety.deepEqual(
      lab.record('writer/rows').filter((row) => !stored.has(row)),
      [],
    );
    await assertTraefikAnswers(lab);
  });
});
