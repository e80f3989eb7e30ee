/** Three managers refuse numbers that are too large for any cluster, and continue to work. */
import assert from 'node:assert/strict';
import { leaderHost } from '../cluster.ts';
import type { Lab } from '../lab.ts';
import { create, idle, send, waitForRunning } from '../requests.ts';

export function limitTests(labOf: () => Lab): void {
  let lab: Lab;

  before(async () => {
    lab = labOf();
    await create(lab.host(1), 'web', ...idle);
    await waitForRunning(lab.host(1), 'web', 1);
  });

  it('every manager refuses an excessive replica count, the leader stays the same, and the next command succeeds', async () => {
    const leader = await leaderHost(lab, lab.host(1));
    for (const host of lab.hosts) {
      await assert.rejects(
        host.shoal('service', 'scale', 'web=1000000000'),
        /service web asks for 1000000000 replicas, and the cluster allows 100000 .*swarm update --max-replicas/s,
      );
    }
    assert.equal((await leaderHost(lab, lab.host(1))).name, leader.name);
    await lab.host(2).shoal('service', 'scale', '--detach', 'web=4');
    await waitForRunning(lab.host(3), 'web', 4);
    for (const host of lab.hosts) assert.equal((await send(host, 'GET', '/services')).status, 200);
  });
}
