import assert from 'node:assert/strict';
import { isBehindNat, isPublicAddress } from '../../../proto/networks/nat.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';

describe('NAT and public addresses', () => {
  it('counts an address as public unless it is in a private range', () => {
    const open = ['203.0.113.1', '8.8.8.8', '172.32.0.1', '100.128.0.1', '2001:db8::1', '::ffff:8.8.8.8'];
    const closed = ['10.77.0.11', '172.31.0.1', '192.168.1.1', '100.64.0.1', '127.0.0.1', '169.254.1.1'];
    const others = ['::1', 'fd00::1', 'fe80::1', '::ffff:10.0.0.1', 'example.com', ''];
    assert.deepEqual([...open, ...closed, ...others].filter(isPublicAddress), open);
  });

  it('counts a node as behind NAT when its host is known to lack the address that others use', () => {
    const node = (Addr: string, own: string[], Labels = {}) =>
      ({
        Status: { Addr },
        Description: { Engine: { Labels } },
        HostNetworks: own.map((Address) => ({ Kind: 'address', Address })),
      }) as unknown as ClusterNode;
    const lan = ['192.168.9.12/24'];
    assert.equal(isBehindNat(node('203.0.113.9', lan)), true);
    assert.equal(isBehindNat(node('192.168.9.12', lan)), false);
    assert.equal(isBehindNat(node('203.0.113.9', [])), false);
    assert.equal(isBehindNat(node('127.0.0.1', lan)), false);
    assert.equal(isBehindNat(node('203.0.113.9', lan, { 'shoal.data-path.address': '192.168.9.12' })), false);
  });
});
