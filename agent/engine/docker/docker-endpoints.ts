/** Connects containers that don't run to their networks. The engine only records such a change, and applies it at the next start. */
import { isDeepStrictEqual } from 'node:util';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import type { ContainerRequest } from '../engine.ts';
import type { InspectAnswer } from './container-state.ts';

type Endpoint = readonly [network: string, settings: unknown];

export function endpointsIn({ config }: ContainerRequest): Endpoint[] {
  const networking = config.NetworkingConfig as { EndpointsConfig?: Record<string, unknown> } | undefined;
  return Object.entries(networking?.EndpointsConfig ?? {});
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
