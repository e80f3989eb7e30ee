import assert from 'node:assert/strict';
import { allocateSubnets } from '../../../manager/allocator/ipam.ts';
import type { Cluster } from '../../../proto/objects/objects.ts';
import { subnetsOf } from '../../../proto/syntax/ip-address.ts';
import { makeCluster, makeNetwork } from '../orchestrator/world/objects.ts';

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
});
