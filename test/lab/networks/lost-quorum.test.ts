/** Two of three managers are lost, so nobody tells the third node that their tasks are gone. The tests build on each other. */
import assert from 'node:assert/strict';
import { formCluster } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, runInContainer, waitForRunning, webServer } from '../requests.ts';

describe('lab: traffic without a quorum', () => {
  let lab: Lab;
  let h3: LabHost;

  /** Sends six requests from the LAN, one after the other, and returns the hosts that answered. */
  async function answers(port: number, seconds: number): Promise<string> {
    const request = `curl -sS -m ${seconds} -H 'Host: shop.lab.test' http://${h3.address}:${port}/`;
    const { stdout } = await lab.script(
      'exec',
      'sw',
      'sh',
      '-ec',
      `for i in 1 2 3 4 5 6; do ${request}; done`,
    );
    return [...new Set(stdout.trim().split('\n'))].sort().join(' ');
  }
  const cable = (host: string, state: 'up' | 'down') =>
    lab.script('exec', 'sw', 'ip', 'link', 'set', `p-${host}`, state);

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(3, 'shoal-lost-quorum');
    h3 = lab.host(3);
    await lab.allow(80);
    await formCluster(lab, 3);
    await h3.shoal('network', 'create', '-d', 'overlay', 'app');
    await create(
      h3,
      'web',
      ...['--mode', 'global', '--hostname', '{{.Node.Hostname}}', '--network', 'app'],
      ...['--publish', '8080:80', '--route', 'shop.lab.test=80', ...webServer()],
    );
    await waitForRunning(h3, 'web', 3);
    for (const port of [8080, 80])
      await waitFor(
        `all tasks to answer at ${port}`,
        60_000,
        async () => (await answers(port, 5)) === 'h1 h2 h3',
      );
  });

  after(() => lab?.down());

  it('fails no connection to a published port, even before the node has noticed', async () => {
    await Promise.all([lab.host(1).powerOff(), cable('h2', 'down')]);
    // An address that can't be resolved causes an ICMP error, which would end a client's attempt.
    await h3.exec(
      'sh',
      '-ec',
      'ip neigh flush all; for file in /proc/sys/net/ipv4/neigh/shoal*/mcast_solicit; do echo 1 >$file; done',
    );
    assert.equal(await answers(8080, 40), 'h3');
  });

  it('soon tries only the task that answers, for published ports, routes, virtual addresses and names', async () => {
    // A connection that first tries a lost task takes at least a second.
    for (const port of [8080, 80])
      await waitFor(`quick answers at ${port}`, 30_000, async () => (await answers(port, 0.9)) === 'h3');
    const { stdout } = await h3.engine('ps', '-q');
    const script = `for i in 1 2 3 4 5 6; do timeout 1 wget -qO- http://web/; done; nslookup -type=a tasks.web. | grep -c '^Address: '`;
    await waitFor('quick answers in the network', 30_000, async () => {
      assert.equal(await runInContainer(h3, stdout.trim(), 'sh', '-ec', script), `${'h3\n'.repeat(6)}1\n`);
      return true;
    });
  });

  it('uses a task again when it answers again, while there is still no quorum', async () => {
    await lab.host(2).killShoald('SIGKILL');
    await cable('h2', 'up');
    for (const port of [8080, 80])
      await waitFor(
        `both tasks to answer at ${port}`,
        60_000,
        async () => (await answers(port, 0.9)) === 'h2 h3',
      );
    await assert.rejects(
      h3.shoal('service', 'update', '--detach', '--label-add', 'a=b', 'web'),
      /no leader|quorum|managers/i,
    );
  });
});
