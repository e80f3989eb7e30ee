/** `shoal setup --from-swarm` on a Swarm of a manager and a worker. The tests build on each other. */
import assert from 'node:assert/strict';
import { withoutChange } from './swarm/checks.ts';
import { addFaults, faultMessages, removeFaults } from './swarm/faults.ts';
import { SwarmLab, secrets, swarmLabMissing } from './swarm/swarm-lab.ts';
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

  it('brings the Swarm back with the newer rows', () => undo(lab));
});
