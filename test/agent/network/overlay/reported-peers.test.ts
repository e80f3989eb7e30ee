/** Tests that text which another node has reported can't become a command on this node. */
import assert from 'node:assert/strict';
import { emptyDataPlane, withUpdate } from '../../../../agent/network/desired-state.ts';
import { Kernel } from '../../../../agent/network/kernel/kernel.ts';
import { decodePublicKeys } from '../../../../agent/network/overlay/wireguard.ts';

describe('what peers have reported', () => {
  it('a peer with a malformed address is left out, and the other peers stay', () => {
    const valid = ['192.0.2.2', 'fd00::2', 'manager-1.example.com'];
    const malformed = [
      '192.0.2.3\nsecond line',
      '192.0.2.3 }; second',
      '192.0.2.3 dev eth0',
      '0.0.0.0/0',
      '',
    ];
    const peers = [
      ...[...malformed, ...valid].map((underlay) => ({ underlay })),
      ...malformed.map((address) => ({ underlay: '192.0.2.4', addresses: ['192.0.2.4', address] })),
    ];
    const [network] = withUpdate(emptyDataPlane, { networks: [{ id: 'net', peers }] }).networks;
    assert.deepEqual(
      network!.peers.map(({ underlay }) => underlay),
      valid,
    );
  });

  it('keys that wg would refuse are skipped', () => {
    const keys = Array.from({ length: 16 }, (_, byte) => Buffer.alloc(32, byte).toString('base64'));
    for (const key of keys)
      assert.deepEqual(decodePublicKeys(`0:${'B'.repeat(43)}=,0:${key}\n,1:${key}`), [{ slot: 1, key }]);
  });

  it('nft, ip and bridge get no command with a line break', async () => {
    // With this prefix, no tool runs even if the command is accepted.
    const kernel = new Kernel({ prefix: ['true'] });
    for (const tool of ['nft', 'ip', 'bridge'] as const)
      for (const command of ['first\nsecond', 'first\rsecond'])
        await assert.rejects(kernel[tool](['valid', command]), /has a control character/);
  });
});
