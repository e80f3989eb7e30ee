import assert from 'node:assert/strict';
import { parseFirewall } from '../../../agent/maintenance/firewall-listings.ts';

describe('the firewall check for the ports of routes', () => {
  const ufw = `-P INPUT DROP -c 0 0
-A INPUT -c 9 9 -j ufw-before-input
-A DOCKER -d 172.17.0.2/32 ! -i docker0 -o docker0 -p tcp -m tcp --dport 80 -c 0 0 -j ACCEPT
-A ufw-before-input -i lo -c 0 0 -j ACCEPT
-A ufw-before-input -m conntrack --ctstate RELATED,ESTABLISHED -c 0 0 -j ACCEPT
-A ufw-before-input -p icmp -m icmp --icmp-type 8 -c 0 0 -j ACCEPT
-A ufw-before-input -c 0 0 -j ufw-user-input
-A ufw-user-input -p tcp -m tcp --dport 22 -c 0 0 -j ufw-user-limit-accept
-A ufw-user-limit-accept -c 0 0 -j ACCEPT
`;
  for (const [rule, closed] of [
    ['-p tcp -m tcp --dport 8080', [80, 443]],
    ['-p udp -m udp --dport 443', [80, 443]],
    ['-s 10.0.0.0/24', [80, 443]],
    ['-p tcp -m tcp --dport 80', [443]],
    ['-s 10.0.0.9/32 -p tcp -m tcp --dport 443', [80]],
    [`-p tcp -m multiport --dports 80,443 -m comment --comment "'dapp_udp'"`, []],
    ['-p tcp -m multiport --dports 1:1024', []],
    ['-i eth0', []],
  ] as const)
    it(`reports the ports [${closed}] as closed when iptables accepts ${rule}`, () => {
      const filter = `${ufw}-A ufw-user-input ${rule} -c 0 0 -j ACCEPT\n`;
      assert.deepEqual(parseFirewall({ filter, nat: '', tables: new Map() }).PortsWithoutRule, closed);
    });

  const chain = (name: string, ...lines: string[]) =>
    `\tchain ${name} {\n${lines.map((line) => `\t\t${line}\n`).join('')}\t}\n`;
  for (const [rule, closed] of [
    ['tcp dport 22 accept comment "not 80"', [80, 443]],
    ['iifname "docker0" accept', [80, 443]],
    ['tcp dport 80 ct state { new, untracked } accept', [443]],
    ['tcp dport { 22, 80, 443 } accept', []],
    ['tcp dport @open accept', []],
    ['accept', []],
  ] as const)
    it(`reports the ports [${closed}] as closed when nftables has ${rule}`, () => {
      const listing =
        chain(
          'filter_INPUT',
          'type filter hook input priority filter + 10; policy accept;',
          'ct state { established, related } accept',
          'ct status dnat accept',
          'iifname "lo" accept',
          'jump filter_IN_public',
          'reject with icmpx admin-prohibited',
        ) + chain('filter_IN_public', 'meta l4proto { icmp, ipv6-icmp } accept', rule);
      const tables = new Map([['inet firewalld', listing]]);
      assert.deepEqual(
        parseFirewall({ filter: '-P INPUT ACCEPT', nat: '', tables }).PortsWithoutRule,
        closed,
      );
    });

  it('finds no closed ports when there is no firewall', () => {
    assert.deepEqual(
      parseFirewall({ filter: '-P INPUT ACCEPT', nat: '', tables: new Map() }).PortsWithoutRule,
      [],
    );
  });
});
