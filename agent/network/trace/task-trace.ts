/**
 * Traces the path of a connection from a task on this node, using the DNS answers and the kernel's rules and interfaces. Pure. In: the connection, and
 * the node's desired and actual state. Out: a description of each step, and for each address the tasks that the connection may reach. A path ends at the
 * first step that fails. If the path leads to another node, that node continues the trace (arrival-trace.ts).
 */
import type { TraceTarget } from '../../../proto/generated/shoal/v1/TraceTarget.ts';
import { isIpv6 } from '../../../proto/syntax/ip-address.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import {
  bridgeName,
  type DesiredDataPlane,
  type DesiredNetwork,
  type Endpoint,
  vxlanName,
} from '../desired-state.ts';
import { DnsZone } from '../dns/dns-zone.ts';
import { inetTable } from '../nftables/nft-objects.ts';
import { isLookedUp } from '../nftables/ruleset.ts';
import { planLinks } from '../overlay/vxlan-links.ts';
import { decodePublicKeys, tunnelAddress } from '../overlay/wireguard.ts';
import { type ListeningPort, proxiedPortsOfMesh, proxyDifference } from '../proxy/proxied-ports.ts';
import {
  type ActualDataPlane,
  describeOperation,
  type PlanOptions,
  planDataPlane,
} from '../reconcile-plan.ts';

/** A node's desired and actual state. The desired state excludes the ports that the node can't use. */
export interface TraceContext {
  readonly desired: DesiredDataPlane;
  readonly actual: ActualDataPlane;
  readonly options: PlanOptions;
  /** The published ports that the agent's proxy listens on. */
  readonly proxied: ReadonlyMap<string, ListeningPort>;
}

export interface Step {
  readonly text: string;
  /** Whether the connection fails at this step. */
  readonly breaks: boolean;
}

export interface Connection {
  /** The task's addresses by network id, without prefix. */
  readonly addresses: ReadonlyMap<string, readonly string[]>;
  readonly name: string;
  /** Whether to use the name's IPv6 addresses instead of the IPv4 ones. */
  readonly isIpv6: boolean;
}

/** A task that a connection may reach. Its id, name and node are empty when no known task has the address. */
export interface Target extends Required<TraceTarget> {
  steps: Step[];
}

/** The steps of a connection to one address, and the tasks that it may then reach. */
export interface TracePath {
  readonly steps: Step[];
  readonly targets: Target[];
}

export interface Trace {
  readonly steps: Step[];
  readonly ways: (TracePath & { readonly address: string })[];
}

export const passingStep = (text: string): Step => ({ text, breaks: false });
export const brokenStep = (text: string): Step => ({ text, breaks: true });
export const brokenPath = (text: string): TracePath => ({ steps: [brokenStep(text)], targets: [] });

/** Traces this node's part of a connection from one of its tasks. */
export function traceFrom(connection: Connection, context: TraceContext): Trace {
  const { desired } = context;
  const networks = desired.networks.filter(({ id }) => connection.addresses.has(id));
  if (networks.length === 0) {
    return {
      steps: [brokenStep('this node has not received the task’s networks from the managers yet')],
      ways: [],
    };
  }
  const { step, found } = resolve(connection, context);
  return {
    steps: [...driftWarning(context), step],
    ways: found.map((one) => ({ address: one.address, ...pathTo(one, connection, context) })),
  };
}

/** Describes the operations of the next reconciliation, one per line. */
export function difference({ desired, actual, options, proxied }: TraceContext): string[] {
  return [
    ...planDataPlane(desired, actual, options).flatMap(describeOperation),
    ...proxyDifference(proxiedPortsOfMesh(desired, options.nodeId), proxied),
  ];
}

/** Returns a warning step when the actual state differs from the desired state. */
export function driftWarning(context: TraceContext): Step[] {
  return difference(context).length > 0
    ? [
        passingStep(
          `the kernel differs from the desired state: "${shoal} network diff" shows what is missing`,
        ),
      ]
    : [];
}

interface Found {
  readonly address: string;
  readonly network: DesiredNetwork;
  /** The service that owns this virtual address. Undefined for a task's own address. */
  readonly serviceName: string | undefined;
}

/** Resolves the name as this node's DNS server does for the task. */
function resolve(
  { addresses, name, isIpv6: wantsIpv6 }: Connection,
  { desired }: TraceContext,
): { step: Step; found: Found[] } {
  const names = new DnsZone();
  names.follow(desired);
  const isSource = (task: Endpoint) =>
    [...addresses].some(([networkId, list]) => task.addresses[networkId]?.some((one) => list.includes(one)));
  const stack = desired.services.find(({ endpoints }) => endpoints.some(isSource))?.stack ?? '';
  names.setContainers('tasks', [{ addresses: Object.fromEntries(addresses), nameservers: [], stack }]);
  const type = wantsIpv6 ? 'AAAA' : 'A';
  const answers = [...addresses].flatMap(([networkId, list]) =>
    list.map((address) => names.answer({ name, type }, { networkId, address })),
  );
  const addressesFound = new Set(
    answers.flatMap((answer) =>
      answer.kind === 'records' ? answer.records.flatMap((one) => ('address' in one ? one.address : [])) : [],
    ),
  );
  const found = [...addressesFound].flatMap((address) => locate(address, addresses, desired));
  const family = wantsIpv6 ? 'IPv6' : 'IPv4';
  if (found.length === 0) {
    const isKnown = answers.some(({ kind }) => kind === 'none');
    const text = isKnown
      ? `the name ${name} has no ${family} address on the task’s networks`
      : `no service, alias or task on the task’s networks has the name ${name}: the query is forwarded to the host’s own DNS servers`;
    return { step: brokenStep(text), found };
  }
  const words = found.map(({ address, network, serviceName }) =>
    serviceName === undefined
      ? `${address}, a task’s own address on network ${network.name}`
      : `${address}, the virtual address of service ${serviceName} on network ${network.name}`,
  );
  return { step: passingStep(`the name ${name} is ${words.join('; ')}`), found };
}

function locate(
  address: string,
  own: Connection['addresses'],
  { networks, services }: DesiredDataPlane,
): Found[] {
  return networks
    .filter(({ id }) => own.has(id))
    .flatMap((network) => {
      const service = services.find((one) =>
        one.networks.some(
          ({ networkId, virtualAddresses }) => networkId === network.id && virtualAddresses.includes(address),
        ),
      );
      const isTask = endpointAt(services, network.id, address) !== undefined;
      return service !== undefined || isTask ? [{ address, network, serviceName: service?.name }] : [];
    });
}

export function endpointAt(
  services: DesiredDataPlane['services'],
  networkId: string,
  address: string,
): Endpoint | undefined {
  return services
    .flatMap(({ endpoints }) => endpoints)
    .find(({ addresses }) => addresses[networkId]?.includes(address));
}

function pathTo(found: Found, connection: Connection, context: TraceContext): TracePath {
  const { address, network, serviceName } = found;
  const { desired, actual } = context;
  const bridge = bridgeName(network);
  if (!actual.bridges.has(bridge))
    return brokenPath(`the bridge ${bridge} of network ${network.name} is missing`);
  const targetAt = (one: string) =>
    targetOf(one, network, endpointAt(desired.services, network.id, one), (endpoint) =>
      stepsToward(one, endpoint, found, connection, context),
    );
  if (serviceName === undefined) return { steps: [], targets: [targetAt(address)] };
  const six = isIpv6(address);
  const passes = `net/bridge/bridge-nf-call-${six ? 'ip6tables' : 'iptables'}`;
  const value = actual.settings.get(passes);
  if (value !== undefined && value !== '1') {
    return brokenPath(
      `packets on bridges bypass the rules: sysctl ${passes.replaceAll('/', '.')} is ${value}`,
    );
  }
  const isAnswered = (six ? actual.links.addresses : actual.links.routes).has(`${address} dev ${bridge}`);
  if (!isAnswered) return brokenPath(`this node does not answer for ${address} on bridge ${bridge}`);
  const table = actual.ruleset.get(inetTable);
  const map = six ? 'shoal_vips6' : 'shoal_vips4';
  const endpoints = desired.services
    .filter(
      ({ name, networks }) =>
        name === serviceName && networks.some(({ networkId }) => networkId === network.id),
    )
    .flatMap((service) => service.endpoints);
  const serves = endpoints.some(
    ({ isDraining, addresses }) =>
      !isDraining && (addresses[network.id] ?? []).some((one) => isIpv6(one) === six),
  );
  if (!isLookedUp(table, map)) {
    return brokenPath(
      'the rules for virtual addresses are missing in the kernel (chain shoal_pre of table inet shoal)',
    );
  }
  const chain = /^goto (\S+)$/.exec(
    table?.collections.get(map)?.elements.get(`"${bridge}" . ${address}`) ?? '',
  )?.[1];
  if (chain === undefined) {
    return brokenPath(
      serves
        ? `no rule in the kernel forwards ${address}`
        : `service ${serviceName} has no healthy task on network ${network.name}: the connection is refused`,
    );
  }
  const rules = table?.chains.get(chain)?.rules ?? [];
  const addresses = destinationsOf(rules);
  if (addresses.length === 0) return brokenPath(`chain ${chain} of table inet shoal is empty`);
  const targets = [...new Set([...addresses, ...avoidedAddresses(endpoints, network, six)])].map(targetAt);
  return { steps: [passingStep(sentOnTo(addresses, rules, chain))], targets };
}

/** The rules leave these tasks out, but the reason for that is what a trace should find. */
export function avoidedAddresses(
  endpoints: readonly Endpoint[],
  network: DesiredNetwork,
  six: boolean,
): string[] {
  return endpoints
    .flatMap(({ isAvoided, addresses }) => (isAvoided ? (addresses[network.id] ?? []) : []))
    .filter((one) => isIpv6(one) === six);
}

/** Describes where a chain's rules send connections. */
export function sentOnTo(destinations: readonly string[], rules: readonly string[], chain: string): string {
  const isByLot = rules.some((rule) => rule.includes('numgen random'));
  return `nftables forwards the connection to ${choiceAmong(destinations.length, isByLot)} (chain ${chain})`;
}

export function choiceAmong(count: number, isByWeight: boolean): string {
  return count === 1 ? 'a task' : `one of ${count} tasks, chosen ${isByWeight ? 'by weight' : 'in turn'}`;
}

/**
 * The destinations in a chain's `dnat` rules: addresses, with a port as `address:port` or `address . port`.
 */
export function destinationsOf(rules: readonly string[]): string[] {
  return rules.flatMap((rule) => {
    const [, one] = /\bdnat ip6? to (\S+)$/.exec(rule) ?? [];
    if (one !== undefined) return [one];
    const [, list = ''] = /\bmap \{ (.*) \}$/.exec(rule) ?? [];
    return list.split(', ').flatMap((entry) => entry.split(' : ')[1] ?? []);
  });
}

/** `endpoint` is undefined if the address belongs to no known task, which happens when a rule is outdated. */
export function targetOf(
  address: string,
  network: DesiredNetwork,
  endpoint: Endpoint | undefined,
  stepsTo: (endpoint: Endpoint) => Step[],
): Target {
  const outdated = `the managers have sent this node no task with the address ${address}: the rule is outdated`;
  const { taskId = '', name = '', nodeId = '' } = endpoint ?? {};
  const steps = endpoint ? stepsTo(endpoint) : [brokenStep(outdated)];
  return { address, network_id: network.id, task_id: taskId, name, node_id: nodeId, steps };
}

function stepsToward(
  address: string,
  endpoint: Endpoint,
  { network, serviceName }: Found,
  { addresses }: Connection,
  context: TraceContext,
): Step[] {
  const bridge = bridgeName(network);
  const table = context.actual.ruleset.get(inetTable);
  const elements = (name: string) => table?.collections.get(name)?.elements;
  const isDirect = serviceName === undefined;
  const isSelf = addresses.get(network.id)?.includes(address) === true;
  const rewritten = elements(isIpv6(address) ? 'shoal_self6' : 'shoal_self4');
  if (isSelf && !isDirect && !rewritten?.has(`${address} . ${address}`)) {
    return [
      brokenStep(
        'the target is the source task itself, and no rule rewrites the source address, so the task would drop the packets',
      ),
    ];
  }
  if (isSelf) return [passingStep('the target is the source task itself')];
  if (isDirect && !elements('shoal_same')?.has(`"${bridge}" . "${bridge}"`)) {
    return [brokenStep(`no rule lets packets pass on bridge ${bridge}`)];
  }
  return stepsToNode(endpoint, network, context);
}

export function stepsToNode(endpoint: Endpoint, network: DesiredNetwork, context: TraceContext): Step[] {
  const draining = endpoint.isAvoided
    ? 'the task gets no new connections from this node, because it or its node has failed a self-test'
    : 'the task is stopping: it gets no new connections once the rules are updated';
  const rest =
    endpoint.nodeId === context.options.nodeId
      ? passingStep(`stays on this node, on bridge ${bridgeName(network)}`)
      : stepToPeer(network, endpoint.nodeId, context);
  return endpoint.isDraining ? [passingStep(draining), rest] : [rest];
}

/** Returns the step that describes how this node sends a network's frames to another node. */
export function stepToPeer(
  network: DesiredNetwork,
  nodeId: string,
  { desired, actual, options }: TraceContext,
): Step {
  const name = vxlanName(network);
  if (planLinks(desired, actual.bridges, options).vxlans.get(name) === undefined) {
    return brokenStep(`network ${network.name} is encrypted, and this node can't encrypt`);
  }
  const vxlan = actual.links.vxlans.get(name);
  if (vxlan === undefined) return brokenStep(`the interface ${name} to other hosts is missing`);
  if (vxlan.bridge !== bridgeName(network)) {
    return brokenStep(`the interface ${name} is down, or is not attached to bridge ${bridgeName(network)}`);
  }
  const peer = network.peers.find((one) => one.nodeId === nodeId);
  if (peer === undefined)
    return brokenStep(
      `the managers have not sent this node the address of node ${nodeId} on network ${network.name}`,
    );
  const host = `${peer.hostname} (${peer.underlay})`;
  const [key] = decodePublicKeys(peer.wireguardPublicKey);
  if (network.isEncrypted && key === undefined)
    return brokenStep(`this node does not have the key of ${host}`);
  const address = network.isEncrypted ? tunnelAddress(key?.key ?? '') : peer.underlay;
  if (!vxlan.peers.includes(address))
    return brokenStep(`the interface ${name} has no forwarding entry for ${host}`);
  if (!network.isEncrypted) return passingStep(`by ${name} to ${host}, UDP port ${vxlan.port}`);
  const tunnel = actual.tunnels.get(vxlan.device);
  if (tunnel?.peers.has(key?.key ?? '') !== true)
    return brokenStep(`WireGuard (${vxlan.device}) does not have the key of ${host}`);
  return passingStep(`by ${name} in WireGuard (${vxlan.device}) to ${host}`);
}
