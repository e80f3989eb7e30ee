import assert from 'node:assert/strict';
import { Kernel } from '../../../../agent/network/kernel/kernel.ts';
import { executePlan } from '../../../../agent/network/plan-executor.ts';
import { NetworkNamespace } from '../network-namespace.ts';

describe('a plan for the ports of a bridge', () => {
  it('succeeds when an interface is gone because its container has exited, and fails for other missing interfaces', async function () {
    if (process.getuid?.() !== 0) return this.skip();
    const host = await NetworkNamespace.start();
    const kernel = new Kernel({ prefix: host.enter });
    const execute = (...commands: string[]) => executePlan(kernel, [{ kind: 'bridge', commands }]);
    try {
      await kernel.ip([
        'link add shoal1 type bridge',
        'link add veth1 master shoal1 type veth peer name eth0',
      ]);
      await execute('link set dev veth0 hairpin on', 'link set dev veth1 hairpin on');
      assert.match(await kernel.run('bridge', ['-d', 'link']), /hairpin on/);
      await assert.rejects(execute('fdb append 00:00:00:00:00:00 dev vx1 dst 192.0.2.2'), /vx1/);
    } finally {
      await host.end();
    }
  });
});
