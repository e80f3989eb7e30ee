import assert from 'node:assert/strict';
import { pathsTo } from '../../../../manager/dispatcher/endpoints/peer-paths.ts';
import { dataPathLabel } from '../../../../proto/objects/node-labels.ts';
import { makeNode } from '../../orchestrator/world/objects.ts';

/** A node that the managers see at `Addr`, and whose host has the addresses `own`. */
function node(Addr: string, own: readonly string[], Labels = {}) {
  const HostNetworks = own.map((Address) => ({ Kind: 'address' as const, Address }));
  return { ...makeNode('n', { Status: { Addr }, Description: { Engine: { Labels } } }), HostNetworks };
}

describe('the paths to a peer', () => {
  const onLan = node('10.0.0.1', ['10.0.0.1/24']);
  const atHome = node('203.0.113.9', ['192.168.1.2/24', 'fd00::2/64']);
  const rows = [
    ['a neighbour needs neither probes nor keepalives', onLan, node('10.0.0.2', ['10.0.0.2/24']), {}],
    ['a peer behind a router is remote', onLan, node('10.0.1.2', ['10.0.1.2/24']), { is_remote: true }],
    [
      'a peer behind NAT may answer at its own address',
      onLan,
      atHome,
      { addresses: ['203.0.113.9', '192.168.1.2'], is_remote: true },
    ],
    [
      'a node behind NAT gets a list, so that it answers probes',
      atHome,
      onLan,
      { addresses: ['10.0.0.1'], is_remote: true },
    ],
    [
      'traffic never moves to a public address',
      onLan,
      node('10.0.0.2', ['10.0.0.2/24', '203.0.113.2/24']),
      {},
    ],
    [
      'a data path address leaves no choice',
      onLan,
      node('10.0.0.2', ['10.0.0.2/24', '10.0.1.2/24'], { [dataPathLabel]: '10.0.0.2' }),
      {},
    ],
  ] as const;
  for (const [title, from, to, expected] of rows) {
    it(title, () => assert.deepEqual(pathsTo(from, to), { underlay: to.Status.Addr, ...expected }));
  }

  it('use a reported data path address only if it is an IP address, in the form that the kernel lists', () => {
    const underlayFor = (label: string) =>
      pathsTo(onLan, node('10.0.0.2', [], { [dataPathLabel]: label })).underlay;
    for (const label of [
      '10.0.0.3\nsecond line',
      '10.0.0.3 }; second',
      '10.0.0.0/8',
      'h2.test',
      'fe80::1%eth0',
    ])
      assert.equal(underlayFor(label), '10.0.0.2', label);
    assert.deepEqual(['10.0.0.3', '::ffff:10.0.0.3', 'FD00:0::3'].map(underlayFor), [
      '10.0.0.3',
      '10.0.0.3',
      'fd00::3',
    ]);
  });
});
