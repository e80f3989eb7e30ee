/** Decides which standalone containers change networks in a takeover or an undo, and with which settings. Pure. */
import type { NetworkResource } from '../../../proto/api/docker.ts';
import { networkIdLabel } from '../../../proto/objects/objects.ts';
import { isIpv6 } from '../../../proto/syntax/ip-address.ts';
import { type EngineHost, hasEntered, type MovedContainer, type TakeoverRecord } from './record.ts';

export type MovedContainers = NonNullable<TakeoverRecord['containers']>;

export function attachableNames(networks: readonly NetworkResource[]): string[] {
  return networks
    .filter(({ Driver, Attachable }) => Driver === 'overlay' && Attachable)
    .map(({ Name }) => Name);
}

/** Returns the host's containers on any of `networks`, whether they run or not. */
export function containersOn({ standalone }: EngineHost, networks: readonly string[]): MovedContainer[] {
  return standalone.flatMap(({ id, name, isRunning, nameservers, endpoints: all }) => {
    const endpoints = Object.entries(all).filter(([network]) => networks.includes(network));
    return endpoints.length > 0
      ? { id, name, isRunning, nameservers, endpoints: Object.fromEntries(endpoints) }
      : [];
  });
}

export function byHost(
  hosts: readonly EngineHost[],
  containersOf: (host: EngineHost) => readonly MovedContainer[],
): MovedContainers {
  return Object.fromEntries(hosts.map((host) => [host.hostname, containersOf(host)]));
}

/** Shoal's DNS server listens on the gateway of each of its networks. */
function serversOf(networks: readonly NetworkResource[]): string[] {
  return networks
    .filter(({ Labels }) => Labels?.[networkIdLabel])
    .flatMap(({ IPAM }) => IPAM?.Config ?? [])
    .flatMap(({ Gateway }) => (Gateway && !isIpv6(Gateway) ? Gateway : []));
}

/** The settings that the engine lets no request change. */
export interface FixedSettings {
  readonly id: string;
  readonly nameservers: readonly string[];
  /** Replaces the ID of a cluster's network, which the engine doesn't know under Shoal. */
  readonly firstNetwork?: string | undefined;
}

/** The container is connected already, and `host` is as it is now. */
export function settingsUnderShoal({ id, nameservers }: MovedContainer, host: EngineHost): FixedSettings {
  const { endpoints = {}, firstNetwork = '' } = host.standalone.find((one) => one.id === id) ?? {};
  const own = host.engineNetworks.filter(({ Name }) => endpoints[Name]);
  const first = own.find(
    ({ Labels }) => !endpoints[firstNetwork] && Labels?.[networkIdLabel]?.startsWith(firstNetwork),
  );
  return { id, nameservers: withClusterServer(nameservers, own, host.upstreams), firstNetwork: first?.Name };
}

function withClusterServer(
  nameservers: readonly string[],
  own: readonly NetworkResource[],
  upstreams: readonly string[],
): string[] {
  const [server] = serversOf(own.filter(({ Internal }) => !Internal));
  if (server) return [server, ...nameservers];
  // On an internal network, Shoal's server refuses public names, and the engine then asks the next one.
  const hasWayOut = own.some(({ Internal }) => !Internal);
  const others = hasWayOut && nameservers.length === 0 ? upstreams : nameservers;
  return [...serversOf(own).slice(0, 1), ...others];
}

/**
 * Returns the containers that an undo takes back. Under Shoal, every container seems to have chosen its address. The Swarm may give that
 * address to a task, so only those stay that were chosen before the takeover.
 */
export function returningContainers(host: EngineHost, record: TakeoverRecord): MovedContainer[] {
  const recorded = record.containers?.[host.hostname] ?? [];
  const servers = serversOf(host.engineNetworks);
  return containersOn(host, record.networks ?? []).map((container) => {
    const earlier = recorded.find(({ name }) => name === container.name);
    const endpoints = Object.entries(container.endpoints).map(([network, settings]) => [
      network,
      { ...settings, IPAMConfig: earlier?.endpoints[network]?.IPAMConfig },
    ]);
    // A takeover that was interrupted may not have started the container yet.
    const awaitsStart = earlier?.isRunning === true && !hasEntered(record, 'containers-started');
    return {
      ...container,
      isRunning: container.isRunning || awaitsStart,
      nameservers: container.nameservers.filter((server) => !servers.includes(server)),
      endpoints: Object.fromEntries(endpoints),
    };
  });
}
