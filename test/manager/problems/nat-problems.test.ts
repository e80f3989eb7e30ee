import assert from 'node:assert/strict';
import { needsAttention } from '../../../cli/diagnosis/finding.ts';
import { portPaths } from '../../../manager/maintenance/port-paths.ts';
import { judgePorts, type ProbedPath } from '../../../manager/maintenance/port-verdicts.ts';
import { encryptionObstacles } from '../../../manager/problems/checks/checks.ts';
import { notesOf } from '../../../manager/problems/notes.ts';
import type { PortPath } from '../../../proto/objects/host-checks.ts';
import { encryptionLabel } from '../../../proto/objects/node-labels.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { makeNode } from '../orchestrator/world/objects.ts';
import { encrypting, findingsOf, healthy, storeWith } from './findings.ts';

function node(name: string, Addr: string, own = Addr): ClusterNode {
  const Labels = { 'shoal.engine.id': name, 'shoal.dataplane': 'vxlan', [encryptionLabel]: 'kernel' };
  const made = makeNode(name, { Description: { Hostname: name, Engine: { Labels } } });
  return {
    ...made,
    Status: { State: 'ready', Addr },
    HostNetworks: [{ Kind: 'address', Address: `${own}/24` }],
  };
}

function manager(one: ClusterNode, host: string, Reachability: 'reachable' | 'unknown'): ClusterNode {
  return {
    ...one,
    Spec: { ...one.Spec, Role: 'manager' },
    ManagerStatus: { Addr: `${host}:2377`, Reachability },
  };
}

type Network = (path: PortPath) => Omit<ProbedPath, 'path'>;

function check(
  nodes: readonly ClusterNode[],
  IsEncrypted: boolean,
  network: Network,
  testsWireguard = false,
) {
  const probed = portPaths(storeWith(nodes, IsEncrypted ? encrypting : {}), nodes, testsWireguard).map(
    (path) => ({ path, ...network(path) }),
  );
  const { blocked: BlockedPorts, unknownSources: UnknownSources } = judgePorts(nodes, probed, IsEncrypted);
  return { ...healthy, BlockedPorts, UnknownSources, IsEncrypted };
}

const doctor = (nodes: readonly ClusterNode[], isEncrypted: boolean, network: Network) =>
  findingsOf(nodes, check(nodes, isEncrypted, network));

const faults = (...args: Parameters<typeof doctor>) =>
  doctor(...args)
    .filter(needsAttention)
    .map(({ where, what, remedy }) => `${where}: ${what} → ${remedy}`)
    .join('\n');

describe('shoal doctor behind NAT', () => {
  const open = node('open', '203.0.113.1');
  const [home1, home2] = [1, 2].map((n) => node(`home${n}`, '203.0.113.99', `192.168.9.${n}`)) as [
    ClusterNode,
    ClusterNode,
  ];
  const router: Network = ({ From, Address }) => ({
    hasArrived: Address.startsWith('192.168.') ? From.startsWith('home') : Address !== '203.0.113.99',
  });

  it('accepts two workers behind one router with encryption, and doesn’t suggest forwarding one port to both', () => {
    assert.equal(faults([open, home1, home2], true, router), '');
    const found = faults([open, home1, home2], false, router);
    assert.match(found, /^home1: it is behind NAT, and packets from open to .*--encrypt\n.*VPN.*\nhome2: /);
    assert.doesNotMatch(found, /forward|iptables/);
  });

  it('reports a closed vxlan port between two workers behind one router, even with encryption', () => {
    const closed: Network = (path) =>
      path.Use === 'vxlan' && path.Address === '192.168.9.2'
        ? { hasArrived: false, source: '192.168.9.1' }
        : router(path);
    assert.match(
      faults([open, home1, home2], true, closed),
      /^home2: 4789\/udp .* -s 192\.168\.9\.1 -j ACCEPT/,
    );
  });

  it('reports a closed vxlan port with encryption only between nodes that need their private addresses', () => {
    const pair = [1, 2].map((n) => node(`cloud${n}`, `198.51.100.${n}`, `10.0.0.${n}`));
    const reachableAt =
      (prefix: string): Network =>
      ({ Use, Address, FromAddress }) => {
        if (!Address.startsWith(prefix)) return { hasArrived: false };
        return { hasArrived: Use !== 'vxlan', source: `${prefix}${FromAddress.at(-1)}` };
      };
    assert.equal(faults(pair, true, reachableAt('198.51.100.')), '');
    assert.match(
      faults(pair, true, reachableAt('10.0.0.')),
      /^cloud1: 4789\/udp .* -s 10\.0\.0\.2 -j ACCEPT/m,
    );
  });

  it('finds obstacles to encryption only between nodes that would lose their connection', () => {
    const obstacles = (nodes: ClusterNode[], network: Network) =>
      encryptionObstacles(storeWith(nodes), check(nodes, false, network, true)).map(
        ({ Object: node }) => node.Name,
      );
    const elsewhere = node('elsewhere', '203.0.113.98', '192.168.8.1');
    const onlyPublic: Network = ({ To }) => ({ hasArrived: To === open.ID });
    const onlyVxlan: Network = ({ Use }) => ({ hasArrived: Use === 'vxlan' });
    assert.deepEqual(obstacles([open, home1, home2], router), []);
    assert.deepEqual(obstacles([open, home1, elsewhere], onlyPublic), []);
    assert.deepEqual(obstacles([open, home1], onlyVxlan), ['open', 'open']);
    assert.deepEqual(obstacles([home1, elsewhere], onlyVxlan), ['elsewhere']);
  });

  it('tests the way back from each node behind NAT in a large cluster', () => {
    const others = Array.from({ length: 40 }, (_, at) => node(`n${at}`, `198.51.100.${at}`));
    const closed: Network = (path) => ({ hasArrived: router(path).hasArrived && path.From !== home1.ID });
    assert.equal(faults([home1, ...others], true, router), '');
    assert.equal(faults([home1, ...others], true, closed).match(/51840\/udp/g)?.length, 32);
  });

  it('blames only the firewall of the public host when it closes the one possible direction', () => {
    const found = faults([open, home1], true, () => ({ hasArrived: false }));
    assert.match(found, /^open: 51840\/udp .* iptables /);
    assert.doesNotMatch(found, /^home1/m);
  });

  it('names NAT for a node that is known only by a private address', () => {
    const inside = node('inside', '10.0.0.2');
    const network: Network = ({ From }) =>
      From === inside.ID ? { hasArrived: true, source: '203.0.113.2' } : { hasArrived: false };
    const found = faults([open, inside], false, network);
    assert.match(
      found,
      /inside: it is behind NAT.*inside: it is known as 10\.0\.0\.2, .* from 203\.0\.113\.2/s,
    );
    assert.doesNotMatch(found, /forward|iptables/);
    assert.equal(faults([open, inside], true, network), '');
  });

  it('suggests only the right address for a manager without a vote that advertises its private address', () => {
    const nodes = [
      manager(open, '203.0.113.1', 'reachable'),
      manager(node('cloud', '10.1.0.3', '10.2.0.3'), '10.2.0.3', 'unknown'),
    ];
    const found = faults(nodes, false, ({ Address }) => ({ hasArrived: Address !== '10.2.0.3' }));
    assert.match(found, /^cloud: it advertises 10\.2\.0\.3 .* "advertise-addr" to "10\.1\.0\.3" [^\n]*$/);
  });

  it('doesn’t suggest promoting workers that share a router', () => {
    const [problem] = findingsOf([manager(open, '203.0.113.1', 'reachable'), home1, home2]);
    assert.match(JSON.stringify(problem), /there is one manager.*join-token manager/);
  });

  it('notes unencrypted traffic between several nodes', () => {
    const notes = (nodes: ClusterNode[], isEncrypted: boolean) =>
      doctor(nodes, isEncrypted, () => ({ hasArrived: true })).length;
    const [a, b] = [node('a', '10.0.0.1'), node('b', '10.0.0.2')];
    assert.deepEqual(
      [notes([open, a], false), notes([open, a], true), notes([a, b], false), notes([open], false)],
      [1, 0, 1, 0],
    );
  });

  it('notes it on private addresses only until an admin has declined encryption', () => {
    const [a, b] = [node('a', '10.0.0.1'), node('b', '10.0.0.2')];
    const notes = (...nodes: ClusterNode[]) =>
      notesOf(storeWith(nodes, { 'shoal.encrypt': 'false' }), 0).length;
    assert.deepEqual([notes(a, b), notes(open, a)], [0, 1]);
  });
});
