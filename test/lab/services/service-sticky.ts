/** Tests slots that stay on the node with their volumes and have their own host names, on two hosts with real engines. */
import assert from 'node:assert/strict';
import { containersOn } from '../cluster.ts';
import { type Lab, type LabHost, waitFor } from '../lab.ts';
import { create, idle, nodeNamed, runInContainer, waitForReason, waitForRunning } from '../requests.ts';
import { safety } from '../safety.ts';

export function stickySlotTests(labOf: () => Lab): void {
  let lab: Lab;
  let host: LabHost;

  before(() => {
    lab = labOf();
    host = lab.host(1);
  });

  /** Checks that another task reaches the slot's container by its host name. */
  async function reaches(on: LabHost, from: string, to: string): Promise<void> {
    const name = (await runInContainer(on, to, 'hostname')).trim();
    const own = (await runInContainer(on, to, 'ip', '-o', '-4', 'addr')).split('\n');
    await waitFor(`${name} to lead to its container`, 30_000, async () => {
      const told = await runInContainer(on, from, 'nslookup', '-type=a', `${name}.`);
      const [, address = 'none'] = /Name:[\s\S]*Address: (\S+)/.exec(told) ?? [];
      return own.some((line) => line.includes(` ${address}/`));
    });
  }

  it('a slot’s new task returns to the node with its volume even if another node has fewer tasks, or waits with a reason', async () => {
    const mount = 'type=volume,source=db-{{.Task.Slot}},target=/data';
    const flags = [
      '--label',
      'shoal.volume.sticky=true',
      '--hostname',
      '{{.Service.Name}}.{{.Task.Slot}}',
      '--network',
      'back',
      '--mount',
      mount,
    ];
    await host.shoal('network', 'create', '-d', 'overlay', 'back');
    await host.docker('service', 'create', '--detach', '--name', 'db', ...flags, ...idle);
    const [first] = await waitForRunning(host, 'db', 1);
    const id = first?.Status.ContainerStatus?.ContainerID ?? '';
    const homes = await Promise.all(lab.hosts.map(async (on) => (await containersOn(on)).includes(id)));
    const home = lab.hosts[homes.indexOf(true)]!;
    await runInContainer(home, id, 'touch', '/data/marker');
    assert.equal((await runInContainer(home, id, 'hostname')).trim(), 'db.1');
    const there = ['--network', 'back', '--constraint', `node.hostname==${home.name}`];
    await create(host, 'load', '--replicas', '3', ...there, ...idle);
    const [peer] = await waitForRunning(host, 'load', 3);
    const peerId = peer?.Status.ContainerStatus?.ContainerID ?? '';
    await reaches(home, peerId, id);

    await host.shoal('service', 'update', '--force', '--update-monitor', '100ms', 'db');
    const [second] = await waitForRunning(host, 'db', 1);
    assert.notEqual(second?.ID, first?.ID);
    assert.equal(second?.NodeID, (await nodeNamed(host, home.name)).ID);
    const next = second?.Status.ContainerStatus?.ContainerID ?? '';
    safety.match(await runInContainer(home, next, 'ls', '/data'), /marker/);
    await reaches(home, peerId, next);

    await host.shoal('node', 'update', '--availability', 'pause', home.name);
    await host.shoal('service', 'update', '--detach', '--force', 'db');
    await waitForReason(host, 'db', /volume db-1 is on node h\d, which is paused\. Run "shoal node update/);
    await host.shoal('node', 'update', '--availability', 'active', home.name);
    const [third] = await waitForRunning(host, 'db', 1);
    assert.equal(third?.NodeID, second?.NodeID);
    await waitFor('the container to be there', 20_000, async () =>
      (await containersOn(home)).includes(third?.Status.ContainerStatus?.ContainerID ?? ''),
    );
  });
}
