import assert from 'node:assert/strict';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import type { ConnectedContainer } from '../../../../agent/engine/engine.ts';
import { emptyDataPlane } from '../../../../agent/network/desired-state.ts';
import {
  findIntruders,
  intruderMessage,
  stillDisconnected,
} from '../../../../agent/network/intruders/intruder-plan.ts';
import { Intruders } from '../../../../agent/network/intruders/intruders.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { VirtualClock } from '../../../simulation/effects/clock.ts';
import { network } from '../desired-objects.ts';

const front = network(4097, { name: 'front', assignableRanges: ['10.60.1.0/25', 'fd00::/64'] });

function container(
  name: string,
  addresses: string[],
  { isTask = false, isChosenByEngine = false } = {},
): ConnectedContainer {
  return {
    id: name,
    name,
    isTask,
    connections: [{ networkId: front.id, engineNetworkId: 'e1', addresses, isChosenByEngine }],
  };
}

describe('containers with addresses that the managers did not assign', () => {
  const plain = container('plain', ['10.60.1.3'], { isChosenByEngine: true });
  const all = [
    plain,
    container('task', ['10.60.1.4'], { isTask: true }),
    container('attached', ['10.60.1.5', 'fd00::5']),
    container('fixed', ['10.60.1.6']),
    container('outside-of-range', ['10.60.1.200']),
    container('ipv6-in-range', ['10.60.1.201', 'fd00::2']),
  ];
  const assigned = new Set(['10.60.1.5', 'fd00::5']);
  const found = (...args: Parameters<typeof findIntruders>) => findIntruders(...args).map(({ name }) => name);

  it('are told apart from tasks, attached containers and addresses outside of --ip-range', () => {
    assert.deepEqual(found(all, [front], assigned), ['plain', 'fixed', 'ipv6-in-range']);
    assert.deepEqual(found(all, [network(4098)], assigned), []);
  });

  it('keep a requested address before a manager has answered, and while the network’s ranges are unknown', () => {
    assert.deepEqual(found(all, [front], undefined), ['plain']);
    assert.deepEqual(found(all, [network(4097)], assigned), ['plain']);
  });

  it('are reported until they are removed or connected again', () => {
    const recorded = findIntruders([plain], [front], assigned).map((one) => ({
      ...one,
      isDisconnected: true,
    }));
    assert.equal(
      intruderMessage(recorded),
      'this node disconnected container plain (10.60.1.3 on front), whose address the managers did not assign: on the node, run "docker -H unix:///run/shoal/shoal.sock network connect front plain" if the network is attachable, or "docker rm -f plain". Only containers that are created through shoald\'s socket resolve the names of services',
    );
    assert.deepEqual(stillDisconnected(recorded, [{ ...plain, connections: [] }]), recorded);
    assert.deepEqual(stillDisconnected(recorded, [plain]), []);
    assert.deepEqual(stillDisconnected(recorded, []), []);
  });

  it('are reported when the engine refuses to disconnect them, also after a restart, and are tried again', async () => {
    const clock = new VirtualClock();
    const folder = mkdtempSync(join(tmpdir(), 'shoal-intruders-'));
    const file = join(folder, 'intruders.json');
    const start = async (disconnect: () => Promise<void>) => {
      const engine = { connectedContainers: async () => [plain], disconnect };
      const intruders = new Intruders({
        engine,
        folder,
        clock,
        log: silentLog,
        assigned: () => assigned,
        onDisconnected() {},
        onChange() {},
      });
      await intruders.restore({ ...emptyDataPlane, networks: [front] });
      return intruders;
    };
    const checkOnce = async (intruders: Intruders) => {
      await intruders.forget();
      await clock.run(1_000);
      while (!existsSync(file)) await setImmediate();
      intruders.stop();
    };
    try {
      await checkOnce(await start(() => Promise.reject(new Error('no space left on device'))));
      const restarted = await start(async () => {});
      assert.match(restarted.problem ?? '', /can't disconnect container plain .*"docker rm -f plain"/);
      await checkOnce(restarted);
      assert.match(restarted.problem ?? '', /disconnected container plain/);
    } finally {
      rmSync(folder, { recursive: true });
    }
  });
});
