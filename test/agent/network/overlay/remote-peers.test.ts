/** Tests the plans for peers behind NAT. test/lab/nat/traffic.test.ts sends real traffic. */
import assert from 'node:assert/strict';
import type { Peer } from '../../../../agent/network/desired-state.ts';
import { buildRuleset } from '../../../../agent/network/nftables/ruleset.ts';
import {
  formatTunnelConfig,
  planTunnels,
  type Tunnels,
  tunnelOperations,
} from '../../../../agent/network/overlay/wireguard.ts';
import { desired, here, network } from '../desired-objects.ts';

const [ownKey, peerKey] = [1, 2].map((byte) => Buffer.alloc(32, byte).toString('base64')) as [string, string];

function stateWith(fields: Partial<Peer>) {
  const peer = { nodeId: 'n2', hostname: 'h2', underlay: '192.0.2.2', gateways: [], ...fields };
  return desired(
    [network(4098, { isEncrypted: true, peers: [{ ...peer, wireguardPublicKey: `0:${peerKey}` }] })],
    [],
  );
}

function tunnelsTo(fields: Partial<Peer>): Tunnels {
  return planTunnels(stateWith(fields), [{ slot: 0, key: ownKey }]);
}

/** Returns the configuration that replaces `given`, after WireGuard has received packets from `seen`. */
function nextConfig(given: Tunnels | 'restarted', seen: string, wanted: Tunnels): string | undefined {
  const tunnel = (given === 'restarted' ? wanted : given).get('shwg0')!;
  const peers = new Map([[peerKey, { ...tunnel.peers.get(peerKey)!, endpoint: seen }]]);
  const last = new Map(given === 'restarted' ? [] : [['shwg0', tunnel.peers]]);
  const [operation] = tunnelOperations(new Map([['shwg0', { ...tunnel, peers }]]), wanted, last);
  return operation?.kind === 'tunnel'
    ? formatTunnelConfig(operation.tunnel, '', operation.learned)
    : undefined;
}

describe('tunnels to remote peers', () => {
  const remote = tunnelsTo({ isRemote: true });
  const moved = tunnelsTo({ isRemote: true, underlay: '192.0.2.9' });

  it('send keepalives, unlike those to neighbours', () => {
    assert.match(nextConfig('restarted', '', remote)!, /PersistentKeepalive = 20/);
    assert.match(nextConfig('restarted', '', tunnelsTo({}))!, /PersistentKeepalive = off/);
  });

  it('keep the port that a router has chosen, also after a restart', () => {
    assert.equal(nextConfig(remote, '192.0.2.2:1025', remote), undefined);
    assert.doesNotMatch(nextConfig('restarted', '192.0.2.2:1025', remote)!, /Endpoint/);
    assert.match(nextConfig('restarted', '192.0.2.2:1025', tunnelsTo({}))!, /Endpoint = 192.0.2.2:51840/);
  });

  it('follow a new address, unless packets have already arrived from it', () => {
    assert.match(nextConfig(remote, '192.0.2.2:1025', moved)!, /Endpoint = 192.0.2.9:51840/);
    assert.doesNotMatch(nextConfig(remote, '192.0.2.9:1025', moved)!, /Endpoint/);
  });

  it('have room for the largest packet of each network', () => {
    assert.equal(remote.get('shwg0')!.mtu, 1450 + 70);
  });
});

describe('the rules for a peer with several addresses', () => {
  const rulesFor = (fields: Partial<Peer>) =>
    buildRuleset(stateWith(fields), { nodeId: here }).get('inet shoal')!;

  it('accept each of its addresses, and redirect its probes', () => {
    const { collections, chains } = rulesFor({ addresses: ['192.0.2.2', '192.168.1.2'] });
    assert.deepEqual([...collections.get('shoal_peers4')!.elements.keys()], ['192.0.2.2', '192.168.1.2']);
    assert.match(chains.get('shoal_pre')!.rules.join('\n'), /ip saddr @shoal_peers4 redirect to :61054/);
    assert.doesNotMatch(rulesFor({}).chains.get('shoal_pre')!.rules.join('\n'), /61054/);
  });
});
