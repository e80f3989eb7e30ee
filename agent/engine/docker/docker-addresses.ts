/** Reads the IP addresses of the engine's containers. For a stopped container, it reads the addresses that the container will get when it starts. */
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import { taskIdLabel } from '../../../proto/objects/container-labels.ts';
import { ignoring } from '../../../proto/runtime/errors.ts';
import type { AddressedContainer, ConnectedContainer } from '../engine.ts';

interface Endpoint {
  readonly NetworkID?: string;
  readonly IPAddress?: string;
  readonly GlobalIPv6Address?: string;
  readonly IPAMConfig?: { readonly IPv4Address?: string; readonly IPv6Address?: string } | null;
  readonly Aliases?: readonly string[] | null;
}

interface ListedContainer {
  readonly Id: string;
  readonly NetworkSettings?: { readonly Networks?: Readonly<Record<string, Endpoint | undefined>> };
}

interface ContainerSummary extends ListedContainer {
  readonly Names?: readonly string[] | null;
  readonly State: string;
  readonly Labels?: Readonly<Record<string, string>> | null;
}

interface InspectedContainer extends ListedContainer {
  readonly Name: string;
  readonly Config: { readonly Hostname?: string };
  readonly HostConfig?: { readonly Dns?: readonly string[] | null };
}

export async function addressesInUse(api: EngineClient): Promise<ReadonlySet<string>> {
  return new Set((await list(api)).flatMap(endpointsOf).flatMap(({ addresses }) => addresses));
}

export async function containersAt(
  api: EngineClient,
  wanted: ReadonlySet<string>,
): Promise<AddressedContainer[]> {
  const found = (await list(api)).filter((container) =>
    endpointsOf(container).some(({ addresses }) => addresses.some((address) => wanted.has(address))),
  );
  return (await Promise.all(found.map(({ Id }) => inspect(api, Id)))).flat();
}

/** `networkIds` maps the engine's network ids to the cluster's. */
export async function connectedContainers(
  api: EngineClient,
  networkIds: ReadonlyMap<string, string | undefined>,
): Promise<ConnectedContainer[]> {
  return (await list(api)).map(({ Id, Names, State, Labels, NetworkSettings }) => {
    const isRunning = State === 'running' || State === 'paused';
    const connections = Object.values(NetworkSettings?.Networks ?? {}).flatMap((endpoint) => {
      const { NetworkID = '', IPAddress, GlobalIPv6Address, IPAMConfig } = endpoint ?? {};
      const networkId = networkIds.get(NetworkID);
      if (!isRunning || networkId === undefined || !IPAddress) return [];
      const addresses = GlobalIPv6Address ? [IPAddress, GlobalIPv6Address] : [IPAddress];
      return [
        { networkId, engineNetworkId: NetworkID, addresses, isChosenByEngine: !IPAMConfig?.IPv4Address },
      ];
    });
    // The other names are those of links, such as /web/db.
    const name = Names?.find((one) => one.lastIndexOf('/') === 0)?.slice(1) ?? Id;
    return { id: Id, name, isTask: Labels?.[taskIdLabel] !== undefined, connections };
  });
}

function list(api: EngineClient): Promise<ContainerSummary[]> {
  return api.get('/containers/json', { all: true });
}

/** Returns an empty list if the container has been removed in the meantime. */
async function inspect(api: EngineClient, id: string): Promise<AddressedContainer[]> {
  const container = await api.get<InspectedContainer>(`/containers/${id}/json`).catch(ignoring('not-found'));
  if (!container) return [];
  const { Name, Config, HostConfig } = container;
  const names = { name: Name.replace(/^\//, ''), hostname: Config.Hostname ?? '' };
  return [{ id, ...names, nameservers: HostConfig?.Dns ?? [], endpoints: endpointsOf(container) }];
}

function endpointsOf({ NetworkSettings }: ListedContainer): AddressedContainer['endpoints'] {
  return Object.values(NetworkSettings?.Networks ?? {}).map((endpoint) => {
    const { IPAddress, GlobalIPv6Address, IPAMConfig, Aliases } = endpoint ?? {};
    const all = [IPAddress, GlobalIPv6Address, IPAMConfig?.IPv4Address, IPAMConfig?.IPv6Address];
    return { addresses: all.filter((address): address is string => !!address), aliases: Aliases ?? [] };
  });
}
