import assert from 'node:assert/strict';
import type { HostListing } from '../../../../agent/network/host/host-listing.ts';
import { subnetRefusal } from '../../../../agent/network/host/subnet-refusal.ts';
import { network } from '../desired-objects.ts';

const networks: HostListing['networks'] = [
  { Kind: 'address', Address: '10.0.5.11/16', Device: 'eth0' },
  { Kind: 'address', Address: '172.20.1.5/24', Device: 'eth1' },
  { Kind: 'address', Address: '44.1.1.1/8', Device: 'eth2' },
  { Kind: 'address', Address: 'fd12::11/48', Device: 'eth0' },
  { Kind: 'gateway', Address: '10.0.0.1', Device: 'eth0' },
  { Kind: 'resolver', Address: '10.2.0.2' },
  { Kind: 'route', Address: '10.3.0.0/16', Device: 'tun0' },
];

describe('the subnet check', () => {
  const cases: [string, string, 'always' | 'unless it is in use' | 'never', RegExp?][] = [
    [
      'contains the host’s address',
      '10.0.5.0/24',
      'always',
      /contains the host's address 10\.0\.5\.11 on eth0/,
    ],
    ['equals a LAN', '172.20.1.0/24', 'always', /address 172\.20\.1\.5/],
    ['contains the IPv6 address', 'fd12::/64', 'always', /address fd12::11/],
    ['contains the gateway', '10.0.0.0/24', 'always', /gateway 10\.0\.0\.1/],
    ['contains a manager', '10.4.0.0/24', 'always', /10\.4\.0\.9, the address of a manager/],
    ['contains a resolver', '10.2.0.0/24', 'unless it is in use', /resolver 10\.2\.0\.2/],
    ['contains a peer', '192.0.2.0/24', 'unless it is in use', /192\.0\.2\.2, the address of another node/],
    [
      'is a part of a LAN',
      '10.0.1.0/24',
      'unless it is in use',
      /overlaps the host's LAN \(10\.0\.5\.11\/16 on eth0\)/,
    ],
    [
      'contains a whole LAN, whose route is preferred',
      '172.20.0.0/16',
      'unless it is in use',
      /address 172\.20\.1\.5/,
    ],
    ['is a part of a routed network', '10.3.1.0/24', 'never'],
    ['is a part of a very wide LAN', '44.2.0.0/24', 'never'],
    ['overlaps nothing', '10.57.0.0/24', 'never'],
  ];
  for (const [title, subnet, when, reason] of cases) {
    it(`refuses a subnet that ${title}: ${when}`, () => {
      const refusal = (vxlanId: number, bridge?: { isRefused: boolean }) => {
        const bridges = new Map(
          bridge ? [[`shoal${vxlanId}`, { ...bridge, hasAddress: true, isDown: false }]] : [],
        );
        return subnetRefusal(network(vxlanId, { subnets: [subnet] }), { networks, bridges }, ['10.4.0.9']);
      };
      const [unused, inUse] = [
        [refusal(5_700_001), refusal(5_700_001, { isRefused: true })],
        [refusal(5_700_001, { isRefused: false }), refusal(4097)],
      ];
      for (const one of unused) assert.match(one ?? 'accepted', reason ?? /^accepted$/);
      for (const one of inUse) assert.match(one ?? 'accepted', when === 'always' ? reason! : /^accepted$/);
    });
  }
});
