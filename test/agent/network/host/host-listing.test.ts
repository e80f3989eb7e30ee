import assert from 'node:assert/strict';
import { parseHost } from '../../../../agent/network/host/host-listing.ts';

const listing = (...parts: string[][]) =>
  parseHost(parts.map((lines) => lines.join('\n')).join('\n== next ==\n'));

describe('the network listing of a host', () => {
  it('includes the host’s addresses, gateways, resolvers and routes, and omits those that the data plane created', () => {
    const { networks, bridges } = listing(
      [
        '2: eth0    inet 10.0.0.11/16 brd 10.0.255.255 scope global eth0\\       valid_lft forever',
        '2: eth0    inet6 fd12::11/64 scope global \\       valid_lft forever',
        '2: eth0    inet 10.0.0.100/32 scope global shoal-entry\\       valid_lft forever',
        '2: eth0    inet6 fd12::100/128 scope global nodad deprecated noprefixroute \\       valid_lft forever',
        '3: tun0    inet 10.8.0.6 peer 10.8.0.5/32 scope global tun0\\       valid_lft forever',
        '4: docker0    inet 172.17.0.1/16 brd 172.17.255.255 scope global docker0\\       valid_lft forever',
        '5: shoal5700000    inet 10.57.0.2/24 scope global shoal5700000\\       valid_lft forever',
      ],
      [
        '10.20.0.0/14 dev tailscale0 table 52 ',
        '0.0.0.0/1 via 10.8.0.5 dev tun0 ',
        'default via 10.0.0.1 dev eth0 proto dhcp src 10.0.0.11 metric 100 ',
        '10.0.0.0/16 dev eth0 proto kernel scope link src 10.0.0.11 ',
        '10.30.0.0/16 via 10.0.0.7 dev eth0 ',
        'blackhole 10.40.0.0/16 ',
        '10.57.0.0/24 dev shoal5700000 proto kernel scope link src 10.57.0.2 ',
        '172.17.0.0/16 dev docker0 proto kernel scope link src 172.17.0.1 linkdown ',
        'default via fe80::1 dev eth0 proto ra metric 100 pref medium',
      ],
      ['# nameserver 10.1.1.1', 'nameserver 127.0.0.53', 'nameserver 10.2.0.2', 'nameserver 10.2.0.2'],
      [
        '5: shoal5700000: <UP> mtu 1450',
        '6: shoal4097: <BROADCAST,LOWER_UP> mtu 1450\\    alias shoal-refused',
      ],
    );
    assert.deepEqual(
      networks.map(({ Kind, Address }) => `${Kind} ${Address}`),
      [
        ...[
          'address 10.0.0.11/16',
          'address 10.8.0.6',
          'address fd12::11/64',
          'gateway 10.8.0.5',
          'gateway 10.0.0.1',
        ],
        ...[
          'resolver 10.2.0.2',
          'router 10.0.0.7',
          'route 10.20.0.0/14',
          'route 10.30.0.0/16',
          'route 172.17.0.0/16',
        ],
      ],
    );
    assert.deepEqual(Object.fromEntries(bridges), {
      shoal5700000: { hasAddress: true, isRefused: false, isDown: false },
      shoal4097: { hasAddress: false, isRefused: true, isDown: true },
    });
  });

  it('keeps the gateway and the widest routes of a host with hundreds of addresses and routes', () => {
    const many = Array.from({ length: 200 }, (_, index) => index);
    const { networks } = listing(
      many.map((index) => `2: eth0    inet 10.1.0.${index}/16 scope global eth0`),
      [
        ...many.map((index) => `10.2.${index}.0/24 dev eth0`),
        '10.3.0.0/16 dev eth0',
        'default via 10.1.9.1 dev eth0',
      ],
    );
    const addresses = networks.map(({ Address }) => Address);
    assert.equal(addresses.length, 64);
    assert.ok(addresses.includes('10.1.9.1') && addresses.includes('10.3.0.0/16'));
  });
});
