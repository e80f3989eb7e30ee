/**
 * The nftables rules for a desired state: virtual addresses, the routing mesh, isolation of networks, and
 * protection of vxlan. Pure.
 *
 * There are two tables. `inet shoal` rewrites destination addresses before the engine's own rules see the
 * packet; established connections keep their destination through conntrack. `bridge shoal` is in bridge-rules.ts.
 *
 * Rules are written as nft lists them (numbers instead of names), so that they can be compared with the
 * kernel's.
 */

import { addressProbeBytes, addressProbePort, dnsServerPort } from '../../../proto/options/ports.ts';
import { isIpv6 } from '../../../proto/syntax/ip-address.ts';
import {
  addressesOn,
  bridgeName,
  type DesiredDataPlane,
  type DesiredNetwork,
  type DesiredService,
  ingressNetworks,
  nameserversOf,
  type PublishedPort,
  peersWithChoice,
} from '../desired-state.ts';
import { tunnelPattern } from '../overlay/wireguard.ts';
import { isForOwnTasks, isProxied } from '../proxy/proxied-ports.ts';
import { bridgeRules } from './bridge-rules.ts';
import { replyRules, returningNodes } from './client-address-rules.ts';
import { confinementRules } from './confinement-rules.ts';
import { type TcpTimeouts, timeoutsOf } from './conntrack-timeouts.ts';
import { keepsTasksApart, separationRules } from './ingress-rules.ts';
import { contactRule, memberRules, vxlanIdField, vxlanIdOf } from './member-rules.ts';
import {
  bridgeTable,
  type Chain,
  hook,
  inetTable,
  type NftObject,
  type Ruleset,
  setOf,
  type Table,
} from './nft-objects.ts';

export interface RulesetOptions {
  readonly nodeId: string;
  /** Whether the kernel lacks br_netfilter, so that packets between two ports of a bridge bypass the IP rules. */
  readonly lacksBridgeFilter?: boolean;
  /** Whether the kernel lacks conntrack zones. It would refuse the whole ruleset for one rule that names a zone. */
  readonly lacksZones?: boolean;
  /** How long the host tracks a connection in each state. Absent when the kernel does not support custom timeouts. */
  readonly tcpTimeouts?: TcpTimeouts;
}

/** Names of the counters for forwarded connections, and for dropped or rejected packets. */
export const counters = {
  /** All new connections to a virtual address or a published port. */
  sentOn: 'shoal_sent_on',
  /** New connections to a virtual address only. */
  sentOnVirtual: 'shoal_sent_on_virtual',
  /** Vxlan packets from hosts that are not peers on their network. */
  strangers: 'shoal_strangers',
  /** Packets of encrypted networks outside of a tunnel. */
  unencrypted: 'shoal_unencrypted',
  /** Packets that cross from one network into another, go from task to task on the ingress network, or leave an internal network. */
  isolated: 'shoal_isolated',
  /** Packets to a virtual address or published port without a task, or to a network that the client is not attached to. */
  refused: 'shoal_refused',
} as const;

function counted(name: (typeof counters)[keyof typeof counters]): string {
  return `counter name "${name}"`;
}

const portType = 'inet_proto . inet_service';
const tcpNumber = 6;
const udpNumber = 17;
/** Two match expressions in nft's numeric form: a neighbour solicitation, and a connection whose destination was rewritten. */
const solicitation = 'icmpv6 type 135';
const isRewritten = 'ct status 0x20';
const isSentOn = `oifname "shoal*" ${isRewritten}`;
/** Matches the connections that another node has forwarded with the client's address (client-address-rules.ts). */
const isFromOtherNode = 'oifname "shoal*" ct original zone != 0';
/** Matches the conntrack states "established" and "related". */
const isOfConnection = 'ct state 0x2,0x4';
/** The payload size of a `shoal doctor` probe. It is too small for an Ethernet frame, so a probe can't inject traffic into a network. */
export const portProbeBytes = 12;
export const isPortProbe = `udp length ${8 + portProbeBytes}`;
const isLocalAddress = 'fib daddr type 2';
/** Matches only new connections. The host may send its own requests from a published port, and the replies must pass. */
const toPublished = `ct state 0x8 ${isLocalAddress} meta l4proto . th dport @shoal_published`;
/** Masquerades packets within a bridge. Otherwise the reply would bypass the rules, and the client would see an unexpected source address. */
const translatesAll = `iifname . oifname @shoal_same ${isRewritten} masquerade`;
/**
 * Packets from ::1 can't leave the host, even with a rewritten source address. Connections to ::1 are therefore not forwarded, so
 * they are refused immediately instead of timing out.
 */
const notFromItself = 'ip6 daddr ::1 return';
/**
 * The priority of a second chain, which catches new connections that the first chain did not forward. While the rules are replaced, a packet in flight
 * is still checked against the old rules, but their address map is already empty. When the packet reaches the second chain, the new rules are in force.
 * Without this chain, about 10 of 300,000 connections were refused while a rule was replaced 50 times a second.
 */
const secondPriority = -105;
/**
 * Drops this host's ICMP "host unreachable" errors, so that a client can reach another task when a node is lost. The kernel sends that error when ARP
 * finds no task, and it would fail the client's connection. Without the error, the client retransmits its SYN instead.
 */
const keepsRetrying = ['icmp type 3 icmp code 1', 'icmpv6 type 1 icmpv6 code 3'].map(
  (unreachable) =>
    `${unreachable} ${isRewritten} ct protocol ${tcpNumber} ct protocol . ct original proto-dst @shoal_published drop`,
);
/**
 * Drops packets that a neighbour sends to this host's loopback range. The kernel's own check is not enough, because it is disabled on the ingress
 * bridge. It also runs after our rules (or the rules of an engine before 28) have sent the packet to a task.
 */
const loopbackGuard = 'iifname != "lo" ip daddr 127.0.0.0/8 drop';
/** The nft expression for a packet's destination, for IPv4 and IPv6. It matches the keys in the sets of address-bound ports. */
const destinationOf = ['ip daddr . meta l4proto . th dport', 'ip6 daddr . meta l4proto . th dport'] as const;
const boundSets = ['@shoal_bound4', '@shoal_bound6'] as const;
const verdictOfPort = 'meta l4proto . th dport vmap @shoal_ports';
/** These rules come before the rules for published ports, because a service may publish port 53. */
const toDnsServer = ['udp', 'tcp'].map(
  (protocol) => `iifname . ip daddr @shoal_dns ${protocol} dport 53 redirect to :${dnsServerPort}`,
);

interface Draft {
  /** Virtual addresses, keyed by incoming bridge and address, so that clients on other networks can't use them. */
  readonly vips: readonly [Map<string, string>, Map<string, string>];
  readonly allVips: readonly [Map<string, string>, Map<string, string>];
  readonly ports: Map<string, string>;
  /** All published ports, including those without a task. */
  readonly published: Map<string, string>;
  /** The published ports that are bound to specific addresses. `boundTo` lists the same ports with each address. */
  readonly bound: Map<string, string>;
  readonly boundTo: readonly [Map<string, string>, Map<string, string>];
  /** The addresses of this node's tasks that are behind a virtual address, as pairs of identical source and destination. */
  readonly self: readonly [Map<string, string>, Map<string, string>];
  /** The ingress addresses of the tasks whose node can't send replies back through this node. */
  readonly masqueraded: readonly [Map<string, string>, Map<string, string>];
  readonly chains: Map<string, Chain>;
}

/** Whether the base chains look up incoming connections in a map of verdicts: `shoal_vips4`, `shoal_vips6` or `shoal_ports`. */
export function isLookedUp(table: Table | undefined, map: string): boolean {
  const chains = ['shoal_pre', 'shoal_pre_again'].map((name) => table?.chains.get(name));
  return chains.some((chain) => chain?.rules.some((rule) => rule.endsWith(`vmap @${map}`)) === true);
}

/** Builds the tables for the desired state. There are no tables when the node has no networks. */
export function buildRuleset(desired: DesiredDataPlane, options: RulesetOptions): Ruleset {
  if (desired.networks.length === 0) return new Map();
  const draft: Draft = {
    vips: [new Map(), new Map()],
    allVips: [new Map(), new Map()],
    ports: new Map(),
    published: new Map(),
    bound: new Map(),
    boundTo: [new Map(), new Map()],
    self: [new Map(), new Map()],
    masqueraded: [new Map(), new Map()],
    chains: new Map(),
  };
  const vxlanIds = new Map(desired.networks.map(({ id, vxlanId }) => [id, vxlanId]));
  const ingress = ingressNetworks(desired);
  const returning = new Map(ingress.map((network) => [network, returningNodes(network)]));
  for (const service of desired.services) {
    for (const network of service.networks) {
      const vxlanId = vxlanIds.get(network.networkId);
      if (vxlanId === undefined) continue;
      for (const address of network.virtualAddresses) {
        addVirtualAddress(draft, service, network.networkId, vxlanId, address, options);
      }
    }
    if (ingress.length === 0) continue;
    const ports = service.ports.filter((port) => !isProxied(service, port));
    for (const port of ports) addPort(draft, service, ingress, port, options);
    for (const endpoint of ports.length > 0 ? service.endpoints : []) {
      const { nodeId } = endpoint;
      const oneWay = ingress.filter((one) => nodeId !== options.nodeId && !returning.get(one)!.has(nodeId));
      for (const one of addressesOn(endpoint, oneWay)) draft.masqueraded[familyOf(one)].set(one, '');
    }
  }
  return new Map([
    [inetTable, inetRules(draft, desired, options)],
    [
      bridgeTable,
      bridgeRules(
        desired,
        draft.allVips.map((addresses) => [...addresses.keys()]),
      ),
    ],
  ]);
}

/** Returns 0 for IPv4 and 1 for IPv6, which is the index into the pairs of maps in a Draft. */
function familyOf(address: string): 0 | 1 {
  return isIpv6(address) ? 1 : 0;
}

interface Backend {
  readonly address: string;
  readonly weight: number;
}

/** Returns the service's backends in one address family that accept new connections, in a stable order. */
function backends(
  service: DesiredService,
  networks: readonly { id: string }[],
  family: 0 | 1,
  onlyNodeId?: string,
): Backend[] {
  return service.endpoints
    .filter(({ isDraining, nodeId }) => !isDraining && (onlyNodeId === undefined || nodeId === onlyNodeId))
    .flatMap((one) => addressesOn(one, networks).map((address) => ({ address, weight: one.weight ?? 1 })))
    .filter(({ address }) => familyOf(address) === family)
    .sort((one, other) => (one.address < other.address ? -1 : 1));
}

function addVirtualAddress(
  draft: Draft,
  service: DesiredService,
  networkId: string,
  vxlanId: number,
  address: string,
  options: RulesetOptions,
): void {
  const family = familyOf(address);
  const addresses = backends(service, [{ id: networkId }], family);
  for (const endpoint of service.endpoints) {
    if (endpoint.nodeId !== options.nodeId) continue;
    for (const own of endpoint.addresses[networkId] ?? []) {
      if (familyOf(own) === family) draft.self[family].set(`${own} . ${own}`, '');
    }
  }
  draft.allVips[family].set(address, '');
  if (addresses.length === 0) return;
  const name = `vip${family === 0 ? 4 : 6}_${vxlanId}_${service.id}`;
  draft.chains.set(name, { hook: '', rules: [rewrite(family, addresses)] });
  draft.vips[family].set(`"${bridgeName({ vxlanId })}" . ${address}`, `goto ${name}`);
}

function addPort(
  draft: Draft,
  service: DesiredService,
  ingress: readonly DesiredNetwork[],
  port: PublishedPort,
  { nodeId }: RulesetOptions,
): void {
  const isLocalOnly = isForOwnTasks(service);
  const protocol = port.protocol === 'udp' ? udpNumber : tcpNumber;
  const key = `${protocol} . ${port.publishedPort}`;
  if (port.address !== undefined) {
    draft.bound.set(key, '');
    draft.boundTo[familyOf(port.address)].set(`${port.address} . ${key}`, '');
  }
  const rules: string[] = [];
  for (const family of [0, 1] as const) {
    if (family === 1 && port.isIpv4Only) continue;
    const addresses = backends(service, ingress, family, isLocalOnly ? nodeId : undefined);
    const match =
      port.address === undefined
        ? `meta nfproto ${family === 0 ? 2 : 10}`
        : `${destinationOf[family]} ${boundSets[family]}`;
    if (addresses.length > 0)
      rules.push(`${match} meta l4proto ${protocol} ${rewrite(family, addresses, port.targetPort)}`);
  }
  draft.published.set(key, '');
  if (rules.length === 0) return;
  const name = `port_${port.protocol}_${port.publishedPort}`;
  draft.chains.set(name, { hook: '', rules });
  draft.ports.set(key, `goto ${name}`);
}

/**
 * Returns the rule that sends a new connection to one of `all`. It uses round robin, or a weighted random choice when the weights
 * differ.
 */
function rewrite(family: 0 | 1, all: readonly Backend[], port?: number): string {
  const verb = family === 0 ? 'dnat ip to' : 'dnat ip6 to';
  const [only] = all;
  if (all.length === 1 && only !== undefined) {
    if (port === undefined) return `${verb} ${only.address}`;
    return `${verb} ${family === 0 ? only.address : `[${only.address}]`}:${port}`;
  }
  const behind = port === undefined ? '' : ` . ${port}`;
  const isEven = all.every(({ weight }) => weight === only?.weight);
  let next = 0;
  const list = all.map(({ address, weight }) => {
    const first = next;
    next += isEven ? 1 : weight;
    return `${next - first === 1 ? first : `${first}-${next - 1}`} : ${address}${behind}`;
  });
  return `${verb} numgen ${isEven ? 'inc' : 'random'} mod ${next} map { ${list.join(', ')} }`;
}

/** The sets and maps whose elements come from the services. */
function serviceCollections(draft: Draft): [string, NftObject][] {
  return [
    ['shoal_vips4', { kind: 'map', type: 'type ifname . ipv4_addr : verdict', elements: draft.vips[0] }],
    ['shoal_vips6', { kind: 'map', type: 'type ifname . ipv6_addr : verdict', elements: draft.vips[1] }],
    ['shoal_all4', { kind: 'set', type: 'type ipv4_addr', elements: draft.allVips[0] }],
    ['shoal_all6', { kind: 'set', type: 'type ipv6_addr', elements: draft.allVips[1] }],
    ['shoal_ports', { kind: 'map', type: `type ${portType} : verdict`, elements: draft.ports }],
    ['shoal_published', { kind: 'set', type: `type ${portType}`, elements: draft.published }],
    ['shoal_bound', { kind: 'set', type: `type ${portType}`, elements: draft.bound }],
    ['shoal_bound4', { kind: 'set', type: `type ipv4_addr . ${portType}`, elements: draft.boundTo[0] }],
    ['shoal_bound6', { kind: 'set', type: `type ipv6_addr . ${portType}`, elements: draft.boundTo[1] }],
    ['shoal_self4', { kind: 'set', type: 'type ipv4_addr . ipv4_addr', elements: draft.self[0] }],
    ['shoal_self6', { kind: 'set', type: 'type ipv6_addr . ipv6_addr', elements: draft.self[1] }],
    ['shoal_masqueraded4', { kind: 'set', type: 'type ipv4_addr', elements: draft.masqueraded[0] }],
    ['shoal_masqueraded6', { kind: 'set', type: 'type ipv6_addr', elements: draft.masqueraded[1] }],
  ];
}

function inetRules(draft: Draft, desired: DesiredDataPlane, options: RulesetOptions): Table {
  const { lacksBridgeFilter, lacksZones = false, tcpTimeouts } = options;
  const timeouts = timeoutsOf(tcpTimeouts);
  const port = desired.dataPathPort;
  const tunnelled = timeouts.vxlan.map((words) => `udp dport ${port} ${words}`);
  const underlays = desired.networks.flatMap(({ peers }) =>
    peers.flatMap((peer) => peer.addresses ?? peer.underlay),
  );
  const probes = addressProbeRules(desired);
  const peersOf = (family: 0 | 1) => underlays.filter((address) => familyOf(address) === family);
  const ingress = ingressNetworks(desired);
  const bridges = desired.networks.map((network) => `"${bridgeName(network)}"`);
  const encryptedIds = desired.networks.filter(({ isEncrypted }) => isEncrypted).map(vxlanIdOf);
  const members = memberRules(desired.networks, `${counted(counters.strangers)} drop`);
  const apart = keepsTasksApart(ingress)
    ? separationRules(ingress, `${counted(counters.isolated)} drop`, { lacksZones })
    : undefined;
  const replies = ingress.length > 0 && !lacksZones ? replyRules(ingress) : undefined;
  const confinement = confinementRules(desired, counted(counters.isolated));
  const ownPairs = bridges.map((bridge) => `${bridge} . ${bridge}`);
  const nameservers = desired.networks.flatMap((network) =>
    nameserversOf(network).map((address) => `"${bridgeName(network)}" . ${address}`),
  );
  const collections = new Map<string, NftObject>([
    ...serviceCollections(draft),
    ['shoal_peers4', setOf('type ipv4_addr', peersOf(0))],
    ['shoal_peers6', setOf('type ipv6_addr', peersOf(1))],
    ['shoal_secret', setOf(`typeof ${vxlanIdField}`, encryptedIds)],
    ['shoal_same', setOf('type ifname . ifname', ownPairs)],
    ['shoal_dns', setOf('type ifname . ipv4_addr', nameservers)],
    ...Object.values(counters).map(
      (name) => [name, { kind: 'counter', type: '', elements: new Map() }] as const,
    ),
    ...timeouts.collections,
    ...members.sets,
    ...confinement.sets,
    ...(apart?.sets ?? []),
  ]);
  // The task's node needs its entry for the replies as long as the node of entry does.
  const tracked = [isSentOn, ...(replies ? [isFromOtherNode] : [])];
  // The counting rules come first, because a masquerade ends the chain.
  const post = [
    ...countingRules(),
    ...tracked.flatMap((match) => timeouts.tcp.map((words) => `${match} meta l4proto ${tcpNumber} ${words}`)),
    ...(lacksBridgeFilter ? [translatesAll] : []),
    ...sourceRules(ingress),
  ];
  const published = `${isLocalAddress} ${verdictOfPort}`;
  // Retry only if the kernel supports the short timeouts. Without them, a retransmitted SYN would go to the same task, so failing early is better.
  const retried = timeouts.tcp.length > 0 ? keepsRetrying : [];
  const destinations = [
    ...toDnsServer,
    ...probes.redirect,
    'iifname . ip daddr vmap @shoal_vips4',
    'iifname . ip6 daddr vmap @shoal_vips6',
    published,
  ];
  const arriving = [...tunnelled, confinement.input, ...refusalRules()];
  const through = [confinement.forward, ...(apart?.jumps ?? []), ...isolationRules(desired.networks)];
  const leaving = [dropUnencrypted('oifname', port), contactRule, ...retried];
  const chains = new Map<string, Chain>([
    // This chain runs before connection tracking, because a packet from an unknown host must not create a conntrack entry.
    ['shoal_guard', { hook: hook('filter', 'prerouting', -300), rules: guardRules(port, probes.guard) }],
    ['shoal_members', { hook: '', rules: members.rules }],
    ['shoal_confine', { hook: '', rules: confinement.rules }],
    ['shoal_leave', { hook: hook('filter', 'output', -300), rules: leaving }],
    ['shoal_pre', { hook: hook('nat', 'prerouting', -110), rules: destinations }],
    ['shoal_pre_again', { hook: hook('nat', 'prerouting', secondPriority), rules: destinations }],
    ['shoal_out', { hook: hook('nat', 'output', -110), rules: [...tunnelled, notFromItself, published] }],
    ['shoal_out_again', { hook: hook('nat', 'output', secondPriority), rules: [notFromItself, published] }],
    ['shoal_post', { hook: hook('nat', 'postrouting', 90), rules: post }],
    ['shoal_in', { hook: hook('filter', 'input', -10), rules: arriving }],
    ['shoal_through', { hook: hook('filter', 'forward', -10), rules: through }],
    ...draft.chains,
    ...(replies?.zoneChains ?? []),
  ]);
  if (apart) chains.set('shoal_apart', { hook: '', rules: apart.rules });
  if (replies) {
    collections.set('shoal_zones', replies.zones);
    chains.set('shoal_track', { hook: hook('filter', 'prerouting', -290), rules: replies.track });
    chains.set('shoal_mark', { hook: hook('filter', 'prerouting', -140), rules: replies.mark });
  }
  return { collections, chains };
}

/** Returns the rules for the probes of overlay/peer-addresses.ts. A peer also tries paths on which its address is unknown, so those drops are not counted. */
function addressProbeRules(desired: DesiredDataPlane): { guard: string[]; redirect: string[] } {
  if (peersWithChoice(desired).length === 0) return { guard: [], redirect: [] };
  const isProbe = `udp dport ${desired.dataPathPort} udp length ${8 + addressProbeBytes}`;
  return {
    guard: [`${isProbe} ip saddr != @shoal_peers4 drop`],
    redirect: [`${isProbe} ${isLocalAddress} ip saddr @shoal_peers4 redirect to :${addressProbePort}`],
  };
}

function guardRules(port: number, addressProbes: readonly string[]): string[] {
  return [
    loopbackGuard,
    dropUnencrypted('iifname', port),
    // WireGuard has verified the sender of packets from a tunnel.
    `iifname "${tunnelPattern}" udp dport ${port} goto shoal_members`,
    `iifname "${tunnelPattern}" ${counted(counters.strangers)} drop`,
    // Port probes are accepted from any host, because nodes test the port before they share a network.
    `udp dport ${port} ${isPortProbe} accept`,
    ...addressProbes,
    `udp dport ${port} ip saddr != @shoal_peers4 ${counted(counters.strangers)} drop`,
    `udp dport ${port} ip6 saddr != @shoal_peers6 ${counted(counters.strangers)} drop`,
    `udp dport ${port} goto shoal_members`,
  ];
}

/** Drops packets of encrypted networks that are outside a tunnel. Such packets should never occur. */
function dropUnencrypted(side: 'iifname' | 'oifname', port: number): string {
  return `${side} != "${tunnelPattern}" udp dport ${port} ${vxlanIdField} @shoal_secret ${counted(counters.unencrypted)} drop`;
}

/** Returns the rules that count forwarded connections. Each connection passes them exactly once. */
function countingRules(): string[] {
  return [
    `${isSentOn} ${counted(counters.sentOn)}`,
    `${isSentOn} ct original ip daddr @shoal_all4 ${counted(counters.sentOnVirtual)}`,
    `${isSentOn} ct original ip6 daddr @shoal_all6 ${counted(counters.sentOnVirtual)}`,
  ];
}

/**
 * Rewrites the source address of the connections whose replies would otherwise not pass this node: from a task to itself, from a task or the loopback
 * range to a published port, and to a node that can't send replies back.
 */
function sourceRules(ingress: readonly DesiredNetwork[]): string[] {
  const inside = ['127.0.0.0/8', ...ingress.flatMap(({ subnets }) => subnets)];
  const toTasks = ingress.map((network) => `oifname "${bridgeName(network)}" ${isRewritten}`);
  return [
    `${isRewritten} ip saddr . ip daddr @shoal_self4 masquerade`,
    `${isRewritten} ip6 saddr . ip6 daddr @shoal_self6 masquerade`,
    ...toTasks.flatMap((toTask) => [
      `${toTask} ip daddr @shoal_masqueraded4 masquerade`,
      `${toTask} ip6 daddr @shoal_masqueraded6 masquerade`,
      ...inside.map((subnet) => `${toTask} ${isIpv6(subnet) ? 'ip6' : 'ip'} saddr ${subnet} masquerade`),
    ]),
  ];
}

/**
 * Isolates the networks. All packets within a network pass, except on the ingress network. Only connections that our tables forwarded may enter a network, and nothing may leave an
 * internal network. The engine also isolates its bridges, but its rules differ, and Engine 20.10 does not isolate IPv6.
 */
function isolationRules(networks: readonly DesiredNetwork[]): string[] {
  const internal = networks.filter(({ isInternal }) => isInternal).map(bridgeName);
  return [
    'iifname . oifname @shoal_same accept',
    ...internal.map((bridge) => `iifname "${bridge}" ${counted(counters.isolated)} drop`),
    `${isOfConnection} accept`,
    `${isRewritten} accept`,
    `oifname "shoal*" ${counted(counters.isolated)} drop`,
  ];
}

/**
 * Rejects connections to a virtual address that were not forwarded, because the service has no task or the client is not on its
 * network. Otherwise the host's own listeners would get them. Neighbour solicitations pass.
 *
 * Also rejects unforwarded connections to published ports. Otherwise the socket that reserves the port (port-reservations.ts)
 * would accept and then close them, for example over IPv6 when the ingress network has no IPv6. A port that is bound to one
 * address stays available to other programs on the host's other addresses.
 */
function refusalRules(): string[] {
  const refused = counted(counters.refused);
  return [
    `${solicitation} accept`,
    `ip daddr @shoal_all4 meta l4proto 6 ${refused} reject with tcp reset`,
    `ip daddr @shoal_all4 ${refused} reject with icmp 3`,
    `ip6 daddr @shoal_all6 meta l4proto 6 ${refused} reject with tcp reset`,
    `ip6 daddr @shoal_all6 ${refused} reject with icmpv6 4`,
    ...([0, 1] as const).map(
      (family) =>
        `meta l4proto . th dport @shoal_bound ${destinationOf[family]} != ${boundSets[family]} accept`,
    ),
    `${toPublished} meta l4proto 6 ${refused} reject with tcp reset`,
    `${toPublished} ${refused} reject`,
  ];
}
