import assert from 'node:assert/strict';
import { allocate } from '../../../manager/allocator/allocator.ts';
import { allocateSubnets } from '../../../manager/allocator/ipam.ts';
import type { HostNetwork } from '../../../proto/objects/host-networks.ts';
import type { Cluster } from '../../../proto/objects/objects.ts';
import { subnetsOf } from '../../../proto/syntax/ip-address.ts';
import { makeCluster, makeNetwork } from '../orchestrator/world/objects.ts';
import { now, World } from '../scheduler/world.ts';

const parsed = (subnets: readonly string[]) => subnetsOf(subnets.map((Subnet) => ({ Subnet })));

describe('allocator: the choice of a subnet', () => {
  const given = { Private: { CaKeyPem: '', NetworkKeys: [], IsAddrPoolGiven: true as const } };
  const cases: [string, Partial<Cluster>, string[], string | undefined][] = [
    ['starts in a rarely used part of the default pool', {}, [], '10.57.0.0/24'],
    ['does so in a cluster with older networks too', {}, ['10.0.0.0/24', '10.0.1.0/24'], '10.57.0.0/24'],
    ['goes on after the subnets in use', {}, ['10.57.0.0/16', '10.58.0.0/24'], '10.58.1.0/24'],
    [
      'uses the start of the default pool when the rest is in use',
      {},
      ['10.56.0.0/13', '10.64.0.0/10', '10.128.0.0/9'],
      '10.0.0.0/24',
    ],
    ['aligns large subnets', { SubnetSize: 12 }, [], '10.64.0.0/12'],
    ['can give the whole pool to one network', { SubnetSize: 8 }, [], '10.0.0.0/8'],
    ['uses a given pool from its start', { DefaultAddrPool: ['10.0.0.0/9'] }, [], '10.0.0.0/24'],
    ['does so when the given pool equals the default', given, [], '10.0.0.0/24'],
    ['finds none in a pool that is in use', {}, ['10.0.0.0/8'], undefined],
  ];
  for (const [title, cluster, taken, expected] of cases) {
    it(title, () => {
      const options = allocateSubnets(makeNetwork('net'), makeCluster(cluster), parsed(taken));
      assert.equal(options?.Configs[0]?.Subnet, expected);
    });
  }

  for (const [title, cluster, taken, expected] of [
    ['a /20', {}, [], '10.57.0.0/20'],
    ['the size that the cluster names', { SubnetSize: 26 }, [], '10.57.0.0/26'],
    ['a /24 of a given pool', { DefaultAddrPool: ['10.9.0.0/16'] }, [], '10.9.0.0/24'],
    [
      'a /24 if no /20 is free',
      {},
      Array.from({ length: 4096 }, (_, at) => `10.${at >> 4}.${(at & 15) * 16}.0/24`),
      '10.57.1.0/24',
    ],
  ] as [string, Partial<Cluster>, string[], string][])
    it(`gives the ingress network ${title}`, () => {
      const options = allocateSubnets(
        makeNetwork('ingress', { Ingress: true }),
        makeCluster(cluster),
        parsed(taken),
      );
      assert.equal(options?.Configs[0]?.Subnet, expected);
    });
});

describe('allocator: overlaps with the hosts’ own networks', () => {
  const address = (Address: string): HostNetwork => ({ Kind: 'address', Address });
  const route = (Address: string): HostNetwork => ({ Kind: 'route', Address });
  const cases: [string, string, HostNetwork[], string | undefined][] = [
    ['avoids a LAN', '10.0.0.0/8', [address('10.57.3.4/16')], '10.58.0.0/24'],
    [
      'avoids routes and resolvers',
      '10.0.0.0/8',
      [route('10.57.0.0/24'), { Kind: 'resolver', Address: '10.57.1.1' }],
      '10.57.2.0/24',
    ],
    ['avoids a wide route while there is room', '10.0.0.0/8', [route('10.0.0.0/9')], '10.128.0.0/24'],
    [
      'overlaps the widest routes when they cover the pool',
      '10.0.0.0/8',
      [route('10.0.0.0/9'), route('10.128.0.0/9'), route('10.57.0.0/16')],
      '10.58.0.0/24',
    ],
    [
      'avoids the host’s address in a LAN that covers the pool',
      '10.0.0.0/8',
      [address('10.57.0.9/8')],
      '10.57.1.0/24',
    ],
    [
      'overlaps a route rather than a LAN',
      '10.0.0.0/15',
      [address('10.0.0.9/16'), route('10.1.0.0/16')],
      '10.1.0.0/24',
    ],
    ['never takes a host’s address', '10.7.0.0/24', [address('10.7.0.9/24')], undefined],
  ];
  for (const [title, pool, HostNetworks, expected] of cases) {
    it(title, () => {
      const world = new World().node('h1').node('h2', { HostNetworks });
      world.apply([{ op: 'create', kind: 'cluster', object: makeCluster({ DefaultAddrPool: [pool] }) }]);
      world.apply(
        allocate(world.store, [{ op: 'create', kind: 'network', object: makeNetwork('net') }], now),
      );
      assert.equal(world.store.list('network')[0]?.IPAMOptions.Configs[0]?.Subnet, expected);
    });
  }
});
