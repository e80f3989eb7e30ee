/**
 * Traces the path of an external connection to a port that is published on this node. Pure. In: the port, the node's desired and actual state. Out: a
 * trace as in task-trace.ts.
 */
import { isLoopback } from '../../../proto/networks/port-addresses.ts';
import { contains, isIpv6, parseAddress, subnetsOf } from '../../../proto/syntax/ip-address.ts';
import {
  addressesOn,
  bridgeName,
  type DesiredNetwork,
  type DesiredService,
  ingressNetworks,
  portKey,
  portName,
} from '../desired-state.ts';
import { inetTable } from '../nftables/nft-objects.ts';
import { isLookedUp } from '../nftables/ruleset.ts';
import {
  bothFamilies,
  ingressOption,
  isForOwnTasks,
  isProxied,
  type ProxyTarget,
  sendsProxyHeader,
} from '../proxy/proxied-ports.ts';
import {
  avoidedAddresses,
  brokenPath,
  brokenStep,
  choiceAmong,
  destinationsOf,
  driftWarning,
  endpointAt,
  passingStep,
  type Step,
  sentOnTo,
  stepsToNode,
  type Target,
  type Trace,
  type TraceContext,
  type TracePath,
  targetOf,
} from './task-trace.ts';

const seesClient = 'the task sees the address of the client';
const seesNode = 'the task sees the address of this node instead of the client’s';

export interface PublishedConnection {
  readonly port: number;
  readonly protocol: 'tcp' | 'udp';
  readonly isIpv6: boolean;
  /** The host address that the connection goes to, if the port is bound to specific addresses. */
  readonly address?: string;
}

/** Traces this node's part of a connection from outside the cluster. */
export function traceFromOutside(connection: PublishedConnection, context: TraceContext): Trace {
  const { port, protocol } = connection;
  const broken = (text: string): Trace => ({ steps: [...driftWarning(context), brokenStep(text)], ways: [] });
  const networks = ingressNetworks(context.desired);
  if (networks.length === 0) {
    return broken(
      'this node has received no ingress network from the managers: no published port answers here',
    );
  }
  const wanted = { ...connection, publishedPort: port };
  const service = context.desired.services.find(({ ports }) =>
    ports.some((one) => portKey(one) === portKey(wanted)),
  );
  if (service === undefined) {
    const why = wanted.address
      ? ': the node does not have this address, or another program holds the port'
      : '';
    return broken(`this node has no rule for ${portName(wanted)}${why}`);
  }
  const missing = networks.find((network) => !context.actual.bridges.has(bridgeName(network)));
  if (missing) return broken(`the bridge ${bridgeName(missing)} of network ${missing.name} is missing`);
  const known = passingStep(
    `service ${service.name} publishes ${portName(wanted)}${isForOwnTasks(service) ? ', only on nodes that run one of its tasks' : ''}`,
  );
  // If a rule for the port exists, it intercepts the connection before any program on the node gets it.
  const isByProxy = isProxied(service, wanted) && (wanted.address === '::1' || !hasRule(connection, context));
  const { steps, targets } = isByProxy
    ? throughProxy(connection, service, networks, context)
    : throughRules(connection, service, networks, context);
  const avoided = networks.flatMap((network) =>
    avoidedAddresses(service.endpoints, network, false)
      .filter((one) => targets.length > 0 && !targets.some((target) => target.address === one))
      .map((one) =>
        targetOf(one, network, endpointAt([service], network.id, one), (endpoint) =>
          stepsToNode(endpoint, network, context),
        ),
      ),
  );
  const family = connection.isIpv6 ? 'IPv6' : 'IPv4';
  const address = `${family}, port ${port}/${protocol}`;
  return {
    steps: [...driftWarning(context), known],
    ways: [{ address, steps, targets: [...targets, ...avoided] }],
  };
}

function keyOf({ port, protocol }: Pick<PublishedConnection, 'port' | 'protocol'>): string {
  return `${protocol === 'udp' ? 17 : 6} . ${port}`;
}

function hasRule(connection: PublishedConnection, { actual }: TraceContext): boolean {
  const collections = actual.ruleset.get(inetTable)?.collections;
  return ['shoal_ports', 'shoal_published'].some((name) =>
    collections?.get(name)?.elements.has(keyOf(connection)),
  );
}

function throughProxy(
  connection: PublishedConnection,
  service: DesiredService,
  networks: readonly DesiredNetwork[],
  context: TraceContext,
): TracePath {
  const { port, address, isIpv6: wantsIpv6 } = connection;
  const listening = context.proxied.get(portKey({ ...connection, publishedPort: port }));
  if (listening === undefined)
    return brokenPath(`the TCP proxy of shoald does not listen on port ${port}/tcp`);
  if (wantsIpv6 && address === undefined && listening.host !== bothFamilies) {
    return brokenPath(
      `the TCP proxy of shoald listens on port ${port}/tcp over IPv4 only: the host has no IPv6`,
    );
  }
  if (listening.targets.length === 0) {
    return brokenPath(
      `service ${service.name} has no healthy task: the TCP proxy of shoald accepts the connection and resets it`,
    );
  }
  const { targets } = listening;
  const isByWeight = targets.some(({ weight = 1 }) => weight !== (targets[0]?.weight ?? 1));
  const text = `the TCP proxy of shoald, not nftables, accepts the connection and forwards it to ${choiceAmong(targets.length, isByWeight)}`;
  return {
    steps: [passingStep(text)],
    targets: targets.map((target) => proxyTargetOf(target, service, networks, context)),
  };
}

function proxyTargetOf(
  { taskId, address, port }: ProxyTarget,
  service: DesiredService,
  networks: readonly DesiredNetwork[],
  context: TraceContext,
): Target {
  const known = service.endpoints.find((one) => one.taskId === taskId);
  const visibleAddress = sendsProxyHeader(service)
    ? 'a PROXY protocol header (version 2) tells the task the address of the client; the connection itself comes from this node'
    : seesNode;
  const network = networkWith(address, networks);
  return targetOf(address, network, known, (endpoint) => {
    const toNode = endpoint.addresses[network.id]?.includes(address)
      ? stepsToNode(endpoint, network, context)
      : [passingStep(`to port ${port}/tcp of ${endpoint.hostname} (${address}), whose engine forwards it`)];
    return followedBy(toNode, visibleAddress);
  });
}

/** Appends a passing step, unless the connection has already failed. */
function followedBy(steps: Step[], text: string): Step[] {
  return steps.some(({ breaks }) => breaks) ? steps : [...steps, passingStep(text)];
}

function throughRules(
  { port, protocol, address: hostAddress = '', isIpv6: wantsIpv6 }: PublishedConnection,
  service: DesiredService,
  networks: readonly DesiredNetwork[],
  context: TraceContext,
): TracePath {
  const { desired, actual, options } = context;
  const table = actual.ruleset.get(inetTable);
  if (!isLookedUp(table, 'shoal_ports')) {
    return brokenPath(
      'the rules for published ports are missing in the kernel (chain shoal_pre of table inet shoal)',
    );
  }
  const newest = networks.at(-1)!;
  if (wantsIpv6 && !newest.subnets.some(isIpv6)) {
    return brokenPath(`network ${newest.name} has no IPv6: published ports answer over IPv4 only`);
  }
  const key = keyOf({ port, protocol });
  const chain = /^goto (\S+)$/.exec(table?.collections.get('shoal_ports')?.elements.get(key) ?? '')?.[1];
  if (chain === undefined) {
    const isServed = service.endpoints.some(
      (endpoint) =>
        !endpoint.isDraining &&
        addressesOn(endpoint, networks).length > 0 &&
        (endpoint.nodeId === options.nodeId || !isForOwnTasks(service)),
    );
    if (isServed || table?.collections.get('shoal_published')?.elements.has(key) !== true) {
      return brokenPath(`no rule in the kernel forwards port ${port}/${protocol}`);
    }
    const elsewhere =
      isForOwnTasks(service) &&
      service.endpoints.some((one) => one.nodeId !== options.nodeId && !one.isDraining);
    const reason = elsewhere
      ? `service ${service.name} has no healthy task on this node, and ${ingressOption}=local`
      : `service ${service.name} has no healthy task`;
    return brokenPath(`${reason}: the connection is refused`);
  }
  const family = wantsIpv6 ? 'ip6' : 'ip';
  const ofFamily = table?.chains.get(chain)?.rules.filter((rule) => rule.includes(`dnat ${family} to`)) ?? [];
  const destinations = destinationsOf(ofFamily).map(withoutPort);
  if (destinations.length === 0) {
    return brokenPath(
      `chain ${chain} of table inet shoal forwards nothing over ${wantsIpv6 ? 'IPv6' : 'IPv4'}`,
    );
  }
  const sentOn = passingStep(sentOnTo(destinations, ofFamily, chain));
  const closed = destinations
    .map((address) => networkWith(address, networks))
    .find((network) => actual.closedByEngine?.has(`${family} ${bridgeName(network)}`));
  if (closed) {
    const text = `the engine's own rules drop the connection on the way to bridge ${bridgeName(closed)} (table ${family} docker-bridges), because the engine's network ${closed.name} was created before the engine used nftables: drain this node, wait until it has no tasks, then make it active again`;
    return { steps: [sentOn, brokenStep(text)], targets: [] };
  }
  const targets = destinations.map((address) => {
    const masqueraded = table?.collections.get(isIpv6(address) ? 'shoal_masqueraded6' : 'shoal_masqueraded4');
    const visibleAddress =
      masqueraded?.elements.has(address) || isLoopback(hostAddress) ? seesNode : seesClient;
    const network = networkWith(address, networks);
    return targetOf(address, network, endpointAt(desired.services, network.id, address), (endpoint) =>
      followedBy(stepsToNode(endpoint, network, context), visibleAddress),
    );
  });
  return { steps: [sentOn], targets };
}

/** Returns the ingress network whose subnet has the address. Any other address, such as a host's, counts as one of the newest network. */
function networkWith(address: string, networks: readonly DesiredNetwork[]): DesiredNetwork {
  const parsed = parseAddress(address);
  const hasAddress = ({ subnets }: DesiredNetwork) =>
    subnetsOf(subnets.map((Subnet) => ({ Subnet }))).some((subnet) => parsed && contains(subnet, parsed));
  return networks.find(hasAddress) ?? networks.at(-1)!;
}

/** Strips the port from a destination such as `10.0.0.5:80`, `[fd00::5]:80` or `10.0.0.5 . 80`. */
function withoutPort(destination: string): string {
  const [address = ''] = destination.split(' . ');
  return address.replace(/^\[(.*)\]:\d+$/, '$1').replace(/^(\d+(?:\.\d+){3}):\d+$/, '$1');
}
