import assert from 'node:assert/strict';
import { Kernel } from '../../../agent/network/kernel/kernel.ts';
import { NetworkNamespace } from '../network/network-namespace.ts';

const moduleUrl = (path: string) => JSON.stringify(new URL(`../../../${path}`, import.meta.url));
const probe = `
  import { probeTask } from ${moduleUrl('agent/self-tests/packet-probes.js')};
  import { realClock } from ${moduleUrl('cli/runtime.js')};
  console.log(await probeTask({ address: '10.1.0.2', source: '10.1.0.1', packetBytes: 1400 }, realClock));`;

describe('probing a task that doesn’t exist', function () {
  this.timeout(60_000);
  let host: NetworkNamespace;

  before(async function () {
    if (process.getuid?.() !== 0) this.skip();
    host = await NetworkNamespace.start();
  });

  after(() => host?.end());

  it('fails, unless the host’s own firewall forbids the probe', async () => {
    const kernel = new Kernel({ prefix: host.enter });
    const node = ['-c', 'exec "$0" --input-type=module', process.execPath];
    const reach = async () => (await kernel.run('sh', node, probe)).trim();
    const links = `link add bridge0 type veth peer name other
      link set bridge0 up
      link set other up
      address add 10.1.0.1/24 dev bridge0\n`;
    await kernel.run('ip', ['-batch', '-'], links);
    assert.equal(await reach(), 'unresolved');
    await kernel.run('iptables', ['-A', 'OUTPUT', '-j', 'DROP']);
    assert.equal(await reach(), 'answers');
  });
});
