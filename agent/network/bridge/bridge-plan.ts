/**
 * Works out which networks of the engine a task needs and how they are configured. Pure. Each cluster network
 * that a task on this node is attached to is one bridge network of the engine, labelled with the cluster
 * network's id; daemons that share an engine share it. These networks don't leave the host, so a network's
 * `encrypted` option has no effect on them.
 */
import { networkIdLabel } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { hostOf, isIpv6 } from '../../../proto/syntax/ip-address.ts';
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

export interface ExistingNetwork {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
}

/** What a task's spec asks to be attached to. */
export type WantedAttachment =
  | { readonly kind: 'mode'; readonly mode: string }
  | { readonly kind: 'networks'; readonly attachments: readonly WireAttachment[] };

/** The engine's own mode (host, none, bridge) when the task asks for one, else its cluster networks. */
export function wantedAttachment(task: WireTask): WantedAttachment {
  const attachments = (task.networks ?? []).filter(({ network }) => network !== undefined);
  for (const { network } of attachments) {
    const mode = modeOf(network);
    if (mode !== undefined) return { kind: 'mode', mode };
  }
  // The engine's own networks need no addresses, so managers may name them in the spec alone.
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
 * Throws 'not-supported' for a task that needs an overlay network of Docker Engines, ingress included: only
 * Docker Engines can join those (gossip, IPVS). The message says what its service can use instead.
 */
export function rejectDockerOverlay(task: WireTask): void {
  for (const { network } of task.networks ?? []) {
    if (network?.driver_state?.name !== 'overlay' && network?.spec?.driver_config?.name !== 'overlay')
      continue;
    const name = network.spec?.annotations?.name ?? network.id ?? '';
    throw new ShoalError(
      'not-supported',
      network.spec?.ingress === true
        ? 'this node runs shoald in a Docker Swarm and does not support its ingress mesh: publish the port with mode=host, or keep the service on Docker Engines with a constraint'
        : `this node runs shoald in a Docker Swarm and does not support its overlay networks: network ${name} can't be used here; use the network host or bridge, or keep the service on Docker Engines with a constraint`,
    );
  }
}

/**
 * Whether the cluster assigned the network a subnet; one without belongs to the engine and was created by its
 * administrator.
 */
export function isClusterNetwork(network: WireNetwork): boolean {
  return (network.ipam?.configs ?? []).some(({ subnet }) => subnet !== undefined && subnet !== '');
}

/**
 * The engine's name for a network of the cluster. An existing network with its id keeps its name. A new one gets the
 * cluster network's name, followed by the id when another network has that name, or will have it as soon as the engine
 * joins a Docker Swarm.
 */
function engineName(id: string, name: string, existing: readonly ExistingNetwork[]): string {
  const own = existing.find(({ labels }) => labels[networkIdLabel] === id);
  const isTaken = name === swarmIngressName || existing.some((other) => other.name === name);
  return own?.name ?? (isTaken ? `${name}.${id.slice(0, shortIdLength)}` : name);
}

/** The request for the engine's network for `network`. */
export function engineNetwork(
  network: WireNetwork,
  existing: readonly ExistingNetwork[],
): EngineNetworkRequest {
  const id = network.id ?? '';
  const name = network.spec?.annotations?.name || id;
  const own = existing.find(({ labels }) => labels[networkIdLabel] === id);
  const labels: Record<string, string> = { [networkIdLabel]: id };
  for (const [key, value] of Object.entries(network.spec?.annotations?.labels ?? {})) {
    if (copiedLabels.test(key)) labels[key] = value;
  }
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
    options: bridgeOptions(network),
  };
}

/** The options that apply to a bridge network; the overlay driver's own don't. */
function bridgeOptions(network: WireNetwork): Record<string, string> {
  const options: Record<string, string> = {};
  for (const [key, value] of Object.entries(network.spec?.driver_config?.options ?? {})) {
    if (key.startsWith('com.docker.network.bridge.') || key === 'com.docker.network.driver.mtu') {
      options[key] = value;
    }
  }
  return options;
}

/**
 * The task's attachment to a network. The engine's DNS answers the service's name, `tasks.<service>` and the
 * aliases with the addresses of all containers that have them.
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

/** The task's attachment to an overlay network: only the data plane's DNS server answers names there. */
export function overlayAttachment(attachment: WireAttachment, ready: ReadyNetwork): AttachedNetwork {
  return {
    name: ready.name,
    addresses: attachment.addresses ?? [],
    aliases: [],
    driverOptions: attachment.driver_attachment_opts ?? {},
    nameservers: ready.nameservers,
  };
}

/** Whether it is a network between hosts, which the data plane creates. */
export function isOverlay(network: WireNetwork): boolean {
  return network.driver_state?.name === 'overlay';
}

/**
 * Labels of the engine's network for an overlay. They record settings that can't be changed after its
 * creation.
 */
const bridgeLabel = 'shoal.network.bridge';
const gatewayLabel = 'shoal.network.gateway';
const gatewayModeLabel = 'shoal.network.gateway-mode';
/**
 * The engine's rules accept all packets to the network's containers. Those of our tables still isolate it.
 */
const unprotected = 'nat-unprotected';

/**
 * The request for the engine's network for an overlay. `usesNftables`: the engine
 * writes its rules with nftables. They drop packets from outside to ports that the engine did not publish itself,
 * and no rule of another table can prevent that. Packets from outside reach only the ingress network.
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
  };
  for (const [key, value] of Object.entries(network.labels)) {
    if (copiedLabels.test(key)) labels[key] = value;
  }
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
 * Names of the engine's networks for `network` that differ from `request`: this node had other addresses when
 * they were created.
 */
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
 * The name of the engine's network for `request` that lacks only its gateway mode: it was created before the
 * engine used nftables. Undefined: there is none.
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

/** Bridges of the networks between hosts that the engine has. */
export function bridgesOf(existing: readonly ExistingNetwork[]): Set<string> {
  return new Set(existing.flatMap(({ labels }) => labels[bridgeLabel] ?? []));
}

/** The key of an error's details with the bridge that `staleNetworkIn` found. */
export const staleNetworkDetail = 'remnant';

/**
 * The stale bridge that `message`, an engine's rejection of a network, names: it belongs to a network that
 * the engine does not list. Bridges of `existing` networks are not stale.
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

/** Names of the engine's networks for cluster networks that are not among `usedIds`. */
export function unusedNetworks(existing: readonly ExistingNetwork[], usedIds: ReadonlySet<string>): string[] {
  return existing
    .filter(({ labels }) => labels[networkIdLabel] !== undefined && !usedIds.has(labels[networkIdLabel]))
    .map(({ name }) => name);
}
