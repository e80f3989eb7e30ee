import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import type {
  DesiredDataPlane,
  DesiredNetwork,
  DesiredService,
} from '../../../../agent/network/desired-state.ts';
import type { Ruleset, Table } from '../../../../agent/network/nftables/nft-objects.ts';
import { buildRuleset } from '../../../../agent/network/nftables/ruleset.ts';
import { planLinks } from '../../../../agent/network/overlay/vxlan-links.ts';
import { bothFamilies, proxiedPortsOfMesh } from '../../../../agent/network/proxy/proxied-ports.ts';
import { settingsOf } from '../../../../agent/network/reconcile-plan.ts';
import { traceFromOutside } from '../../../../agent/network/trace/ingress-trace.ts';
import { difference, type Trace, type TraceContext } from '../../../../agent/network/trace/task-trace.ts';
import { desired, endpoint, here, network, service } from '../desired-objects.ts';

const options = { nodeId: here, local: '192.0.2.1' };
const net = 'net4097';
const there = { nodeId: 'node-2', hostname: 'h2' };

/** Returns the trace context of a kernel in which `state` is completely programmed. */
function held(state: DesiredDataPlane): TraceContext {
  const bridges = new Set(state.networks.map(({ vxlanId }) => `shoal${vxlanId}`));
  const actual = {
    ruleset: buildRuleset(state, options),
    links: planLinks(state, bridges, options),
    tunnels: new Map(),
    bridges,
    hairpins: new Map<string, boolean>(),
    settings: settingsOf(state, bridges),
    firewalls: {},
  };
  const proxied = new Map(
    [...proxiedPortsOfMesh(state, options.nodeId)].map(
      ([port, one]) => [port, { ...one, host: bothFamilies }] as const,
    ),
  );
  return { desired: state, actual, options, proxied };
}

/** Returns a state with `web` on port 8080, with one task on this node and one on node 2. */
function state(
  fields: Partial<DesiredService> = {},
  ofNetwork: Partial<DesiredNetwork> = {},
): DesiredDataPlane {
  const ingress = network(4097, {
    subnets: ['10.60.1.0/24', 'fd00:60:1::/64'],
    isIngress: true,
    ...ofNetwork,
  });
  return desired(
    [ingress],
    [
      service('web', {
        ports: [{ name: '', protocol: 'tcp', targetPort: 80, publishedPort: 8080 }],
        endpoints: [
          endpoint(net, '10.60.1.10,fd00:60:1::10', { taskId: 'w1', name: 'web.1' }),
          endpoint(net, '10.60.1.11,fd00:60:1::11', { taskId: 'w2', name: 'web.2', slot: 2, ...there }),
        ],
        ...fields,
      }),
    ],
  );
}

const asked = { port: 8080, protocol: 'tcp', isIpv6: false } as const;

function wordsOf({ steps, ways }: Trace): string[] {
  const all = [
    ...steps,
    ...ways.flatMap((way) => [...way.steps, ...way.targets.flatMap((one) => one.steps)]),
  ];
  return all.map(({ text, breaks }) => `${breaks ? '✘ ' : ''}${text}`);
}

const inet = 'inet shoal';
function withTable(sight: TraceContext, change: (table: Table) => Partial<Table>): TraceContext {
  const table = sight.actual.ruleset.get(inet)!;
  const ruleset: Ruleset = new Map([...sight.actual.ruleset, [inet, { ...table, ...change(table) }]]);
  return { ...sight, actual: { ...sight.actual, ruleset } };
}

describe('a connection trace from outside the cluster', () => {
  it('follows a published port to each task, and says which client address the tasks see', () => {
    const trace = traceFromOutside(asked, held(state()));
    assert.deepEqual(wordsOf(trace), [
      'service web publishes port 8080/tcp',
      'nftables forwards the connection to one of 2 tasks, chosen in turn (chain port_tcp_8080)',
      'stays on this node, on bridge shoal4097',
      'the task sees the address of the client',
      'by vx4097 to h2 (192.0.2.2), UDP port 4789',
      'the task sees the address of this node instead of the client’s',
    ]);
    const addressesOf = (one: Trace) =>
      one.ways.flatMap(({ targets }) => targets.map((each) => each.address));
    assert.deepEqual(addressesOf(trace), ['10.60.1.10', '10.60.1.11']);
    const six = traceFromOutside({ ...asked, isIpv6: true }, held(state()));
    assert.deepEqual(addressesOf(six), ['fd00:60:1::10', 'fd00:60:1::11']);
  });

  it('stops where the engine’s own rules drop the connection, and only for the blocked address family', () => {
    const sight = held(state());
    const closed = { ...sight, actual: { ...sight.actual, closedByEngine: new Set(['ip shoal4097']) } };
    assert.match(
      wordsOf(traceFromOutside(asked, closed)).at(-1) ?? '',
      /^✘ the engine's own rules drop the connection .* shoal4097 .* drain this node/,
    );
    assert.deepEqual(
      traceFromOutside({ ...asked, isIpv6: true }, closed),
      traceFromOutside({ ...asked, isIpv6: true }, sight),
    );
  });

  it('follows a published port to a single task, over IPv4 and IPv6', () => {
    const only = [endpoint(net, '10.60.1.10,fd00:60:1::10', { taskId: 'w1', name: 'web.1' })];
    for (const isIpv6 of [false, true]) {
      const [way] = traceFromOutside({ ...asked, isIpv6 }, held(state({ endpoints: only }))).ways;
      assert.deepEqual(
        way?.targets.map(({ task_id, address }) => [task_id, address]),
        [['w1', isIpv6 ? 'fd00:60:1::10' : '10.60.1.10']],
      );
    }
  });

  it('leads only to tasks on this node when the service asks for local ingress', () => {
    const local = { options: { 'shoal.ingress': 'local' } };
    assert.deepEqual(wordsOf(traceFromOutside(asked, held(state(local)))), [
      'service web publishes port 8080/tcp, only on nodes that run one of its tasks',
      'nftables forwards the connection to a task (chain port_tcp_8080)',
      'stays on this node, on bridge shoal4097',
      'the task sees the address of the client',
    ]);
    const elsewhere = [endpoint(net, '10.60.1.11', { taskId: 'w2', name: 'web.2', ...there })];
    assert.equal(
      wordsOf(traceFromOutside(asked, held(state({ ...local, endpoints: elsewhere })))).at(-1),
      '✘ service web has no healthy task on this node, and shoal.ingress=local: the connection is refused',
    );
  });

  describe('a trace from outside through the agent’s proxy', () => {
    const told = { options: { 'shoal.ingress': 'proxy-protocol' } };
    const lacking = /^the kernel differs from the desired state/;

    it('says that the proxy accepts the connection, and how the task gets the client’s address', () => {
      const header =
        'a PROXY protocol header (version 2) tells the task the address of the client; the connection itself comes from this node';
      for (const isIpv6 of [false, true]) {
        const trace = traceFromOutside({ ...asked, isIpv6 }, held(state(told)));
        assert.deepEqual(wordsOf(trace), [
          'service web publishes port 8080/tcp',
          'the TCP proxy of shoald, not nftables, accepts the connection and forwards it to one of 2 tasks, chosen in turn',
          'stays on this node, on bridge shoal4097',
          header,
          'by vx4097 to h2 (192.0.2.2), UDP port 4789',
          header,
        ]);
      }
      assert.deepEqual(difference(held(state(told))), []);
    });

    it('follows a connection to a task on a node without a mesh, and to tasks with weights', () => {
      const far = endpoint('', '', {
        ...{ taskId: 'w2', name: 'web.2', addresses: {}, weight: 3, ...there },
        host: { address: '192.0.2.2', ports: { '80': 32_001 } },
      });
      const own = endpoint(net, '10.60.1.10', { taskId: 'w1', name: 'web.1', weight: 1 });
      const trace = traceFromOutside(asked, held(state({ ...told, endpoints: [own, far] })));
      const words = wordsOf(trace);
      assert.match(words[1] ?? '', /forwards it to one of 2 tasks, chosen by weight$/);
      assert.equal(words[4], 'to port 32001/tcp of h2 (192.0.2.2), whose engine forwards it');
    });

    it('says where the connection fails when there is no listener, no healthy task, no IPv6, or an outdated rule', () => {
      const sight = held(state(told));
      const silent = { ...sight, proxied: new Map() };
      const silence = wordsOf(traceFromOutside(asked, silent));
      assert.match(silence[0] ?? '', lacking);
      assert.equal(silence.at(-1), '✘ the TCP proxy of shoald does not listen on port 8080/tcp');
      assert.deepEqual(difference(silent), [
        'shoald proxy tcp/8080 to 10.60.1.10:80, 10.60.1.11:80 with a PROXY protocol header',
      ]);
      const nobody = wordsOf(traceFromOutside(asked, held(state({ ...told, endpoints: [] }))));
      assert.match(
        nobody.at(-1) ?? '',
        /^✘ service web has no healthy task: the TCP proxy of shoald .* resets it$/,
      );
      const [entry] = [...sight.proxied.values()];
      const ipv4 = { ...sight, proxied: new Map([['tcp/8080', { ...entry!, host: '0.0.0.0' }]]) };
      assert.match(
        wordsOf(traceFromOutside({ ...asked, isIpv6: true }, ipv4)).at(-1) ?? '',
        /^✘ the TCP proxy of shoald listens on port 8080\/tcp over IPv4 only/,
      );
      const before = held(state());
      const ruled = { ...sight, actual: before.actual };
      const words = wordsOf(traceFromOutside(asked, ruled));
      assert.match(words[0] ?? '', lacking);
      assert.ok(
        words.some((text) => text.startsWith('nftables forwards the connection to one of 2 tasks')),
        words.join('\n'),
      );
      assert.deepEqual(difference({ ...before, proxied: sight.proxied }), ['shoald proxy close tcp/8080']);
    });
  });

  const breaks: [string, RegExp, TraceContext, Partial<typeof asked>?][] = [
    ['nobody publishes it', /^✘ this node has no rule for port 8080\/tcp$/, held(state({ ports: [] }))],
    [
      'nobody stands behind it',
      /^✘ service web has no healthy task: .* refused$/,
      held(state({ endpoints: [] })),
    ],
    [
      'there is no such network',
      /^✘ this node has received no ingress network/,
      held(state({}, { isIngress: false })),
    ],
    [
      'the network has no IPv6',
      /^✘ network network-4097 has no IPv6: /,
      held(state({}, { subnets: ['10.60.1.0/24'] })),
      { isIpv6: true } as object,
    ],
    [
      'no task has an IPv6 address',
      /^✘ chain port_tcp_8080 of table inet shoal forwards nothing over IPv6$/,
      held(state({ endpoints: [endpoint(net, '10.60.1.10')] })),
      { isIpv6: true } as object,
    ],
    [
      'the bridge is gone',
      /^✘ the bridge shoal4097 .* is missing$/,
      (() => {
        const sight = held(state());
        return { ...sight, actual: { ...sight.actual, bridges: new Set<string>() } };
      })(),
    ],
    [
      'the chain that asks was flushed',
      /^✘ the rules for published ports are missing in the kernel/,
      withTable(held(state()), ({ chains }) => ({
        chains: new Map([...chains].filter(([name]) => !name.startsWith('shoal_pre'))),
      })),
    ],
    [
      'the port has no rule',
      /^✘ no rule in the kernel forwards port 8080\/tcp$/,
      withTable(held(state()), ({ collections }) => ({
        collections: new Map([
          ...collections,
          ['shoal_ports', { ...collections.get('shoal_ports')!, elements: new Map() }],
        ]),
      })),
    ],
    [
      'the rule is old',
      /^✘ the managers have sent this node no task with the address 10\.60\.1\.99/,
      withTable(held(state()), ({ chains }) => ({
        chains: new Map([...chains, ['port_tcp_8080', { hook: '', rules: ['dnat ip to 10.60.1.99:80'] }]]),
      })),
    ],
  ];
  for (const [title, expected, sight, fields] of breaks) {
    it(`says where the connection fails: ${title}`, () => {
      const words = wordsOf(traceFromOutside({ ...asked, ...fields }, sight));
      assert.match(words.find((text) => text.startsWith('✘')) ?? 'nothing broke', expected);
    });
  }

  it('reaches exactly the available tasks when the kernel is programmed correctly', async () => {
    const one = fc.record({ isHere: fc.boolean(), isDraining: fc.boolean() });
    await fc.assert(
      fc.property(fc.array(one, { maxLength: 12 }), fc.boolean(), fc.boolean(), (tasks, isLocal, isIpv6) => {
        const endpoints = tasks.map(({ isHere, isDraining }, at) =>
          endpoint(net, `10.60.1.${100 + at},fd00:60:1::${100 + at}`, {
            taskId: `t${at}`,
            nodeId: isHere ? here : 'node-2',
            isDraining,
          }),
        );
        const wants = isLocal ? { 'shoal.ingress': 'local' } : {};
        const trace = traceFromOutside({ ...asked, isIpv6 }, held(state({ endpoints, options: wants })));
        const ended = trace.ways.flatMap(({ targets }) =>
          targets.filter(({ steps }) => !steps.some((step) => step.breaks)).map(({ task_id }) => task_id),
        );
        const serving = endpoints
          .filter(({ isDraining, nodeId }) => !isDraining && (!isLocal || nodeId === here))
          .map(({ taskId }) => taskId);
        assert.deepEqual(ended.sort(), serving.sort());
      }),
    );
  });
});
