/**
 * Attaches containers that a client creates on this node's engine (`docker run`) to cluster networks. In: requests to create a
 * container. Out: the engine's response. A request that names an attachable cluster network is rewritten with the engine's name
 * for that network, the addresses that the managers reserved, and the network's DNS servers. All other requests are forwarded
 * unchanged.
 */

import type { IncomingMessage, ServerResponse } from 'node:http';
import type { NetworkResource } from '../../../proto/api/docker.ts';
import type { EngineClient, EngineResponse } from '../../../proto/engine/engine-client.ts';
import { networkIdLabel } from '../../../proto/objects/objects.ts';
import { asShoalError, isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { hostOf, isIpv6, macAddressOf, parseAddress } from '../../../proto/syntax/ip-address.ts';
import type { ApiHost, ContainerNetwork } from '../api-host.ts';
import { proxyRequest, refuseRequest } from './engine-proxy.ts';

/** This limit is larger than any container's configuration. */
const maximumBodyBytes = 4 * 1024 * 1024;
const engineModes: ReadonlySet<string> = new Set(['', 'default', 'bridge', 'host', 'none', 'nat']);
const containerIdPattern = /^[0-9a-f]{12,64}$/;

export interface EndpointConfig {
  readonly IPAMConfig?: { readonly IPv4Address?: string; readonly IPv6Address?: string } | null;
  readonly Aliases?: readonly string[] | null;
  readonly MacAddress?: string | null;
  readonly NetworkID?: string;
}

/** The fields of the body of POST /containers/create that matter here. */
interface ContainerCreate {
  /** The MAC address on the first network. Clients before API 1.44 send it here. */
  readonly MacAddress?: string | null;
  readonly HostConfig?: { readonly NetworkMode?: string; readonly Dns?: readonly string[] | null } | null;
  readonly NetworkingConfig?: {
    readonly EndpointsConfig?: Readonly<Record<string, EndpointConfig | null>> | null;
  } | null;
}

/** Handles POST /containers/create. */
export async function createContainer(
  host: ApiHost,
  engine: EngineClient,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  // The networks are keyed by their names in the request.
  const attached = new Map<string, ContainerNetwork>();
  try {
    const bytes = await readBody(request);
    const body = parseBody(bytes);
    const requested = body === undefined ? [] : requestedNetworks(body);
    if (body !== undefined && requested.length > 0) {
      const container = new URL(request.url ?? '', 'http://engine').searchParams.get('name') ?? '';
      const listed = await engine.request({ method: 'GET', path: '/networks' });
      const engineNetworks = listed.status === 200 ? (listed.json as NetworkResource[]) : [];
      for (const name of requested) {
        const found = engineNetworks.find(({ Id, Name }) => Name === name || Id === name);
        const clusterId = found?.Labels?.[networkIdLabel];
        if (found !== undefined && clusterId === undefined) continue;
        const endpoint = body.NetworkingConfig?.EndpointsConfig?.[name] ?? {};
        const network = await attachOne(host, { name, id: clusterId, container, endpoint });
        if (network !== undefined) attached.set(name, network);
      }
    }
    if (body === undefined || attached.size === 0) {
      await proxyRequest(engine, request, response, host.log, { body: bytes });
      return;
    }
    const answer = await engine.request({
      method: 'POST',
      path: request.url ?? '',
      body: JSON.stringify(withNetworks(body, attached, request.url ?? '')),
    });
    for (const { made, release } of attached.values()) answer.status < 300 ? await made() : release();
    send(response, answer.status, answer.json);
  } catch (error) {
    for (const { release } of attached.values()) release();
    refuseRequest(request, response, asShoalError(error));
  }
}

interface AttachRequest {
  /** The network's name or id in the request. */
  readonly name: string;
  /** The network's id in the cluster, when the engine has the network already. */
  readonly id: string | undefined;
  /** Name or id of the container; empty when the engine is to choose a name. */
  readonly container: string;
  readonly endpoint: EndpointConfig;
}

/** Reserves a container's addresses on a network of the cluster. Undefined when the cluster has no such network. */
export async function attachOne(
  host: ApiHost,
  { name, id, container, endpoint }: AttachRequest,
): Promise<ContainerNetwork | undefined> {
  const { IPv4Address, IPv6Address } = endpoint.IPAMConfig ?? {};
  const names = [container, ...(endpoint.Aliases ?? [])].filter(
    (one) => one !== '' && !containerIdPattern.test(one),
  );
  const chosen = [IPv4Address, IPv6Address].flatMap((one) => one || []);
  const malformed = chosen.find((one) => typeof one !== 'string' || !parseAddress(one));
  if (malformed)
    throw new ShoalError('invalid-argument', `network ${name}: "${malformed}" is not an IP address`);
  try {
    return await host.attachContainer(id ?? name, names, chosen);
  } catch (error) {
    // If the cluster lacks the network or this node has no data plane, the engine gets the request and reports any error.
    const isUnknown = isShoalError(error, 'not-found') || isShoalError(error, 'failed-precondition');
    if (id === undefined && isUnknown && error.details.network === undefined) return undefined;
    throw error;
  }
}

/**
 * Returns the requested endpoint configuration with the reserved addresses added. The MAC address is derived from the IP address. Otherwise engine 28
 * and later would choose a new MAC address at each start and announce it only once. After a reboot, other hosts miss that announcement because the
 * network is not up yet, and their containers would keep using the old MAC address.
 */
export function endpointConfigFor(network: ContainerNetwork, requested: EndpointConfig): EndpointConfig {
  const bare = network.addresses.map(hostOf);
  const [IPv4Address, IPv6Address] = [bare.find((one) => !isIpv6(one)), bare.find(isIpv6)];
  // Drop NetworkID: clients that copy an inspected container send the cluster's network id, which the engine doesn't know.
  const { NetworkID: _id, ...settings } = requested;
  return {
    ...settings,
    ...(IPv4Address ? { MacAddress: requested.MacAddress || macAddressOf(IPv4Address) } : {}),
    IPAMConfig: { ...(IPv4Address ? { IPv4Address } : {}), ...(IPv6Address ? { IPv6Address } : {}) },
  };
}

/** Returns the distinct network names in the request that may refer to cluster networks. */
function requestedNetworks({ HostConfig, NetworkingConfig }: ContainerCreate): string[] {
  const names = [HostConfig?.NetworkMode ?? '', ...Object.keys(NetworkingConfig?.EndpointsConfig ?? {})];
  return [...new Set(names)].filter((name) => !engineModes.has(name) && !name.startsWith('container:'));
}

/** Rewrites the request to use the engine's names for cluster networks. */
function withNetworks(
  body: ContainerCreate,
  attached: ReadonlyMap<string, ContainerNetwork>,
  url: string,
): ContainerCreate {
  const mode = body.HostConfig?.NetworkMode ?? '';
  const endpoints: Record<string, EndpointConfig | null> = { ...body.NetworkingConfig?.EndpointsConfig };
  for (const [name, network] of attached) {
    const legacy = name === mode && body.MacAddress ? { MacAddress: body.MacAddress } : {};
    const requested = { ...endpoints[name], ...(endpoints[name]?.MacAddress ? {} : legacy) };
    delete endpoints[name];
    endpoints[network.name] = endpointConfigFor(network, requested);
  }
  const servers = [...attached.values()].flatMap(({ nameservers }) => nameservers).slice(0, 1);
  // For a client before API 1.44 the engine ignores the MAC addresses of endpoints.
  const isOldClient = Number(/^\/v1\.(\d+)\//.exec(url)?.[1]) < 44;
  const MacAddress = isOldClient && endpoints[attached.get(mode)?.name ?? '']?.MacAddress;
  return {
    ...body,
    ...(MacAddress ? { MacAddress } : {}),
    HostConfig: {
      ...body.HostConfig,
      NetworkMode: attached.get(mode)?.name ?? mode,
      Dns: [...servers, ...(body.HostConfig?.Dns ?? [])],
    },
    NetworkingConfig: { ...body.NetworkingConfig, EndpointsConfig: endpoints },
  };
}

async function readBody(request: IncomingMessage): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let size = 0;
  for await (const chunk of request) {
    size += (chunk as Buffer).length;
    if (size > maximumBodyBytes) {
      throw new ShoalError('too-large', `the request's body is larger than ${maximumBodyBytes} bytes`);
    }
    chunks.push(chunk as Buffer);
  }
  return Buffer.concat(chunks);
}

/** Returns undefined when the body is invalid, so that the engine reports the error with its own message. */
function parseBody(bytes: Buffer): ContainerCreate | undefined {
  try {
    const body: unknown = JSON.parse(bytes.toString());
    return typeof body === 'object' && body !== null ? (body as ContainerCreate) : undefined;
  } catch {
    return undefined;
  }
}

function send(response: ServerResponse, status: number, json: EngineResponse['json']): void {
  if (response.headersSent || response.destroyed) return;
  const text = `${JSON.stringify(json ?? {})}\n`;
  response.writeHead(status, {
    'Content-Type': 'application/json',
    'Content-Length': Buffer.byteLength(text),
  });
  response.end(text);
}
