/** Connects containers that don't run to their networks. The engine only records such a change, and applies it at the next start. */
import { isDeepStrictEqual } from 'node:util';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import type { ContainerRequest } from '../engine.ts';
import type { InspectAnswer } from './container-state.ts';

type Settings = { readonly MacAddress?: string };
type Endpoint = readonly [network: string, settings: Settings];

/** Engines before this API version accept only one network at creation. */
const severalNetworksMinor = 44;

function endpointsIn({ config }: ContainerRequest): Endpoint[] {
  const networking = config.NetworkingConfig as { EndpointsConfig?: Record<string, Settings> } | undefined;
  return Object.entries(networking?.EndpointsConfig ?? {});
}

/** An engine takes MAC addresses only at a container's creation, and ignores them in `connect`. */
function hasMacAddress(endpoints: readonly Endpoint[]): boolean {
  return endpoints.some(([, { MacAddress }]) => MacAddress);
}

/** Decides which networks the engine gets with the container, and which are connected afterwards. */
export async function splitEndpoints(api: EngineClient, request: ContainerRequest) {
  const endpoints = endpointsIn(request);
  const wantsAll = hasMacAddress(endpoints.slice(1));
  if (wantsAll) await api.ping();
  const count = wantsAll && api.minor >= severalNetworksMinor ? endpoints.length : 1;
  return { atCreation: endpoints.slice(0, count), afterwards: endpoints.slice(count) };
}

export async function connect(api: EngineClient, id: string, endpoints: readonly Endpoint[]): Promise<void> {
  for (const [network, EndpointConfig] of endpoints)
    await api.post(`/networks/${encodeURIComponent(network)}/connect`, { Container: id, EndpointConfig });
}

/** See Engine.reconnect. */
export async function reconnect(
  api: EngineClient,
  { Id, HostConfig, NetworkSettings }: InspectAnswer,
  request: ContainerRequest,
): Promise<boolean> {
  const wanted = request.config.HostConfig as InspectAnswer['HostConfig'];
  if (!isDeepStrictEqual(fixedSettings(HostConfig), fixedSettings(wanted))) return false;
  const endpoints = endpointsIn(request);
  if (hasMacAddress(endpoints)) return false;
  // A container without endpoints has one of the engine's own networks.
  const own = endpoints.length === 0 ? [wanted?.NetworkMode ?? 'bridge'] : [];
  for (const network of Object.keys(NetworkSettings?.Networks ?? {}).filter((name) => !own.includes(name)))
    await api.post(`/networks/${encodeURIComponent(network)}/disconnect`, { Container: Id, Force: true });
  await connect(api, Id, endpoints);
  return true;
}

function fixedSettings(config: InspectAnswer['HostConfig']): unknown {
  const mounts = (config?.Mounts ?? []).map(({ Source, Target, ReadOnly }) => [
    Source || '',
    Target,
    !!ReadOnly,
  ]);
  return { mounts, nameservers: config?.Dns ?? [] };
}
