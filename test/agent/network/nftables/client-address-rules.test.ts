import assert from 'node:assert/strict';
import type { Peer } from '../../../../agent/network/desired-state.ts';
import { replyRules, returningNodes } from '../../../../agent/network/nftables/client-address-rules.ts';
import { network } from '../desired-objects.ts';

function peer(nodeId: string, address: string, fields: Partial<Peer> = { returnsReplies: true }): Peer {
  return { nodeId, hostname: nodeId, underlay: '', gateways: [address], wireguardPublicKey: '', ...fields };
}

function ingress(gateway: string, ...peers: Peer[]) {
  return network(4097, { isIngress: true, subnets: ['10.0.0.0/8'], gateways: [`${gateway}/8`], peers });
}

describe('the client’s address between nodes', () => {
  it('is kept only towards nodes that return replies', () => {
    const peers = [peer('able', '10.0.0.3'), peer('unable', '10.0.0.4', {})];
    assert.deepEqual([...returningNodes(ingress('10.0.0.2', ...peers))], ['able']);
  });

  it('is not kept by a node without a zone of its own, for which the others have no entry', () => {
    const third = peer('third', '10.0.0.9');
    for (const address of ['10.1.0.0', '10.1.0.9']) {
      assert.deepEqual([...returningNodes(ingress(address, third))], [], address);
      const { zones } = replyRules(ingress('10.0.0.9', peer('entry', address)));
      assert.equal(zones.elements.size, 0, address);
    }
  });
});
