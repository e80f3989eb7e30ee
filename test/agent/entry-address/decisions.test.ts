/** Tests the decisions about entry addresses, from the setting to keepalived's configuration and doctor's findings. */
import assert from 'node:assert/strict';
import { addressesIn, keepalivedConfig } from '../../../agent/entry-address/keepalived-config.ts';
import { changedEntryAddresses } from '../../../cli/commands/entry-address.ts';
import { entrySettings } from '../../../manager/model/routes/entry-candidates.ts';
import { checkProblems } from '../../../manager/problems/checks/checks.ts';
import { candidateProblems } from '../../../manager/problems/checks/entry-problems.ts';
import { requireUsableEntryAddress } from '../../../proto/networks/entry-address.ts';
import type { HostEntry } from '../../../proto/objects/host-checks.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { entryAddressLabel, parseEntryAddresses, servesRoutesLabel } from '../../../proto/routes/settings.ts';
import { TestBed } from '../../manager/dispatcher/cluster.ts';
import { makeCluster, makeNode } from '../../manager/orchestrator/world/objects.ts';
import { healthy, storeWith } from '../../manager/problems/findings.ts';

const address = '192.0.2.10';
const check = { heartbeatFile: '/run/heartbeat', rmProgram: '/usr/bin/rm' };

function node(name: string, Addr: string): ClusterNode {
  const Labels = { 'shoal.engine.id': name, 'shoal.dataplane': 'vxlan' };
  return {
    ...makeNode(name, { Description: { Hostname: name, Engine: { Labels } } }),
    Status: { State: 'ready', Addr },
    HostNetworks: [
      { Kind: 'address', Address: `${Addr}/24`, Device: 'eth0' },
      { Kind: 'gateway', Address: '192.0.2.254', Device: 'eth0' },
    ],
  };
}

const [a, b] = [node('a', '192.0.2.1'), node('b', '192.0.2.2')];
const remote = node('remote', '198.51.100.1');

function settingsOf(nodes: readonly ClusterNode[], label = address) {
  const bed = new TestBed();
  const object = makeCluster({ Spec: { Labels: { [entryAddressLabel]: label } } });
  bed.commit({ op: 'create', kind: 'cluster', object });
  for (const object of nodes) bed.commit({ op: 'create', kind: 'node', object });
  return entrySettings(bed.store);
}

describe('entry addresses', () => {
  it('parses at most one address of each family', () => {
    const cases: [string, string[] | undefined][] = [
      ['', []],
      ['192.0.2.10, 2001:DB8:0::10', [address, '2001:db8::10']],
      ...['192.0.2.10/24', '192.0.2.10,192.0.2.11', '192.0.2.10,', 'shop.example.com', 'fe80::1%eth0'].map(
        (text): [string, undefined] => [text, undefined],
      ),
    ];
    for (const [text, expected] of cases) assert.deepEqual(parseEntryAddresses(text), expected, text);
  });

  for (const [wanted, servers, reason] of [
    ['192.0.2.2', [a], /an address of node b/],
    ['192.0.2.254', [a], /a router of node a/],
    ['192.0.2.0', [a], /the network address/],
    ['192.0.2.255', [a], /the broadcast address/],
    ['127.0.0.2', [a], /a, b, remote: no own address in a subnet/],
    ['2001:db8::1', [a], /a, b, remote: no own address in a subnet/],
    [address, [remote], /a, b: not chosen .* shoal.routes=true NODE/s],
  ] as const) {
    it(`refuses ${wanted} with ${reason}`, () => {
      assert.throws(() => requireUsableEntryAddress(wanted, [a, b, remote], servers), reason);
    });
  }

  it('makes candidates of the serving nodes on the LAN, also when they are down or drained', () => {
    const lost: ClusterNode = {
      ...b,
      Spec: { ...b.Spec, Availability: 'drain' },
      Status: { ...b.Status, State: 'down' },
    };
    const excluded = { ...node('c', '192.0.2.4'), Spec: { ...a.Spec, Labels: { 'shoal.routes': 'false' } } };
    const settings = settingsOf([a, lost, remote, excluded]);
    assert.deepEqual([...settings.keys()], [a.ID, b.ID]);
    assert.deepEqual(settings.get(b.ID), {
      addresses: [{ address, device: 'eth0', source: '192.0.2.2', peers: ['192.0.2.1'] }],
      is_drained: true,
    });
    assert.equal(settingsOf([a, b], '').size, 0);
  });

  it('limits the candidates to 16, and leaves out nodes that are down first', () => {
    const many = Array.from({ length: 20 }, (_, at) => node(`n${at}`, `192.0.2.${100 + at}`));
    const settings = settingsOf([{ ...a, Status: { ...a.Status, State: 'down' } }, ...many]);
    assert.deepEqual([settings.size, settings.has(a.ID)], [16, false]);
  });

  it('prefers a drained node that answers routes to an active node that does not', () => {
    const setting = settingsOf([a, b]).get(a.ID)!;
    const config = (is_drained: boolean, lacksRoutes: boolean) =>
      keepalivedConfig({ ...setting, is_drained }, { lacksRoutes, heldInSession: [], ...check });
    const configs = [config(false, false), config(true, false), config(false, true), config(true, true)];
    assert.deepEqual(
      configs.map((text) => /priority (\d+)/.exec(text)![1]),
      ['200', '180', '100', '80'],
    );
    assert.deepEqual(addressesIn(configs[0]!), ['192.0.2.10/32 dev eth0']);
  });

  it('prefers the holder that has a session, unless it is less fit', () => {
    const setting = settingsOf([a, b]).get(a.ID)!;
    const priority = (heldInSession: string[], is_drained = false) => {
      const fitness = { lacksRoutes: false, heldInSession, ...check };
      return Number(/priority (\d+)/.exec(keepalivedConfig({ ...setting, is_drained }, fitness))![1]);
    };
    assert.ok(priority([address]) > priority([]));
    assert.equal(priority(['192.0.2.1']), priority([]));
    assert.ok(priority([address], true) < priority([]));
  });

  const holder: HostEntry = { Held: [address], HasKeepalived: true };
  const backup: HostEntry = { Held: [], HasKeepalived: true };
  const bare: HostEntry = { Held: [], HasKeepalived: false };
  const cases: [string, (HostEntry | undefined)[], RegExp][] = [
    ['one holder', [holder, backup], /^$/],
    ['one holder and a node that is down', [holder, undefined], /^$/],
    ['two holders', [holder, holder], /held by a, b at once.*on a: iptables -I INPUT -p 112 -s 192.0.2.2 /s],
    ['an election without a result', [backup, backup], /no holder: the nodes have elected none/],
    ['an unchecked node', [backup, undefined], /no holder, unless it is on b/],
    ['no keepalived', [bare, bare], /does not run on a, b.*on b: apt-get install -y keepalived/s],
    ['no candidate', [], /no node can hold it a, b: not chosen .* --label-rm shoal.routes NODE/],
    ['a single candidate', [holder], /would fail with a, because no other node can hold it b: not chosen/],
  ];
  for (const [title, entries, expected] of cases) {
    it(`doctor describes ${title}`, () => {
      const Hosts = entries.map((Entry, at) => ({ NodeID: [a, b][at]!.ID, Entry }));
      const EntryCandidates = { [address]: Hosts.map(({ NodeID }) => NodeID) };
      const nodes = [a, b].map((node, at) => {
        const Labels = at < entries.length ? {} : { [servesRoutesLabel]: 'false' };
        return { ...node, Spec: { ...node.Spec, Labels } };
      });
      const store = storeWith(nodes, { [entryAddressLabel]: address });
      const problems = [
        ...candidateProblems(store, 0),
        ...checkProblems(store, { ...healthy, Hosts, EntryCandidates }),
      ];
      assert.match(
        problems.map(({ Cause, Remedies }) => [Cause, ...Remedies].join(' ')).join('\n'),
        expected,
      );
    });
  }

  const changes: [string[], string[] | RegExp][] = [
    [['192.0.2.11'], ['fd00::1', '192.0.2.11']],
    [['FD00:0::2'], [address, 'fd00::2']],
    [[''], []],
    [['', 'fd00::1'], ['fd00::1']],
    [[address, ''], [address]],
    [['192.0.2.11', '192.0.2.12'], /takes only one IPv4 address/],
    [['192.0.2.11/24'], /without a prefix length, not "192.0.2.11\/24"/],
    [['192.0.2.11,fd00::2'], /must be one IPv4 or IPv6 address/],
  ];
  for (const [values, expected] of changes) {
    it(`applies the flags ${JSON.stringify(values)} to an address of each family`, () => {
      const change = () => changedEntryAddresses([address, 'fd00::1'], values);
      if (expected instanceof RegExp) assert.throws(change, expected);
      else assert.deepEqual(change(), expected);
    });
  }
});
