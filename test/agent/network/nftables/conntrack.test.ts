import assert from 'node:assert/strict';
import { Kernel } from '../../../../agent/network/kernel/kernel.ts';
import { deleteFlowsToHost, deleteStaleUdpFlows } from '../../../../agent/network/nftables/conntrack.ts';
import { NetworkNamespace } from '../network-namespace.ts';

describe('UDP flows', () => {
  let host: NetworkNamespace;
  let kernel: Kernel;

  before(async function () {
    if (process.getuid?.() !== 0) return this.skip();
    host = await NetworkNamespace.start();
    kernel = new Kernel({ prefix: host.enter });
  });

  after(async () => {
    await host?.end();
  });

  const conntrack = (words: string) => kernel.run('sh', ['-c', `conntrack ${words} 2>/dev/null || true`]);
  it('are deleted only for drained addresses, whether IPv4 or IPv6 and however the address is written', async () => {
    const flow = (from: string, to: string, task: string) =>
      conntrack(
        `-I -p udp -s ${from} -d ${to} --sport 2001 --dport 53 -r ${task} -q ${from} --reply-port-src 53 --reply-port-dst 2001 --timeout 100`,
      );
    await flow('10.0.0.9', '10.0.0.2', '10.0.0.11');
    await flow('10.0.0.8', '10.0.0.2', '10.0.0.12');
    await flow('fd00::9', 'fd00::2', 'fd00::11');
    await deleteStaleUdpFlows(kernel, ['10.0.0.11', 'fd00:0::11']);
    const left = `${await conntrack('-L -p udp')}${await conntrack('-L -f ipv6 -p udp')}`;
    assert.deepEqual(
      [...left.matchAll(/ src=(\S+) dst=\S+ sport=2001/g)].map(([, from]) => from),
      ['10.0.0.8'],
    );
  });

  it('are deleted for a newly published host port, while flows to tasks, other hosts and other ports are kept', async () => {
    await kernel.ip(['address add 192.0.2.1/24 dev lo', 'address add fd00::1/64 dev lo nodad']);
    const flows = [
      ['192.0.2.10', '192.0.2.1', 514, '192.0.2.1'],
      ['fd00::10', 'fd00::1', 514, 'fd00::1'],
      ['192.0.2.11', '192.0.2.1', 514, '10.0.0.11'],
      ['192.0.2.12', '198.51.100.1', 514, '198.51.100.1'],
      ['192.0.2.13', '192.0.2.1', 123, '192.0.2.1'],
    ] as const;
    for (const [from, to, port, replier] of flows) {
      await conntrack(
        `-I -p udp -s ${from} -d ${to} --sport 2002 --dport ${port} -r ${replier} -q ${from} --reply-port-src ${port} --reply-port-dst 2002 --timeout 100`,
      );
    }
    await deleteFlowsToHost(kernel, [514]);
    const left = `${await conntrack('-L -f ipv4 -p udp')}${await conntrack('-L -f ipv6 -p udp')}`;
    assert.deepEqual([...left.matchAll(/ src=(\S+) dst=\S+ sport=2002/g)].map(([, from]) => from).sort(), [
      '192.0.2.11',
      '192.0.2.12',
      '192.0.2.13',
    ]);
  });
});
