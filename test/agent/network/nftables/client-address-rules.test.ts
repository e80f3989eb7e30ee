import assert from 'node:assert/strict';
import type { Peer } from '../../../../agent/network/desired-state.ts';
import { enteredThrough } from '../../../../agent/network/lost/end-connections.ts';
import { replyRules, returningNodes } from '../../../../agent/network/nftables/client-address-rules.ts';
import { macAddressOf } from '../../../../proto/syntax/ip-address.ts';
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
      const { zones } = replyRules([ingress('10.0.0.9', peer('entry', address))]);
      assert.equal(zones.elements.size, 0, address);
    }
  });

  describe('on two ingress networks, where one zone stands for different nodes', () => {
    const networks = ['a', 'b'].map((nodeId, at) =>
      network(4097 + at, {
        isIngress: true,
        subnets: [`10.${at}.0.0/24`],
        gateways: [`10.${at}.0.2/24`],
        peers: [peer(nodeId, `10.${at}.0.3`)],
      }),
    );

    it('sends each reply to the node of entry on its own network', () => {
      const { mark, entries } = replyRules(networks);
      const macs = mark.map((rule) => entries.elements.get(rule.slice(-10).replace(/0$/, '3')));
      assert.deepEqual(macs, ['10.0.0.3', '10.1.0.3'].map(macAddressOf));
    });

    it('ends only the connections that have entered through the lost node', () => {
      const flows = ['10.0.0.9', '10.1.0.9'].map((address) => ({
        local: { address, port: 80 },
        peer: { address: '192.0.2.9', port: 40_000 },
        zone: 3,
      }));
      assert.deepEqual(enteredThrough(['10.1.0.3'], networks, flows), [flows[1]]);
    });
  });
});
