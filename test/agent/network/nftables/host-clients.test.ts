/** Tests connections from the host itself to a published port while one task's node is lost. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { probeKernelRules } from '../../../../agent/network/capability-probe.ts';
import { bridgeName } from '../../../../agent/network/desired-state.ts';
import { Kernel } from '../../../../agent/network/kernel/kernel.ts';
import { rulesetCommands } from '../../../../agent/network/nftables/nft-syntax.ts';
import { buildRuleset } from '../../../../agent/network/nftables/ruleset.ts';
import { desired, endpoint, here, network, service } from '../desired-objects.ts';
import { NetworkNamespace } from '../network-namespace.ts';

describe('a client on the host', function () {
  this.timeout(120_000);
  const ingress = network(4097, { isIngress: true, subnets: ['10.60.1.0/24', 'fd00:60:1::/64'] });
  const bridge = bridgeName(ingress);
  const lost = '10.60.1.11,fd00:60:1::11';
  const alive = '10.60.1.12,fd00:60:1::12';
  const web = service('web', {
    ports: [{ name: '', protocol: 'tcp', targetPort: 80, publishedPort: 8080 }],
    endpoints: [lost, alive].map((addresses) => endpoint(ingress.id, addresses, { nodeId: 'node-2' })),
  });
  let host: NetworkNamespace;
  let task: NetworkNamespace;
  let kernel: Kernel;
  let stopServer = (): unknown => undefined;

  before(async function () {
    if (process.getuid?.() !== 0) return this.skip();
    [host, task] = [await NetworkNamespace.start(), await NetworkNamespace.start()];
    kernel = new Kernel({ prefix: host.enter });
    await kernel.ip([
      'link set lo up',
      `link add ${bridge} up type bridge`,
      `link add veth0 up master ${bridge} type veth peer name eth0 netns ${task.pid}`,
      `address add 10.60.1.254/24 dev ${bridge}`,
      `address add fd00:60:1::254/64 dev ${bridge} nodad`,
    ]);
    await new Kernel({ prefix: task.enter }).ip([
      'address add 10.60.1.12/24 dev eth0',
      'address add fd00:60:1::12/64 dev eth0 nodad',
      'link set eth0 up',
    ]);
    const options = { ...(await probeKernelRules(kernel)), nodeId: here };
    await kernel.nft(rulesetCommands(new Map(), buildRuleset(desired([ingress], [web]), options)));
    const serve = `require('node:http').createServer((_, out) => out.end('ok')).listen(80, () => console.log('up'))`;
    const server = spawn('nsenter', [task.enter[1]!, process.execPath, '-e', serve]);
    stopServer = () => server.kill();
    await once(server.stdout, 'data');
  });

  after(async () => {
    stopServer();
    await Promise.all([host?.end(), task?.end()]);
  });

  for (const address of ['10.60.1.254', '[fd00:60:1::254]']) {
    it(`reaches another task through ${address} when the first task’s address can’t be resolved`, async () => {
      // Connections go to the tasks in turn, starting with the lost task.
      const request = `curl -gsS --noproxy '*' -m 40 'http://${address}:8080/'`;
      assert.equal(await kernel.run('sh', ['-c', request]), 'ok');
    });
  }
});
