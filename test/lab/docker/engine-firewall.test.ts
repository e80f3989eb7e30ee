/**
 * Tests an engine that changes from iptables to nftables. Release 28.5 reports the nftables backend when DOCKER_FIREWALL_BACKEND
 * selects it, but keeps writing iptables rules. The test therefore adds the relevant rules of release 29 itself.
 */
import assert from 'node:assert/strict';
import { formCluster, nodesSeenBy } from '../cluster.ts';
import { Lab, type LabHost, labMissing, newestEngineFolders, waitFor } from '../lab.ts';
import { create, waitForRunning, webServer } from '../requests.ts';

describe('lab: an engine that changes to nftables', () => {
  let lab: Lab;
  let host: LabHost;

  before(async function () {
    if (labMissing() || newestEngineFolders === undefined) return this.skip();
    // Without --live-restore, the restarted engine would have no running containers, and its network would be recreated at once.
    lab = await Lab.up(1, 'shoal-firewall', {
      LAB_ENGINE_BIN: newestEngineFolders,
      LAB_DOCKERD_FLAGS: '--live-restore',
    });
    host = lab.host(1);
    await formCluster(lab, 1);
    await create(host, 'web', '--publish', '8080:80', ...webServer());
    await waitForRunning(host, 'web', 1);
  });

  after(async () => {
    await lab?.down();
  });

  /** Requests the published port from another host. */
  async function answers(): Promise<boolean> {
    const url = `http://${host.address}:8080/`;
    return lab.script('exec', 'sw', 'curl', '-s', '-m', '2', url).then(
      () => true,
      () => false,
    );
  }

  const gatewayMode = async () => {
    const id = (await host.engine('network', 'ls', '-q', '--filter', 'name=ingress')).stdout.trim();
    return (await host.engine('network', 'inspect', id, '--format', '{{json .Options}}')).stdout;
  };
  const traced = async () =>
    (await host.shoal('network', 'trace', 'h1:8080').catch(({ stdout }) => ({ stdout }))).stdout;

  it('the node reports that published ports don’t answer while containers still use a network that was created with iptables', async () => {
    await waitFor('the port to answer', 30_000, answers);
    assert.doesNotMatch(await gatewayMode(), /gateway_mode/);
    lab.environment.DOCKER_FIREWALL_BACKEND = 'nftables';
    await lab.script('crash', 'h1');
    await lab.script('start', 'h1');
    await waitFor('the problem to be reported', 60_000, async () => {
      const [node] = await nodesSeenBy(host);
      return node?.Problems?.some(({ Message }) =>
        /was created before the engine used nftables/.test(Message),
      );
    });
    const bridge = /shoal\d+/.exec(await gatewayMode())?.[0] ?? '';
    const chain = `ip docker-bridges filter-forward-in__${bridge}`;
    const rules = [
      'add table ip docker-bridges',
      'add chain ip docker-bridges filter-FORWARD { type filter hook forward priority 0; }',
      `add chain ${chain}`,
      `add rule ${chain} ct state established,related counter accept`,
      `add rule ${chain} iifname ${bridge} counter accept`,
      `add rule ${chain} counter drop`,
      `add rule ip docker-bridges filter-FORWARD oifname ${bridge} jump filter-forward-in__${bridge}`,
    ];
    await host.exec('nft', rules.join('; '));
    await waitForRunning(host, 'web', 1);
    assert.equal(await answers(), false);
    assert.match(await traced(), /the engine's own rules drop the connection on the way to bridge shoal/);
    await host.exec('nft', 'delete table ip docker-bridges');
  });

  it('the network is recreated once the node is drained', async () => {
    await host.shoal('node', 'update', '--availability', 'drain', 'h1');
    await waitFor('the network to be created again', 60_000, async () =>
      /gateway_mode_ipv4":"nat-unprotected/.test(await gatewayMode()),
    );
    await host.shoal('node', 'update', '--availability', 'active', 'h1');
    await waitForRunning(host, 'web', 1);
    await waitFor('the port to answer', 30_000, answers);
    assert.deepEqual((await nodesSeenBy(host))[0]?.Problems ?? [], []);
  });
});
