import assert from 'node:assert/strict';
import type { DesiredDataPlane } from '../../../../agent/network/desired-state.ts';
import { Kernel } from '../../../../agent/network/kernel/kernel.ts';
import { firewallCommands } from '../../../../agent/network/nftables/iptables-rules.ts';
import { desired, network } from '../desired-objects.ts';
import { NetworkNamespace } from '../network-namespace.ts';

const plain = desired([network(4097)], []);
const encrypted = desired([network(4097, { isEncrypted: true })], []);
const none = desired([], []);

describe('our chains in a kernel’s iptables', () => {
  let host: NetworkNamespace;
  let kernel: Kernel;

  before(function () {
    if (process.getuid?.() !== 0) this.skip();
  });

  beforeEach(async () => {
    host = await NetworkNamespace.start();
    kernel = new Kernel({ prefix: host.enter });
  });

  afterEach(() => host.end());

  /** Applies the commands for `state` in a single pass, which must reach that state. Resolves with the table's lines. */
  async function reconciled(state: DesiredDataPlane, tool: 'iptables' | 'ip6tables' = 'iptables') {
    const list = () => kernel.run(tool, ['-S']);
    const family = tool === 'iptables' ? 'ipv4' : 'ipv6';
    const commands = firewallCommands(await list(), state, family);
    if (commands.length > 0) await kernel.run(`${tool}-restore`, ['--noflush'], `${commands.join('\n')}\n`);
    assert.deepEqual(firewallCommands(await list(), state, family), []);
    return (await list()).trim().split('\n');
  }

  const run = (...commands: string[]) => kernel.run('sh', ['-e', '-s'], `${commands.join('\n')}\n`);
  const targets = (lines: string[], chain: string) =>
    lines.filter((line) => line.startsWith(`-A ${chain} `)).map((line) => line.split(' ').at(-1));
  const withForward = (...chains: string[]) =>
    run(...chains.flatMap((chain) => [`iptables -N ${chain}`, `iptables -A FORWARD -j ${chain}`]));

  for (const expected of [
    ['DOCKER-USER', 'SHOAL-FORWARD', 'DOCKER-FORWARD', 'ufw-before-forward'],
    ['fail2ban', 'DOCKER-USER', 'own', 'SHOAL-FORWARD', 'DOCKER-ISOLATION-STAGE-1', 'DOCKER'],
    ['DOCKER-USER', 'SHOAL-FORWARD', 'ufw-before-forward'],
    ['SHOAL-FORWARD', 'ufw-before-forward'],
  ]) {
    it(`come after the administrator’s rules and before the engine’s rules: ${expected.join(', ')}`, async () => {
      await withForward(...expected.filter((chain) => chain !== 'SHOAL-FORWARD'));
      assert.deepEqual(targets(await reconciled(plain), 'FORWARD'), expected);
      await run('iptables -D FORWARD -j SHOAL-FORWARD', 'iptables -A FORWARD -j SHOAL-FORWARD');
      await run('iptables -I FORWARD -j SHOAL-FORWARD');
      assert.deepEqual(targets(await reconciled(plain), 'FORWARD'), expected);
    });
  }

  it('pass packets to DOCKER-USER first when the engine has put its isolation rules before DOCKER-USER', async () => {
    await withForward('DOCKER-ISOLATION-STAGE-1', 'DOCKER-USER');
    const lines = await reconciled(plain);
    assert.deepEqual(targets(lines, 'FORWARD'), ['SHOAL-FORWARD', 'DOCKER-ISOLATION-STAGE-1', 'DOCKER-USER']);
    assert.deepEqual(targets(lines, 'SHOAL-FORWARD').slice(0, 3), ['DOCKER-USER', 'DOCKER-USER', 'ACCEPT']);
  });

  it('are not created while nothing drops packets, because iptables would leave a table behind', async () => {
    await reconciled(encrypted);
    await reconciled(encrypted, 'ip6tables');
    assert.equal(await kernel.run('nft', ['list', 'ruleset']), '');
  });

  it('open INPUT for DNS queries, and for the tunnel only while a network is encrypted', async () => {
    await run('iptables -A INPUT -j DROP', 'ip6tables -P INPUT DROP');
    assert.deepEqual(targets(await reconciled(plain), 'INPUT'), ['SHOAL-INPUT', 'DROP']);
    assert.deepEqual(targets(await reconciled(plain, 'ip6tables'), 'INPUT'), []);
    const tunnel = '-A SHOAL-INPUT -i shwg+ -p udp -m udp --dport 4789 -j ACCEPT';
    assert.ok((await reconciled(encrypted, 'ip6tables')).includes(tunnel));
  });

  it('let vxlan packets into the tunnel when OUTPUT drops all of IPv6, as with ufw’s IPV6=no', async () => {
    await run(
      'ip link add shwg0 type veth peer name other',
      'ip link set shwg0 up',
      'ip link set other up',
      'ip address add fd00::1/64 dev shwg0 nodad',
      'ip6tables -P OUTPUT DROP',
      'ip6tables -A OUTPUT -o lo -j ACCEPT',
    );
    const send = (port: number) => run(`bash -c 'echo >/dev/udp/fd00::2/${port}'`);
    const before = await reconciled(plain, 'ip6tables');
    await assert.rejects(send(4789), /not permitted/);
    await reconciled(encrypted, 'ip6tables');
    await send(4789);
    await assert.rejects(send(4790), /not permitted/);
    assert.deepEqual(await reconciled(plain, 'ip6tables'), before);
  });

  it('let the host reach tasks when OUTPUT drops by default, unless a rule forbids that', async () => {
    await run(
      'ip link add shoal4097 type veth peer name other',
      'ip link set shoal4097 up',
      'ip link set other up',
      'ip address add 10.1.0.1/24 dev shoal4097',
      'iptables -A OUTPUT -p udp --dport 10 -j DROP',
    );
    const send = (port: number) => run(`bash -c 'echo >/dev/udp/10.1.0.2/${port}'`);
    assert.deepEqual(targets(await reconciled(plain), 'OUTPUT'), ['DROP']);
    await run('iptables -P OUTPUT DROP');
    await assert.rejects(send(9), /not permitted/);
    await reconciled(plain);
    await send(9);
    await assert.rejects(send(10), /not permitted/);
    assert.deepEqual(targets(await reconciled(none), 'OUTPUT'), ['DROP']);
  });

  it('are removed with the last network, and when the firewall is turned off', async () => {
    await run('iptables -P INPUT DROP', 'iptables -P FORWARD DROP');
    const before = await reconciled(none);
    assert.notDeepEqual(await reconciled(plain), before);
    assert.deepEqual(await reconciled(none), before);
    await reconciled(plain);
    await run('iptables -P INPUT ACCEPT', 'iptables -P FORWARD ACCEPT');
    assert.deepEqual(
      (await reconciled(plain)).filter((line) => line.includes('SHOAL')),
      [],
    );
  });
});
