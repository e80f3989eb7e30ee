import assert from 'node:assert/strict';
import { foreignTables, parseFirewall } from '../../../agent/maintenance/firewall-listings.ts';

describe('the parser of firewall listings', () => {
  const chain = (name: string, ...lines: string[]) =>
    `table x {\n\tchain ${name} {\n${lines.map((line) => `\t\t${line}\n`).join('')}\t}\n}\n`;
  const read = (tables: Record<string, string>, nat = '') =>
    parseFirewall({ filter: '', nat, tables: new Map(Object.entries(tables)) });
  const engineRule = '-A POSTROUTING -s 10.9.0.0/24 ! -o shoal7 -j MASQUERADE';

  it('leaves out Shoal’s own tables', () => {
    const listing = 'table inet shoal\ntable inet shoal_probes\ntable bridge shoal\ntable ip6 filter\n';
    assert.deepEqual(foreignTables(listing), ['ip6 filter']);
  });

  it('finds chains that drop packets by policy or in their last rule, and ignores the chains of iptables', () => {
    const head = (policy: string) => `type filter hook input priority filter; policy ${policy};`;
    const { DroppingChains } = read({
      'inet a': chain('input', head('drop'), 'iifname "shoal*" udp dport 53 accept'),
      'inet b': chain('in', head('accept'), 'iifname "shoal*" accept', 'counter packets 1 bytes 2 reject'),
      'inet c': chain('input', head('accept'), 'ip saddr 192.0.2.1 drop'),
      'ip filter': chain('INPUT', head('drop')),
    });
    assert.deepEqual(
      DroppingChains.map(({ Name, AcceptsBridges }) => [Name, AcceptsBridges]),
      [
        ['inet a input', false],
        ['inet b in', true],
      ],
    );
  });

  it('finds output chains, which need a rule for packets to the tunnels', () => {
    const head = 'type filter hook output priority filter; policy drop;';
    const { DroppingChains } = read({
      'inet a': chain('out', head, 'iifname "shwg*" accept'),
      'inet b': chain('out', head, 'oifname "shwg*" udp dport 4789 accept'),
      'ip6 filter': chain('OUTPUT', head),
    });
    assert.deepEqual(
      DroppingChains.map(({ Name, Hook, AcceptsTunnels }) => [Name, Hook, AcceptsTunnels]),
      [
        ['inet a out', 'output', false],
        ['inet b out', 'output', true],
      ],
    );
  });

  it('draws no conclusion about NAT when another program’s rules may perform NAT', () => {
    assert.deepEqual(read({}, engineRule).MasqueradedSubnets, ['10.9.0.0/24']);
    assert.deepEqual(read({}).MasqueradedSubnets, []);
    assert.equal(read({}, '-A POSTROUTING -o eth0 -j MASQUERADE').MasqueradedSubnets, undefined);
    assert.equal(
      read({ 'ip nat': chain('post', 'oifname "eth0" masquerade') }).MasqueradedSubnets,
      undefined,
    );
    assert.equal(read({ 'ip docker-bridges': '' }).MasqueradedSubnets, undefined);
  });
});
