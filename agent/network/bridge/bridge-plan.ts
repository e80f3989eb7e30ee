/**
 * Decides which engine networks a task needs and how they are configured. Pure. For each cluster network that its tasks use, a node has one bridge
 * network in the engine, labelled with the cluster network's id. Daemons that share an engine share that bridge network. Bridge networks are local to
 * the host, so the `encrypted` option has no effect on them.
 */
import { networkIdLabel } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { hostOf, isIpv6, normalSubnet } from '../../../proto/syntax/ip-address.ts';
import type { AttachedNetwork } from '../../engine/container-spec.ts';
import type { EngineNetworkRequest } from '../../engine/engine.ts';
import { conflictingBridgeIn } from '../../engine/network-refusals.ts';
import type { WireAttachment, WireNetwork, WireTask } from '../../message-conversion.ts';
import { bridgeName, type DesiredNetwork, type ReadyNetwork } from '../desired-state.ts';

const shortIdLength = 12;
const swarmIngressName = 'ingress';
const modes: Readonly<Record<string, string>> = {
  host: 'host',
  none: 'none',
  null: 'none',
  bridge: 'bridge',
};
/** Labels that Docker's tools set on networks and search for. */
const copiedLabels = /^com\.docker\.(stack|compose)\./;
/** The options that apply to a bridge network, without the options of the overlay driver. */
const bridgeOptions = /^com\.docker\.network\.(bridge\.|driver\.mtu$)/;

export interface ExistingNetwork {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
}

export type WantedAttachment =
  | { readonly kind: 'mode'; readonly mode: string }
  | { readonly kind: 'networks'; readonly attachments: readonly WireAttachment[] };

/** Returns the engine's network mode (host, none or bridge) if the task requests one, and otherwise the task's cluster networks. */
export function wantedAttachment(task: WireTask): WantedAttachment {
  const attachments = (task.networks ?? []).filter(({ network }) => network !== undefined);
  for (const { network } of attachments) {
    const mode = modeOf(network);
    if (mode !== undefined) return { kind: 'mode', mode };
  }
  // The engine's predefined networks need no addresses, so they may appear only in the spec, without an attachment.
  for (const { target } of task.spec?.networks ?? []) {
    if (target !== undefined && Object.hasOwn(modes, target)) return { kind: 'mode', mode: modes[target]! };
  }
  return { kind: 'networks', attachments };
}

function modeOf(network: WireNetwork | undefined): string | undefined {
  const name = network?.spec?.annotations?.name ?? '';
  const driver = network?.driver_state?.name || network?.spec?.driver_config?.name || '';
  if (Object.hasOwn(modes, name)) return modes[name];
  return driver === 'host' || driver === 'null' ? modes[driver] : undefined;
}

/**
 * Throws 'not-supported' for a task that needs a Docker Swarm overlay network, including ingress. Only Docker Engines can join
 * such networks, which rely on gossip and IPVS. The message suggests alternatives for the service.
 */
export function rejectDockerOverlay(task: WireTask): void {
  for (const { network } of task.networks ?? []) {
    if (network?.driver_state?.name !== 'overlay' && network?.spec?.driver_config?.name !== 'overlay')
      continue;
    const name = network.spec?.annotations?.name ?? network.id ?? '';
    throw new ShoalError(
      'not-supported',
      network.spec?.ingress === true
        ? 'this node runs shoald in a Docker Swarm and does not support its ingress mesh: publish the port with mode=host, or add a constraint that keeps the service on Docker Engine nodes'
        : `this node runs shoald in a Docker Swarm and does not support its overlay networks: network ${name} can't be used here; use the host or bridge network, or add a constraint that keeps the service on Docker Engine nodes`,
    );
  }
}

/** Whether the cluster assigned the network a subnet. A network without a subnet was created on the engine by its administrator. */
export function isClusterNetwork(network: WireNetwork): boolean {
  return (network.ipam?.configs ?? []).some(({ subnet }) => subnet !== undefined && subnet !== '');
}

/**
 * Returns the engine's name for a cluster network. An existing network keeps its name, and a new network gets the cluster network's name. The id is
 * appended if that name is taken, or if Docker would use the name when the engine joins a Docker Swarm.
 */
function engineName(id: string, name: string, existing: readonly ExistingNetwork[]): string {
  const own = existing.find(({ labels }) => labels[networkIdLabel] === id);
  const isTaken = name === swarmIngressName || existing.some((other) => other.name === name);
  return own?.name ?? (isTaken ? `${name}.${id.slice(0, shortIdLength)}` : name);
}

/** Returns the request that creates the engine's network for `network`. */
export function engineNetwork(
  network: WireNetwork,
  existing: readonly ExistingNetwork[],
): EngineNetworkRequest {
  const id = network.id ?? '';
  const name = network.spec?.annotations?.name || id;
  const own = existing.find(({ labels }) => labels[networkIdLabel] === id);
  const labels = { [networkIdLabel]: id, ...matching(copiedLabels, network.spec?.annotations?.labels) };
  return {
    name: engineName(id, name, existing),
    labels: own?.labels ?? labels,
    subnets: (network.ipam?.configs ?? [])
      .filter(({ subnet }) => subnet !== undefined && subnet !== '')
      .map(({ subnet, gateway, range }) => ({
        subnet: subnet!,
        ...(gateway ? { gateway: hostOf(gateway) } : {}),
        ...(range ? { ipRange: range } : {}),
      })),
    internal: network.spec?.internal === true,
    options: matching(bridgeOptions, network.spec?.driver_config?.options),
  };
}

function matching(keys: RegExp, all: Readonly<Record<string, string>> | undefined): Record<string, string> {
  return Object.fromEntries(Object.entries(all ?? {}).filter(([key]) => keys.test(key)));
}

/**
 * Returns the task's attachment to a bridge network. The engine's DNS resolves the service's name, `tasks.<service>` and each
 * alias to the addresses of all containers with that name.
 */
export function attachedNetwork(task: WireTask, attachment: WireAttachment, name: string): AttachedNetwork {
  const service = task.service_annotations?.name;
  const isCluster = attachment.network !== undefined && isClusterNetwork(attachment.network);
  const aliases = [...(service ? [service, `tasks.${service}`] : []), ...(attachment.aliases ?? [])];
  return {
    name,
    addresses: isCluster ? (attachment.addresses ?? []) : [],
    aliases: [...new Set(aliases)],
    driverOptions: attachment.driver_attachment_opts ?? {},
    nameservers: [],
  };
}

/** Returns the task's attachment to an overlay network, where only the data plane's DNS server resolves names. */
export function overlayAttachment(attachment: WireAttachment, ready: ReadyNetwork): AttachedNetwork {
  return {
    name: ready.name,
    addresses: attachment.addresses ?? [],
    aliases: [],
    driverOptions: attachment.driver_attachment_opts ?? {},
    nameservers: ready.nameservers,
  };
}

/** Whether the network spans hosts and is created by the data plane. */
export function isOverlay(network: WireNetwork): boolean {
  return network.driver_state?.name === 'overlay';
}

/** Labels on the engine network that backs an overlay. They record settings that can't be changed after creation. */
const bridgeLabel = 'shoal.network.bridge';
const gatewayLabel = 'shoal.network.gateway';
const gatewayModeLabel = 'shoal.network.gateway-mode';
/** In this gateway mode, the engine's rules accept all packets to the network's containers. Shoal's tables still isolate the network. */
const unprotected = 'nat-unprotected';

/**
 * Returns the request that creates the engine's network for an overlay. `usesNftables` means that the engine writes its rules with nftables. The engine
 * then drops external packets to all ports that it did not publish itself, and no other table can override that. This matters only for the ingress
 * network, which alone receives external packets.
 */
export function overlayEngineNetwork(
  network: DesiredNetwork,
  existing: readonly ExistingNetwork[],
  usesNftables = false,
): EngineNetworkRequest {
  const needsGatewayMode = usesNftables && network.isIngress;
  const labels: Record<string, string> = {
    [networkIdLabel]: network.id,
    [bridgeLabel]: bridgeName(network),
    [gatewayLabel]: network.gateways.join(','),
    ...(needsGatewayMode ? { [gatewayModeLabel]: unprotected } : {}),
    ...matching(copiedLabels, network.labels),
  };
  const gateways = network.gateways.map(hostOf);
  return {
    name: engineName(network.id, network.name, existing),
    labels,
    subnets: network.subnets.map((subnet) => {
      const gateway = gateways.find((one) => isIpv6(one) === isIpv6(subnet));
      return { subnet, ...(gateway === undefined ? {} : { gateway }) };
    }),
    internal: network.isInternal,
    options: {
      'com.docker.network.bridge.name': bridgeName(network),
      'com.docker.network.driver.mtu': String(network.mtu),
      ...(needsGatewayMode
        ? {
            'com.docker.network.bridge.gateway_mode_ipv4': unprotected,
            'com.docker.network.bridge.gateway_mode_ipv6': unprotected,
          }
        : {}),
    },
  };
}

/**
 * Keeps the engine from choosing addresses on an overlay, because it doesn't know those on other nodes. Its range has only the subnet's own address,
 * which no container can get. Addresses that a request names may be outside of the range, except in Docker Engine 25.0.0.
 *
 * IPv6 gets no range. Every container needs an IPv4 address too, and an engine that finds no IPv6 address never releases that IPv4 address.
 */
export function withoutFreeAddresses(
  request: EngineNetworkRequest,
  engineVersion: string | undefined,
): EngineNetworkRequest {
  if (engineVersion?.startsWith('25.0.0')) return request;
  const subnets = request.subnets.map((one) =>
    isIpv6(one.subnet) ? one : { ...one, ipRange: `${hostOf(normalSubnet(one.subnet) ?? one.subnet)}/32` },
  );
  return { ...request, subnets };
}

/** Returns the names of the engine networks for `network` that are outdated: they differ from `request` because this node's addresses have changed. */
export function outdatedNetworks(
  network: DesiredNetwork,
  request: EngineNetworkRequest,
  existing: readonly ExistingNetwork[],
): string[] {
  return existing
    .filter(({ labels }) => labels[networkIdLabel] === network.id)
    .filter(
      ({ name, labels }) =>
        name !== request.name ||
        [bridgeLabel, gatewayLabel].some((key) => labels[key] !== request.labels[key]),
    )
    .map(({ name }) => name);
}

/**
 * Returns the name of an engine network that matches `request` except for the gateway mode, if there is one. Such a network was
 * created before the engine used nftables.
 */
export function networkWithoutGatewayMode(
  request: EngineNetworkRequest,
  existing: readonly ExistingNetwork[],
): string | undefined {
  const mode = request.labels[gatewayModeLabel];
  return existing.find(
    ({ name, labels }) =>
      mode !== undefined &&
      name === request.name &&
      labels[networkIdLabel] === request.labels[networkIdLabel] &&
      labels[gatewayModeLabel] !== mode,
  )?.name;
}

/** Returns the bridge names of the engine networks that back overlay networks. */
export function bridgesOf(existing: readonly ExistingNetwork[]): Set<string> {
  return new Set(existing.flatMap(({ labels }) => labels[bridgeLabel] ?? []));
}

/** The key in an error's details for the name of a stale bridge (see `staleNetworkIn`). */
export const staleNetworkDetail = 'remnant';

/**
 * Returns the bridge that the engine's error `message` names, if that bridge is stale. A stale bridge belongs to none of the engine's `existing`
 * networks.
 */
export function staleNetworkIn(message: string, existing: readonly ExistingNetwork[]): string | undefined {
  const bridge = conflictingBridgeIn(message);
  return bridge === undefined || bridgesOf(existing).has(bridge) ? undefined : bridge;
}

/** Ids of the cluster networks that `task` uses on this node. */
export function networkIdsOf(task: WireTask): string[] {
  const wanted = wantedAttachment(task);
  if (wanted.kind === 'mode') return [];
  return wanted.attachments.flatMap(({ network }) =>
    network?.id !== undefined && isClusterNetwork(network) ? network.id : [],
  );
}

/** Returns the names of the engine networks whose cluster network is not in `usedIds`. */
export function unusedNetworks(existing: readonly ExistingNetwork[], usedIds: ReadonlySet<string>): string[] {
  return existing
    .filter(({ labels }) => labels[networkIdLabel] !== undefined && !usedIds.has(labels[networkIdLabel]))
    .map(({ name }) => name);
}
