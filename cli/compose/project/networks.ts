/** Translates the networks of a project, and the names and ports of its services. */

import type { NetworkResource } from '../../../proto/api/docker.ts';
import { shortList } from '../../../proto/syntax/wording.ts';
import type { Path } from '../yaml/yaml-tree.ts';
import {
  clusterName,
  mapValues,
  type Project,
  type ProjectAttachment,
  type ProjectNetwork,
  type ProjectPort,
  type ProjectService,
  type Section,
} from './project.ts';
import { modeOfGuest } from './shared-network.ts';
import type { Translation } from './translation.ts';

const engineNetworks = ['host', 'none', 'bridge'];
const bridgeOption = 'com.docker.network.bridge.';
const ipv6Option = 'com.docker.network.enable_ipv6';

/** Returns the stack file's key for one of the engine's own networks. The key is invalid in Compose, so it can't collide with a project's network. */
function engineKey(name: string): string {
  return `engine:${name}`;
}

function engineNetworkOf({ allServices }: Translation, service: ProjectService): string | undefined {
  const mode = modeOfGuest(allServices, service) ?? service.network_mode;
  return engineNetworks.find((name) => name === (mode === 'default' ? 'bridge' : mode));
}

export function translateNetworks(translation: Translation): Section {
  const { networks, services } = translation.project;
  const used = new Set(Object.values(services).flatMap((service) => Object.keys(service.networks ?? {})));
  const own = Object.entries(networks ?? {})
    .filter(([key]) => used.has(key))
    .map(([key, network]) => [key, networkOf(translation, ['networks', key], network)]);
  const ofEngine = Object.values(services)
    .flatMap((service) => engineNetworkOf(translation, service) ?? [])
    .map((name) => [engineKey(name), { name, external: true }]);
  return Object.fromEntries([...own, ...ofEngine]);
}

function networkOf(translation: Translation, path: Path, network: ProjectNetwork): Section {
  const { driver = 'bridge', driver_opts = {}, ipam = {}, enable_ipv4, ...rest } = network;
  const { [ipv6Option]: _, ...options } = driver_opts;
  const name = network.name && clusterName(network.name);
  if (network.external) return { name, external: true };
  if (enable_ipv4 === false)
    translation.refuse([...path, 'enable_ipv4'], 'networks of the cluster always have IPv4: remove this key');
  if (driver !== 'bridge' && driver !== 'overlay') {
    translation.refuse(
      [...path, 'driver'],
      `networks of the cluster use the overlay driver, not ${driver}: remove the driver and publish ports, or use network_mode: host`,
    );
  }
  const kept = Object.entries(options).filter(([option, value]) => {
    if (!option.startsWith(bridgeOption)) return true;
    const at = [...path, 'driver_opts', option];
    checkBridgeOption(translation, at, option.slice(bridgeOption.length), value);
    return false;
  });
  return {
    // Bridge networks become attachable, because `docker run --network` can join a bridge.
    attachable: driver === 'bridge' || undefined,
    ...(asksForIpv6(network) && { enable_ipv6: true }),
    ...rest,
    name,
    driver_opts: kept.length > 0 ? Object.fromEntries(kept) : undefined,
    // The engine's default driver ignores `options` too.
    ipam: Object.keys(ipam).length > 0 ? { ...ipam, options: undefined } : undefined,
  };
}

function asksForIpv6({ enable_ipv6, driver_opts }: ProjectNetwork = {}): boolean {
  return /^(true|t|1)$/i.test(`${enable_ipv6 ?? driver_opts?.[ipv6Option]}`);
}

/** Published ports arrive through the ingress network, so IPv6 on a project's own networks doesn't reach them. */
export function ipv6Notes(
  { services, networks = {} }: Project,
  inCluster: readonly NetworkResource[],
): string[] {
  const affected = Object.entries(services).filter(([, { ports = [], deploy, ...service }]) => {
    const asks = Object.keys(service.networks ?? {}).some((key) => asksForIpv6(networks[key]));
    const isClosed = ports.some(
      ({ mode, host_ip }) => mode !== 'host' && (host_ip ? host_ip === '::' : asks),
    );
    return isClosed && deploy?.labels?.['shoal.ingress'] !== 'proxy-protocol';
  });
  if (affected.length === 0 || inCluster.some(({ Ingress, EnableIPv6 }) => Ingress && EnableIPv6)) return [];
  const names = affected.map(([key]) => key);
  return [
    `${shortList(names, 3)}: published ports won't answer on IPv6, because the cluster's ingress network has none. Give the ports "mode: host", which opens them only on the task's node, or replace that network (docs/networks.md#ipv6)`,
  ];
}

const defaultBridgeOptions = [
  /^enable_(icc|ip_masquerade)=(true|1)$/i,
  /^(default_bridge|inhibit_ipv4)=(false|0)$/i,
  /^gateway_mode_ipv[46]=nat$/,
  /^host_binding_ipv4=0\.0\.0\.0$/,
];

function checkBridgeOption(translation: Translation, path: Path, option: string, value: string): void {
  if (defaultBridgeOptions.some((pattern) => pattern.test(`${option}=${value}`))) return;
  if (option === 'name') {
    translation.warn(
      path,
      `ignored: nodes name their bridges themselves, so firewall rules for ${value} don't apply`,
    );
  } else {
    translation.refuse(
      path,
      'overlay networks have no such option: remove it, and isolate services with separate networks, internal: true or host addresses in ports',
    );
  }
}

/** Translates a service's `networks` and `ports`. */
export function translateConnections(
  translation: Translation,
  name: string,
  service: ProjectService,
): Section {
  const path = ['services', name];
  checkHostGateway(translation, path, service);
  const engineNetwork = engineNetworkOf(translation, service);
  if (engineNetwork) {
    // The routing mesh reaches only overlay networks, so `bridge` publishes in host mode. As in Compose, `host` and `none`
    // publish nothing.
    const ports =
      engineNetwork === 'bridge'
        ? service.ports?.map((port) => ({ ...portOf(port), mode: 'host' }))
        : undefined;
    return { networks: { [engineKey(engineNetwork)]: {} }, ports };
  }
  if (service.network_mode) {
    translation.refuse(
      [...path, 'network_mode'],
      service.network_mode.startsWith('container:')
        ? "a task can share only the network of a service in its project: add the other container to the project, and write service:NAME. If the other container is a VPN, don't just remove this key: the service's traffic would bypass the VPN. Only without a VPN, put both services on one network and connect by name"
        : 'must be host, none, bridge or service:NAME: list other networks under networks',
    );
  }
  const keys = Object.keys(service.networks ?? {});
  const isInternal = keys.length > 0 && keys.every((key) => translation.project.networks?.[key]?.internal);
  if (isInternal && service.ports?.length) {
    translation.warn(
      [...path, 'ports'],
      'not published, as with Compose, because all networks of the service are internal',
    );
  }
  return {
    networks: mapValues(service.networks, (attachment, key) => ({
      ...attachmentOf(translation, [...path, 'networks', key], attachment ?? {}),
      aliases: [...new Set([...(attachment?.aliases ?? []), ...namesOf(translation, name, service, key)])],
    })),
    ports: isInternal ? undefined : service.ports?.map(portOf),
  };
}

/** The program that a container calls on its host usually runs on only one node. A global service is meant to call each node's own. */
function checkHostGateway(translation: Translation, path: Path, service: ProjectService): void {
  const { mode, placement } = service.deploy ?? {};
  const hasChosenNodes = placement?.constraints?.some((one) =>
    /^\s*node\.(id|hostname|labels\.\S+?)\s*==/i.test(one),
  );
  if (hasChosenNodes || mode?.startsWith('global')) return;
  if (!service.extra_hosts?.some((entry) => /[=:]host-gateway$/.test(entry))) return;
  translation.warn(
    [...path, 'extra_hosts'],
    'host-gateway is the node on which the container happens to run: if the program that it calls runs on only one node, add node.hostname==NODE under deploy.placement.constraints',
  );
}

/** When a port range is published for several replicas, the first port is enough, because it reaches all replicas. */
function portOf({ app_protocol: _, published, ...port }: ProjectPort): Section {
  return { ...port, published: String(published ?? '').split('-')[0] || undefined };
}

/** The names by which Compose's containers find a service on a network. */
function namesOf(
  { project, allServices }: Translation,
  name: string,
  service: ProjectService,
  network: string,
): string[] {
  const linked = Object.values(allServices)
    .filter((other) => Object.hasOwn(other.networks ?? {}, network))
    .flatMap((other) => other.links ?? [])
    .map((link) => link.split(':'))
    .flatMap(([target, alias]) => (target === name && alias ? [alias] : []));
  return [name, service.container_name ?? `${project.name}-${name}-1`, ...linked.sort()];
}

function attachmentOf(translation: Translation, path: Path, attachment: ProjectAttachment): Section {
  const { aliases: _, ipv4_address, ipv6_address, ...rest } = attachment;
  const words = JSON.stringify(translation.allServices);
  for (const [key, address] of Object.entries({ ipv4_address, ipv6_address })) {
    if (typeof address !== 'string') continue;
    const mentions =
      words.match(new RegExp(`(?<![\\da-f.])${address.replace(/[^\w:]/g, '\\$&')}(?![\\da-f])`, 'g')) ?? [];
    const message = `tasks have no fixed address, because they may move: use the name of the service in place of ${address}`;
    if (mentions.length > 1) translation.refuse([...path, key], `${message}, and remove this key`);
    else translation.warn([...path, key], `ignored: ${message}`);
  }
  return rest;
}
