/** Tests `network grow` against a real daemon, starting with the command that `doctor` recommends. */
import assert from 'node:assert/strict';
import { TestDaemon, waitFor } from './daemon.ts';

describe('network grow', function () {
  this.timeout(120_000);
  let daemon: TestDaemon;

  const doctor = async () => (await daemon.shoal('doctor')).stdout;
  const subnet = () => daemon.out('network', 'inspect', '-f', '{{(index .IPAM.Config 0).Subnet}}', 'ingress');

  before(async () => {
    daemon = await TestDaemon.start('grow');
    await daemon.out('swarm', 'init');
  });

  after(() => daemon?.destroy());

  it('quadruples the network of a new cluster', async () => {
    await daemon.out('network', 'grow', 'ingress');
    assert.match(await subnet(), /\/18$/);
  });

  it('is what `doctor` recommends for a nearly full ingress network, and ends the problem', async () => {
    await daemon.shoalWith('y\n', 'network', 'rm', 'ingress');
    await daemon.out('network', 'create', '--ingress', '--subnet', '10.99.0.0/29', 'ingress');
    for (const port of [8081, 8082, 8083, 8084]) {
      const flags = ['--name', `web${port}`, '--replicas', '0', '-p', `${port}:80`];
      await daemon.out('service', 'create', '-d', '--no-resolve-image', ...flags, 'busybox:lab');
    }
    const [command] = /network grow \S+/.exec(await doctor()) ?? assert.fail(await doctor());
    assert.match(await daemon.out(...command.split(' ')), /^New tasks .* from 10\.\S+\/20\.\nRunning tasks/);
    assert.match(await subnet(), /\/20$/);
    assert.doesNotMatch(await doctor(), /network grow/);
    await waitFor('the removal of the retired network', 30_000, async () => {
      return !(await daemon.out('network', 'ls')).includes('retired');
    });
  });

  it('refuses a malformed subnet, and changes nothing', async () => {
    const before = await subnet();
    const { status, stderr } = await daemon.shoal('network', 'grow', '--subnet', 'large', 'ingress');
    assert.deepEqual([status, await subnet()], [1, before]);
    assert.match(stderr, /invalid subnet large/);
  });
});
