import assert from 'node:assert/strict';
import { type DesiredDataPlane, emptyDataPlane, withUpdate } from '../../../agent/network/desired-state.ts';
import { Kernel } from '../../../agent/network/kernel/kernel.ts';
import { hasPrefix } from '../../../agent/network/nftables/nft-objects.ts';
import { parseRuleset, rulesetCommands } from '../../../agent/network/nftables/nft-syntax.ts';
import { buildRuleset } from '../../../agent/network/nftables/ruleset.ts';
import { linkCommands, parseLinks, planLinks } from '../../../agent/network/overlay/vxlan-links.ts';
import {
  parseTunnels,
  planTunnels,
  tunnelAddress,
  tunnelOperations,
} from '../../../agent/network/overlay/wireguard.ts';
import { executePlan, readActual } from '../../../agent/network/plan-executor.ts';
import {
  type ActualDataPlane,
  describeOperation,
  planDataPlane,
} from '../../../agent/network/reconcile-plan.ts';
import { formatHexadecimal } from '../../../proto/syntax/ip-address.ts';
import { desired, here, network, sample } from './desired-objects.ts';
import { NetworkNamespace } from './network-namespace.ts';

const options = { nodeId: here, local: '192.0.2.1' };

const nothingThere: ActualDataPlane = {
  ruleset: new Map(),
  links: { vxlans: new Map(), learned: new Set(), routes: new Set(), addresses: new Set() },
  tunnels: new Map(),
  bridges: new Set(),
  hairpins: new Map(),
  settings: new Map(),
  firewalls: {},
};

describe('the rules of a data plane', () => {
  it('balance a virtual address across the endpoints that are not draining', () => {
    const draining = withEndpoints(sample, (one) => ({ ...one, isDraining: one.nodeId === 'node-2' }));
    const rules = (state: DesiredDataPlane) =>
      buildRuleset(state, options).get('inet shoal')?.chains.get('vip4_4098_idweb')?.rules;
    assert.deepEqual(rules(sample), ['dnat ip to numgen inc mod 2 map { 0 : 10.60.2.10, 1 : 10.60.2.11 }']);
    assert.deepEqual(rules(draining), ['dnat ip to 10.60.2.10']);
  });

  it('give each endpoint a share of connections according to its weight', () => {
    const weighted = (weights: readonly (number | undefined)[]) => {
      let at = 0;
      const state = withEndpoints(sample, (one) => {
        const weight = weights[at++ % weights.length];
        return weight === undefined ? one : { ...one, weight };
      });
      const chains = buildRuleset(state, options).get('inet shoal')?.chains;
      return [chains?.get('vip4_4098_idweb')?.rules, chains?.get('port_tcp_8080')?.rules];
    };
    assert.deepEqual(weighted([9, 1]), [
      ['dnat ip to numgen random mod 10 map { 0-8 : 10.60.2.10, 9 : 10.60.2.11 }'],
      [
        'meta nfproto 2 meta l4proto 6 dnat ip to numgen random mod 10 map { 0-8 : 10.60.1.10 . 80, 9 : 10.60.1.11 . 80 }',
      ],
    ]);
    assert.deepEqual(weighted([undefined, 2])[0], [
      'dnat ip to numgen random mod 3 map { 0 : 10.60.2.10, 1-2 : 10.60.2.11 }',
    ]);
    assert.deepEqual(weighted([7, 7]), weighted([undefined, undefined]), 'equal ones take turns');
  });

  it('reject connections to a virtual address or a port that has no task', () => {
    const table = buildRuleset(sample, options).get('inet shoal');
    const collection = (name: string) => [...(table?.collections.get(name)?.elements.keys() ?? [])];
    assert.deepEqual(collection('shoal_all4'), ['10.60.2.2', '10.60.1.2', '10.60.2.3']);
    assert.deepEqual(collection('shoal_vips4'), ['"shoal4098" . 10.60.2.2', '"shoal4097" . 10.60.1.2']);
    const refused = collection('shoal_published').filter((key) => !collection('shoal_ports').includes(key));
    assert.deepEqual(refused, ['6 . 8081']);
  });

  it('forward a published port only to tasks on this node with shoal.ingress=local', () => {
    const local = {
      ...sample,
      services: sample.services.map((one) => ({ ...one, options: { 'shoal.ingress': 'local' } })),
    };
    const rules = buildRuleset(local, options).get('inet shoal')?.chains.get('port_tcp_8080')?.rules;
    assert.deepEqual(rules, ['meta nfproto 2 meta l4proto 6 dnat ip to 10.60.1.10:80']);
  });

  it('handle only UDP ports with shoal.ingress=proxy-protocol, and leave TCP ports to the proxy', () => {
    const udp = { name: '', protocol: 'udp' as const, targetPort: 53, publishedPort: 5353 };
    const told = {
      ...sample,
      services: sample.services.map((one) => ({
        ...one,
        ports: [...one.ports, udp],
        options: { 'shoal.ingress': 'proxy-protocol' },
      })),
    };
    const table = buildRuleset(told, options).get('inet shoal');
    const keys = (name: string) => [...(table?.collections.get(name)?.elements.keys() ?? [])];
    assert.deepEqual(new Set([...keys('shoal_ports'), ...keys('shoal_published')]), new Set(['17 . 5353']));
    assert.equal(table?.chains.get('port_tcp_8080'), undefined);
  });

  it('write an IPv6 address as a number', () => {
    assert.equal(formatHexadecimal('fd00:60:2::10'), '0xfd000060000200000000000000000010');
    assert.equal(formatHexadecimal('::1'), '0x1');
  });

  it('are updated in order: an object is added before the rules that use it, and removed after those rules', () => {
    const before = buildRuleset(sample, options);
    const after = buildRuleset({ ...sample, services: sample.services.slice(1) }, options);
    const commands = rulesetCommands(before, after);
    assert.ok(
      commands.indexOf(
        'delete element inet shoal shoal_vips4 { "shoal4098" . 10.60.2.2, "shoal4097" . 10.60.1.2 }',
      ) >= 0,
      commands.join('\n'),
    );
    assert.ok(
      commands.indexOf('delete chain inet shoal vip4_4098_idweb') >
        commands.indexOf(
          'delete element inet shoal shoal_vips4 { "shoal4098" . 10.60.2.2, "shoal4097" . 10.60.1.2 }',
        ),
    );
    assert.deepEqual(rulesetCommands(after, after), []);
  });
});

describe('the names of chains and objects', () => {
  it('have a prefix, so that no release of nft mistakes them for keywords', () => {
    const tables = buildRuleset(sample, { ...options, tcpTimeouts: new Map([['established', 60]]) }).values();
    const names = [...tables].flatMap(({ collections, chains }) => [...collections.keys(), ...chains.keys()]);
    assert.deepEqual(
      names.filter((name) => !hasPrefix(name)),
      [],
    );
  });
});

describe('a listing from nft older than 1.0.3', () => {
  it('is parsed into the same sets as a newer listing, although set types are missing and elements are decimal', () => {
    const networks = sample.networks.map((one) => ({ ...one, isEncrypted: one.vxlanId === 4098 }));
    const wanted = buildRuleset({ ...sample, networks }, options);
    const listing = [...wanted].flatMap(([name, { collections, chains }]) => [
      `table ${name} {`,
      ...[...collections].flatMap(([set, { kind, type, elements }]) => {
        const isRaw = type.startsWith('typeof ');
        const keys = [...elements].map(([key, verdict]) => {
          const shown = isRaw ? String(BigInt(key)) : key;
          return verdict === '' ? shown : `${shown} : ${verdict}`;
        });
        const lines = [
          isRaw ? 'type 0' : type,
          ...(keys.length ? [`elements = { ${keys.join(', ')} }`] : []),
        ];
        return [`\t${kind} ${set} {`, ...(type === '' ? [] : lines.map((line) => `\t\t${line}`)), '\t}'];
      }),
      ...[...chains].flatMap(([chain, { hook, rules }]) => [
        `\tchain ${chain} {`,
        ...[hook, ...rules].filter(Boolean).map((line) => `\t\t${line}`),
        '\t}',
      ]),
      '}',
    ]);
    assert.match(listing.join('\n'), /type 0\n\t\telements = \{ 4098 \}/);
    assert.deepEqual(rulesetCommands(parseRuleset(listing.join('\n')), wanted), []);
  });
});

describe('updates from the managers', () => {
  it('replace only the items that they contain, unless they are marked as complete', () => {
    const first = withUpdate(emptyDataPlane, {
      revision: '7',
      complete: true,
      networks: [
        { id: 'a', vxlan_id: 4097 },
        { id: 'b', vxlan_id: 4098 },
      ],
      services: [{ id: 's', endpoints: [{ task_id: 't', addresses: { a: '10.0.0.1,fd00::1' } }] }],
    });
    assert.deepEqual(first.services[0]?.endpoints[0]?.addresses, { a: ['10.0.0.1', 'fd00::1'] });
    const second = withUpdate(first, {
      revision: '8',
      removed_networks: ['a'],
      networks: [{ id: 'b', vxlan_id: 5 }],
    });
    assert.deepEqual(
      second.networks.map(({ id, vxlanId }) => [id, vxlanId]),
      [['b', 5]],
    );
    assert.equal(second.services, first.services);
    assert.deepEqual(withUpdate(second, { revision: '9', complete: true }).services, []);
  });
});

describe('encrypted networks', () => {
  const keys: readonly string[] = [1, 2, 3].map((byte) => Buffer.alloc(32, byte).toString('base64'));
  const state = (announcement: string, isEncrypted = true): DesiredDataPlane =>
    desired(
      [
        network(4098, {
          isEncrypted,
          peers: [
            {
              nodeId: 'node-2',
              hostname: 'h2',
              underlay: '192.0.2.2',
              gateways: [],
              wireguardPublicKey: announcement,
            },
          ],
        }),
      ],
      [],
    );
  const own = [{ slot: 0, key: keys[0]! }] as const;
  const vxlanOf = (given: DesiredDataPlane, withKeys = true) =>
    planLinks(given, new Set(['shoal4098']), {
      local: '192.0.2.1',
      ...(withKeys ? { keys: own } : {}),
    }).vxlans.get('vx4098');

  it('don’t reach other hosts when this node or the peer has no key', () => {
    assert.equal(vxlanOf(state(`0:${keys[1]}`), false), undefined);
    assert.deepEqual(vxlanOf(state(''))?.peers, []);
    assert.deepEqual(vxlanOf(state('not a key'))?.peers, []);
  });

  it('send from this node’s active key to the peer’s first key, and accept both of the peer’s keys', () => {
    const given = state(`1:${keys[2]},0:${keys[1]}`);
    const vxlan = vxlanOf(given);
    assert.equal(vxlan?.device, 'shwg0');
    assert.equal(vxlan?.local, tunnelAddress(keys[0]!));
    assert.deepEqual(vxlan?.peers, [tunnelAddress(keys[2]!)]);
    const tunnel = planTunnels(given, own).get('shwg0');
    assert.deepEqual(
      [...(tunnel?.peers ?? [])].map(([key, { endpoint }]) => [key, endpoint]),
      [
        [keys[2], '192.0.2.2:51841'],
        [keys[1], '192.0.2.2:51840'],
      ],
    );
    assert.deepEqual(tunnelOperations(new Map([['shwg0', tunnel!]]), planTunnels(given, own)), []);
    assert.equal(planTunnels(state('', false), own).size, 0);
  });

  it('reconfigure a tunnel when its MTU or route has changed', () => {
    const given = planTunnels(state(`0:${keys[1]}`), own);
    for (const change of [{ mtu: 1420 }, { isSentFrom: false }]) {
      const actual = new Map([['shwg0', { ...given.get('shwg0')!, ...change }]]);
      assert.deepEqual(
        tunnelOperations(actual, given).map(({ kind }) => kind),
        ['tunnel'],
      );
    }
    const listing = [
      {
        ifname: 'shwg0',
        mtu: 1440,
        addr_info: [{ family: 'inet6', scope: 'global', local: 'fd00::1', metric: 128 }],
      },
    ];
    const { addressOf } = parseLinks({
      links: '',
      neighbours: '',
      routes: '',
      addresses: JSON.stringify(listing),
    });
    const [found] = parseTunnels('shwg0\tprivate\tpublic\t51840\toff', addressOf).values();
    assert.deepEqual([found?.mtu, found?.isSentFrom, found?.address], [1440, true, 'fd00::1']);
  });

  it('drop traffic that bypasses the tunnel, even before the tunnel exists', () => {
    const elements = buildRuleset(state(''), options)
      .get('inet shoal')
      ?.collections.get('shoal_secret')?.elements;
    assert.deepEqual([...(elements?.keys() ?? [])], ['0x1002']);
    assert.equal(planDataPlane(state(''), nothingThere, { ...options, keys: own })[0]?.kind, 'nft');
  });

  it('keep a peer’s previous key when a new leader sends no key for that peer', () => {
    const peers = (key: string) => [
      {
        id: 'a',
        encrypted: true,
        peers: [{ node_id: 'node-2', underlay: '192.0.2.2', wireguard_public_key: key }],
      },
    ];
    const first = withUpdate(emptyDataPlane, { complete: true, networks: peers(`0:${keys[1]}`) });
    const second = withUpdate(first, { complete: true, networks: peers('') });
    assert.equal(second.networks[0]?.peers[0]?.wireguardPublicKey, `0:${keys[1]}`);
  });

  it('delete the learned entries for an address that is no longer a peer', () => {
    const before = planLinks(state(`0:${keys[1]}`), new Set(['shoal4098']), { local: '', keys: own });
    const after = planLinks(state(`1:${keys[2]}`), new Set(['shoal4098']), { local: '', keys: own });
    const entry = `02:00:00:00:00:01 dev vx4098 dst ${tunnelAddress(keys[1]!)}`;
    const { bridge } = linkCommands({ ...before, learned: new Set([entry]) }, after);
    assert.ok(bridge.includes(`fdb del ${entry} self`), bridge.join());
  });
});

describe('a plan that is executed in a real kernel', () => {
  let host: NetworkNamespace;
  let kernel: Kernel;

  before(async function () {
    if (process.getuid?.() !== 0) return this.skip();
    host = await NetworkNamespace.start();
    kernel = new Kernel({ prefix: host.enter });
    await kernel.ip([
      'link add eth0 type veth peer name cable',
      'address add 192.0.2.1/24 dev eth0',
      'link set eth0 up',
      'link add shoal4097 type bridge',
      'link add shoal4098 type bridge',
      'address add 10.60.1.254/24 dev shoal4097',
      'address add 10.60.2.254/24 dev shoal4098',
      'link set shoal4097 up',
      'link set shoal4098 up',
    ]);
    // Drops packets unless a rule accepts them, as a host with an engine does.
    await kernel.run('iptables', ['-P', 'FORWARD', 'DROP']);
    await kernel.nft(['add table ip other', 'add chain ip other mine']);
  });

  after(async () => {
    await host?.end();
  });

  async function reconcile(state: DesiredDataPlane): Promise<string[]> {
    const operations = planDataPlane(state, await readActual(kernel, state), options);
    await executePlan(kernel, operations);
    return operations.flatMap(describeOperation);
  }

  async function rest(state: DesiredDataPlane): Promise<string[]> {
    return planDataPlane(state, await readActual(kernel, state), options).flatMap(describeOperation);
  }

  it('leads to the desired state in one step', async () => {
    assert.notDeepEqual(await reconcile(sample), []);
    assert.deepEqual(await rest(sample), []);
  });

  it('applies each change of the desired state', async () => {
    const draining = withEndpoints(sample, (one) => ({ ...one, isDraining: one.nodeId === 'node-2' }));
    const fewer = { ...sample, services: sample.services.slice(0, 1), networks: sample.networks.slice(0, 1) };
    const otherPeers = {
      ...sample,
      networks: sample.networks.map((one) => ({ ...one, peers: one.peers.slice(0, 1), mtu: 1370 })),
    };
    for (const state of [draining, sample, fewer, otherPeers, sample]) {
      await reconcile(state);
      assert.deepEqual(await rest(state), []);
    }
  });

  it('rewrites source addresses within a bridge only when the kernel lacks br_netfilter', async () => {
    const lacking = { ...options, lacksBridgeFilter: true };
    const plan = async () => planDataPlane(sample, await readActual(kernel, sample), lacking);
    await executePlan(kernel, await plan());
    assert.deepEqual(await plan(), []);
    const chain = () => kernel.run('nft', ['list', 'chain', 'inet', 'shoal', 'shoal_post']);
    assert.match(await chain(), /iifname \. oifname @shoal_same ct status dnat masquerade/);
    await reconcile(sample);
    assert.ok(!(await chain()).includes('@shoal_same'));
  });

  it('keeps conntrack entries of closed and unanswered connections for a second, of half-closed ones for an hour, and uses the host’s timeouts for the rest', async () => {
    for (const established of [86_400, 7_200]) {
      const timed = { ...options, tcpTimeouts: new Map([['established', established]]) };
      const plan = async () => planDataPlane(sample, await readActual(kernel, sample), timed);
      await executePlan(kernel, await plan());
      assert.deepEqual(await plan(), []);
      const listing = await kernel.run('nft', ['list', 'table', 'inet', 'shoal']);
      const [timeouts = '', ...others] = listing.split('ct timeout tcp_').slice(1);
      assert.deepEqual(others, []);
      const ours = ['syn_sent : 1', 'time_wait : 1', 'close : 1', 'close_wait : 3600'];
      for (const words of [`established : ${established}`, ...ours]) {
        assert.match(timeouts, new RegExp(`\\b${words}\\b`));
      }
    }
    await reconcile(sample);
  });

  it('restores what other programs removed or changed', async () => {
    for (const damage of [
      () => kernel.nft(['flush chain inet shoal shoal_pre']),
      () => kernel.nft(['delete element inet shoal shoal_vips4 { "shoal4098" . 10.60.2.2 }']),
      () => kernel.nft(['add rule inet shoal shoal_in drop']),
      () => kernel.nft(['delete table bridge shoal']),
      () => kernel.ip(['link delete vx4097']),
      () => kernel.ip(['link set vx4098 nomaster', 'route del local 10.60.2.2 dev shoal4098']),
      () => kernel.bridge(['fdb del 00:00:00:00:00:00 dev vx4098 dst 192.0.2.3 self permanent']),
      () => kernel.set(new Map([['net/ipv4/conf/shoal4097/route_localnet', '0']])),
      () => kernel.run('iptables', ['-F']),
    ]) {
      await damage();
      assert.notDeepEqual(await reconcile(sample), [], String(damage));
      assert.deepEqual(await rest(sample), [], String(damage));
    }
  });

  it('detects which bridges the engine’s own nftables rules block', async () => {
    const table = 'ip docker-bridges';
    const chains = [
      ['filter-forward-in__shoal4097', 'counter drop comment "UNPUBLISHED PORT DROP"'],
      ['filter-forward-in__shoal4098', 'counter accept comment "UNPROTECTED"'],
      ['filter-forward-out__shoal4097', 'counter accept comment "OUTGOING"'],
    ];
    await kernel.nft([
      `add table ${table}`,
      ...chains.flatMap(([name, last]) => [
        `add chain ${table} ${name}`,
        `add rule ${table} ${name} ct state established,related counter accept`,
        `add rule ${table} ${name} ${last}`,
      ]),
    ]);
    assert.deepEqual((await readActual(kernel, sample)).closedByEngine, new Set(['ip shoal4097']));
    await kernel.nft([`delete table ${table}`]);
    assert.deepEqual((await readActual(kernel, sample)).closedByEngine, new Set());
  });

  it('removes all of Shoal’s configuration, and nothing else', async () => {
    await reconcile(emptyDataPlane);
    assert.deepEqual(await rest(emptyDataPlane), []);
    const listing = await kernel.run('nft', ['list', 'ruleset']);
    assert.ok(!listing.includes('shoal'), listing);
    assert.ok(listing.includes('table ip other'));
    assert.ok(!(await kernel.run('ip', ['link'])).includes('vx40'));
    assert.deepEqual(parseRuleset(listing), new Map());
  });
});

function withEndpoints(
  state: DesiredDataPlane,
  change: (
    one: DesiredDataPlane['services'][number]['endpoints'][number],
  ) => DesiredDataPlane['services'][number]['endpoints'][number],
): DesiredDataPlane {
  return {
    ...state,
    services: state.services.map((one) => ({ ...one, endpoints: one.endpoints.map(change) })),
  };
}
