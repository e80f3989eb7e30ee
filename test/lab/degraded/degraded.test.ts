/** Three states of the campaign: one that the node repairs, one that keeps tasks from starting, and one that traffic must go around. */
import assert from 'node:assert/strict';
import { healthPath } from '../../../proto/routes/settings.ts';
import { speedLimit } from '../../speed.ts';
import { containersOn } from '../cluster.ts';
import { type Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { curl } from '../routes/routes-lab.ts';
import { DegradedCluster, startHosts } from './degraded-cluster.ts';
import { longestRecoverySeconds, playRound } from './round.ts';

describe('lab: a half-alive host', function () {
  let lab: Lab;
  let cluster: DegradedCluster;
  this.timeout(600_000);

  const forwarding = async (host: LabHost) =>
    (await host.exec('sysctl', '-n', 'net.ipv4.ip_forward')).stdout.trim();
  const health = (host: LabHost) =>
    curl(lab, host, `http://any${healthPath}`).catch(({ message }: Error) => message);

  async function play(
    ...round: Parameters<typeof playRound> extends [unknown, ...infer Rest] ? Rest : never
  ) {
    const { seconds } = await playRound(cluster, ...round);
    speedLimit(
      `the requests to work again: ${round[0].state}`,
      seconds * 1000,
      longestRecoverySeconds * 1000,
    );
  }

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await startHosts('shoal-half-alive');
    cluster = await DegradedCluster.form(lab);
  });

  after(() => {
    cluster?.client.stop();
    return lab?.down();
  });

  it('turns forwarding on again, and says so in a note', () =>
    play({ state: 'forwarding off', role: 'holder' }, async (host, observer) => {
      assert.equal(await forwarding(host), '1');
      const { stdout } = await observer.shoal('doctor').catch((error) => error);
      assert.match(stdout, new RegExp(`^note: ${host.name}: .*net.ipv4.ip_forward=1`, 'm'));
    }));

  it('completes a deploy without a node that can’t start containers, and names the node', () =>
    play({ state: 'failing runc', role: 'leader' }, async (host, observer) => {
      const warning = new RegExp(`^Warning: node ${host.name}: it can’t start any container: .*runtime`, 'm');
      assert.match((await observer.shoal('node', 'ls')).stderr, warning);
      assert.match((await observer.shoal('node', 'what-if').catch((error) => error)).stderr, warning);
      assert.equal(await health(host), 'OK\n');
    }));

  it('moves the entry address and the traffic away from a node that loses large packets', () =>
    play({ state: 'large packets dropped', role: 'holder' }, async (host, observer) => {
      await waitFor('another holder', 60_000, () => !cluster.holders().includes(host));
      assert.match(await health(host), /503/);
      assert.match(
        (await observer.shoal('node', 'inspect', '--pretty', host.name)).stdout,
        /Impaired:.*large packets/,
      );
      assert.equal(await health(observer), 'OK\n');
      const { stdout } = await observer.exec('curl', '-s', '--noproxy', '*', 'http://127.0.0.1:9323/metrics');
      assert.match(
        stdout,
        new RegExp(`^shoal_problems{kind="self-test",type="node",name="${host.name}".*} 1`, 'm'),
      );
    }));

  it('restarts a hung DNS server before the node gets its first task', async () => {
    const host = await cluster.hostWith('other');
    await host.shoal('node', 'update', '--availability', 'drain', host.name);
    await waitFor('the tasks to leave', 60_000, async () => (await containersOn(host)).length === 0);
    await host.exec('pkill', '-STOP', '-x', 'shoal-names');
    await waitFor('the repair', 60_000, async () =>
      (await cluster.problemTexts(host)).some((text) => /shoal-names hung/.test(text)),
    );
    await host.shoal('node', 'update', '--availability', 'active', host.name);
  });

  it('only reports with --self-healing=false', async () => {
    const host = await cluster.hostWith('holder');
    await host.shoal('swarm', 'update', '--self-healing=false');
    await waitFor('the node to know the setting', 60_000, () =>
      host.exec('grep', '-q', 'reportsOnly', `${host.dataDir}/agent/network.json`),
    );
    await host.exec('sysctl', '-w', 'net.ipv4.ip_forward=0');
    await waitFor('the problem', 60_000, async () =>
      (await cluster.problemTexts(host, 'repair')).some((text) => /lacks the kernel setting/.test(text)),
    );
    assert.deepEqual([await forwarding(host), await health(host)], ['0', 'OK\n']);
    await host.shoal('swarm', 'update', '--self-healing');
    await waitFor('the repair', 60_000, async () => (await forwarding(host)) === '1');
  });
});
