import assert from 'node:assert/strict';
import { Kernel } from '../../../../agent/network/kernel/kernel.ts';
import {
  decodePublicKeys,
  type KeySlot,
  type PublicKey,
  type PublicKeys,
  planTunnels,
  tunnelAddress,
  tunnelName,
} from '../../../../agent/network/overlay/wireguard.ts';
import { WireguardKeyring } from '../../../../agent/network/overlay/wireguard-keys.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { VirtualClock } from '../../../simulation/effects/clock.ts';
import { desired, network } from '../desired-objects.ts';
import { NetworkNamespace } from '../network-namespace.ts';

const hourMs = 3_600_000;
const peerKeys = [7, 8].map((byte) => Buffer.alloc(32, byte).toString('base64'));

/**
 * A kernel that fakes the output of `wg show all dump`. Each interface has both peers, and `greeted` lists the peers that had a
 * handshake.
 */
class Wires extends Kernel {
  readonly #privateKeys = new Map<KeySlot, string>();
  readonly greeted = new Map<KeySlot, readonly string[]>([
    [0, []],
    [1, []],
  ]);
  greetedAtSeconds = 100;
  isFailing = false;

  override async run(program: string, parameters: readonly string[], input = ''): Promise<string> {
    if (program === 'sh') {
      const slot = parameters.at(-1) === tunnelName(1) ? 1 : 0;
      const [, privateKey = ''] = /PrivateKey = (\S+)/.exec(input) ?? [];
      this.#privateKeys.set(slot, privateKey);
      return '';
    }
    if (this.isFailing) throw new Error('wg was ended');
    return [...this.#privateKeys]
      .flatMap(([slot, privateKey]) => [
        [tunnelName(slot), privateKey, 'public', 51840 + slot, 'off'],
        ...peerKeys.map((key) => {
          const seconds = this.greeted.get(slot)?.includes(key) ? this.greetedAtSeconds : 0;
          return [tunnelName(slot), key, '(none)', '192.0.2.2:51840', 'fd00::1/128', seconds, 0, 0, 'off'];
        }),
      ])
      .map((fields) => fields.join('\t'))
      .join('\n');
  }
  override async ip(): Promise<void> {}
}

/** A kernel that creates bridges in place of WireGuard interfaces. */
class Unencrypted extends Kernel {
  override async run(...[tool, parameters, input]: Parameters<Kernel['run']>): Promise<string> {
    return tool === 'sh' || tool === 'wg' ? '' : super.run(tool, parameters, input);
  }
  override ip(commands: readonly string[]): Promise<void> {
    return super.ip(commands.map((command) => command.replace('type wireguard', 'type bridge')));
  }
}

describe('keys of encrypted networks', () => {
  const encrypted = desired([network(4098, { isEncrypted: true })], []);

  /** A keyring whose interfaces are created at once. */
  async function started(kernel = new Wires()) {
    const clock = new VirtualClock();
    const kind = 'wireguard';
    const onChange = () => void make();
    const keyring = new WireguardKeyring({
      kernel,
      clock,
      log: silentLog,
      kind,
      rotateEveryMs: hourMs,
      onChange,
    });
    const make = async () => {
      for (const tunnel of planTunnels(encrypted, keyring.keys()).values())
        await keyring.apply({ kind: 'tunnel', tunnel, isNew: true, replaces: false });
    };
    await keyring.start();
    await make();
    const pass = (durationMs: number) => clock.run(durationMs);
    const state = () => ({ from: keyring.keys(), to: decodePublicKeys(keyring.announcement()) });
    return { kernel, keyring, pass, state };
  }

  const places = (keys: PublicKeys) => keys.map(({ slot }) => slot);

  it('are announced once their interface exists, and used once all peers have completed a handshake', async () => {
    const { kernel, keyring, pass, state } = await started();
    const before = state();
    assert.deepEqual([places(before.from), places(before.to)], [[0], [0]]);
    await pass(hourMs - 1);
    assert.deepEqual(state(), before);
    await pass(60_000);
    assert.deepEqual(
      [places(state().from), places(state().to)],
      [
        [0, 1],
        [1, 0],
      ],
    );
    kernel.greeted.set(1, peerKeys.slice(0, 1));
    await pass(60_000);
    assert.deepEqual(places(state().from), [0, 1], 'one does not know it yet');
    kernel.greeted.set(1, peerKeys);
    await pass(10_000);
    assert.deepEqual(
      [places(state().from), places(state().to)],
      [
        [1, 0],
        [1, 0],
      ],
    );
    await pass(hourMs / 4);
    assert.deepEqual([places(state().from), places(state().to)], [[1], [1]]);
    keyring.stop();
  });

  it('are switched only after ten minutes when a lost node never completes its handshake', async () => {
    const { keyring, pass, state } = await started();
    await pass(hourMs + 9 * 60_000);
    assert.deepEqual(places(state().from), [0, 1]);
    await pass(2 * 60_000);
    assert.deepEqual(places(state().from), [1, 0]);
    keyring.stop();
  });

  it('are not switched when the check for handshakes fails', async () => {
    const { kernel, keyring, pass, state } = await started();
    await pass(hourMs + 60_000);
    kernel.isFailing = true;
    await pass(60_000);
    assert.deepEqual(places(state().from), [0, 1]);
    kernel.isFailing = false;
    kernel.greeted.set(1, peerKeys);
    await pass(10_000);
    assert.deepEqual(places(state().from), [1, 0]);
    keyring.stop();
  });

  it('survive a restart during a rotation, and the node switches keys only after its peers know the other key', async () => {
    for (const known of [0, 1] as const) {
      const { kernel, keyring, pass } = await started();
      await pass(hourMs + 60_000);
      keyring.stop();
      kernel.greeted.set(known, peerKeys);
      const next = await started(kernel);
      assert.equal(next.state().from[0]?.slot, known);
      assert.equal(next.state().to[0]?.slot, 1 - known);
      kernel.greeted.set(known === 0 ? 1 : 0, peerKeys);
      await next.pass(10_000);
      assert.equal(next.state().from[0]?.slot, 1 - known);
      next.keyring.stop();
    }
  });

  it('are each routed through their own interface, whichever interface was created first', async function () {
    if (process.getuid?.() !== 0) return this.skip();
    const host = await NetworkNamespace.start();
    const kernel = new Unencrypted({ prefix: host.enter });
    const keyring = new WireguardKeyring({
      kernel,
      clock: new VirtualClock(),
      log: silentLog,
      kind: 'wireguard',
      rotateEveryMs: hourMs,
      onChange: () => {},
    });
    await keyring.start();
    const [{ key }] = keyring.keys() as [PublicKey];
    const peer = tunnelAddress(peerKeys[0]!);
    const existing = new Set<string>();
    for (const order of [[0, 1] as const, [1, 0] as const, [0, 1] as const]) {
      // Both slots have the same key and address, so only the interface differs.
      const own = order.map((slot) => ({ slot, key }));
      for (const tunnel of planTunnels(encrypted, own).values()) {
        const isNew = !existing.has(tunnel.name);
        existing.add(tunnel.name);
        await keyring.apply({ kind: 'tunnel', tunnel, isNew, replaces: false });
      }
      const way = await kernel.run('ip', ['-6', 'route', 'get', peer]);
      assert.match(way, new RegExp(` dev ${tunnelName(order[0])} `));
    }
    keyring.stop();
    await host.end();
  });
});
