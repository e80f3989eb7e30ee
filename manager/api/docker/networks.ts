/** /networks: the networks of the cluster and of this node's engine in one list. */
import type { Request, Response, Router } from 'express';
import type { NetworkResource } from '../../../proto/api/docker.ts';
import { swarmError } from '../../../proto/api/http-errors.ts';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import type { NetworkId } from '../../../proto/objects/ids.ts';
import { type Network, type NetworkSpec, networkIdLabel } from '../../../proto/objects/objects.ts';
import { checkLimits } from '../../../proto/options/limits.ts';
import { ignoring, ShoalError } from '../../../proto/runtime/errors.ts';
import { newMeta } from '../../model/change.ts';
import { subnetUse } from '../../model/networks/address-supply.ts';
import { describeHostOverlap, describeSubnetConflict } from '../../model/networks/conflicts.ts';
import { ingressNetwork } from '../../model/networks/network-attachment.ts';
import type { View } from '../../model/view.ts';
import type { ApiHost } from '../api-host.ts';
import { attachOne, type EndpointConfig, endpointConfigFor } from '../engine/container-create.ts';
import { forgetRemovedContainers } from '../engine/container-networks.ts';
import {
  clusterNetworkId,
  clusterNetworkResponse,
  engineNetworks,
  forwardRequest,
  sendEngineResponse,
  shownName,
} from '../engine/engine-networks.ts';
import {
  checkFilters,
  filterByPattern,
  filterWords,
  hasLabels,
  matchesExactly,
  readFilters,
} from '../http/filters.ts';
import { lookup } from '../http/lookup.ts';
import { localNetwork, networkResponse, predefinedNetworks } from '../http/object-responses.ts';
import { actionPlan, requireShownPlan } from '../http/plans.ts';
import {
  adminLimitsOf,
  apiVersion,
  commit,
  idMaker,
  jsonBody,
  managedCluster,
  pathParameter,
  query,
  requireOwnStack,
  strictFlag,
  uncheckedBody,
} from '../http/request.ts';
import { type NetworkCreateRequest, readNetworkCreate } from '../validation/cluster-schema.ts';
import type { Warn } from '../validation/fields.ts';
import { checkNetwork } from '../validation/network-validation.ts';
import { networkUser } from '../validation/removal-check.ts';
import { networkRemoval } from '../validation/removal-intents.ts';
import { lastKnownCluster } from './last-known-cluster.ts';
import { pruneNetworks } from './network-prune.ts';
import { servicesOnNetwork } from './network-services.ts';

/** One request, with the engine client that its caller may use. */
interface Call {
  readonly host: ApiHost;
  readonly engine: EngineClient;
  readonly request: Request;
  readonly response: Response;
}

export function addNetworkHandlers(router: Router, host: ApiHost, engine: EngineClient): void {
  const handler = (handle: (call: Call) => Promise<void>) => (request: Request, response: Response) =>
    handle({ host, engine, request, response });
  router.get('/networks', async (request, response) => {
    response.json(await listNetworks({ host, engine, request, response }));
  });
  router.post('/networks/create', handler(createNetwork));
  router.post('/networks/prune', async (request, response) => {
    response.json({ NetworksDeleted: await pruneNetworks(host, engine, request) });
  });
  router.get('/networks/:id', handler(inspectNetwork));
  router.post('/networks/:id/remove/plan', async (request, response) => {
    const { store } = await managedCluster(host, request);
    const network = lookup(store, 'network', pathParameter(request, 'id'));
    response.json(actionPlan(networkRemoval(network), () => requireUnused(store, network)));
  });
  router.delete('/networks/:id', handler(removeNetwork));
  for (const verb of ['connect', 'disconnect'] as const) {
    const change = handler((call) => changeConnection(call, verb));
    router.post(`/networks/:id/${verb}`, change);
  }
}

/** Returns the cluster's networks, or undefined on a non-manager. Such a node knows only the networks on its own engine. */
async function clusterNetworks({ host, request }: Call) {
  if (host.membership().kind !== 'manager') return undefined;
  const { store } = await lastKnownCluster(host, request);
  return { view: store, networks: store.list('network') };
}

// ---------------------------------------------------------------- lists

async function listNetworks(call: Call): Promise<unknown[]> {
  const { engine, request } = call;
  const filters = readFilters(request);
  checkFilters(filters, ['dangling', 'driver', 'id', 'label', 'name', 'scope', 'type']);
  const types = filterWords(filters, 'type', ['builtin', 'custom']);
  const dangling = filterWords(filters, 'dangling', ['true', 'false', '1', '0']);
  const [cluster, local] = await Promise.all([
    clusterNetworks(call),
    engineNetworks(engine, request, query(request, 'filters')),
  ]);
  const passes = (one: NetworkResource): boolean =>
    matchesExactly(filters, 'driver', one.Driver) &&
    matchesExactly(filters, 'scope', one.Scope) &&
    hasLabels(filters, 'label', one.Labels ?? {}) &&
    (types.length === 0 ||
      types.includes(one.Scope === 'local' && isPredefined(one.Name) ? 'builtin' : 'custom'));
  const matching = (all: NetworkResource[]) => {
    const named = filterByPattern(filters, 'name', all.filter(passes), ({ Name }) => Name);
    return filterByPattern(filters, 'id', named, ({ Id }) => Id);
  };
  const own = local.filter((one) => clusterNetworkId(one) === undefined);
  if (!cluster) return matching([...(await implementedNetworks(call)), ...own]);
  const wantsUsed = dangling.map((word) => word === 'false' || word === '0');
  const ofCluster = cluster.networks
    .filter(
      (network) =>
        wantsUsed.length === 0 || wantsUsed.includes(networkUser(cluster.view, network) !== undefined),
    )
    .map((network) => listedResponse(network) as unknown as NetworkResource);
  return matching([...ofCluster, ...own]);
}

/** Formats a network for a list, where Docker omits containers and writes empty labels as null. */
function listedResponse(network: Network): Record<string, unknown> {
  const Labels = Object.keys(network.Spec.Labels).length === 0 ? null : network.Spec.Labels;
  return { ...networkResponse(network), Containers: null, Labels };
}

async function implementedNetworks({ host, engine, request }: Call): Promise<NetworkResource[]> {
  const implemented = await engineNetworks(engine, request, JSON.stringify({ label: [networkIdLabel] }));
  return implemented.flatMap((one) => {
    const id = clusterNetworkId(one);
    return id === undefined ? [] : [clusterNetworkResponse(one, id, host.membership())];
  });
}

function isPredefined(name: string): boolean {
  return predefinedNetworks.some((network) => network.name === name);
}

// ---------------------------------------------------------------- single networks

/**
 * The result of a lookup: a network of the cluster or of the engine. `local` is the engine's network that implements the cluster
 * network on this node, if any. 'local-only' means that this node is not a manager and knows only its engine's network.
 */
type Found =
  | { readonly kind: 'cluster'; readonly network: Network; readonly local: NetworkResource | undefined }
  | { readonly kind: 'local-only'; readonly local: NetworkResource; readonly id: string }
  | { readonly kind: 'engine'; readonly network: NetworkResource };

interface Candidate {
  readonly id: string;
  readonly name: string;
  readonly found: Found;
}

/** Finds a cluster or engine network by its full id, then by its full name, then by an id prefix. Errors have Docker's messages. */
async function find(call: Call, input: string, scope = ''): Promise<Found> {
  const [cluster, local] = await Promise.all([
    clusterNetworks(call),
    engineNetworks(call.engine, call.request, ''),
  ]);
  const localByClusterId = new Map(local.map((one) => [clusterNetworkId(one), one]));
  const ofEngine = local.flatMap((network): Candidate[] => {
    const id = clusterNetworkId(network);
    if (id === undefined) {
      return [{ id: network.Id, name: network.Name, found: { kind: 'engine', network } }];
    }
    return cluster
      ? []
      : [{ id, name: shownName(network), found: { kind: 'local-only', local: network, id } }];
  });
  const ofCluster = (cluster?.networks ?? []).map((network): Candidate => {
    const found = { kind: 'cluster', network, local: localByClusterId.get(network.ID) } as const;
    return { id: network.ID, name: network.Spec.Name, found };
  });
  const all = [...ofEngine, ...ofCluster].filter(
    ({ found }) => scope === '' || scope === (found.kind === 'engine' ? found.network.Scope : 'swarm'),
  );
  // Containers refer to networks by the engine's ids, so looking up an engine id must also find the cluster network.
  const implementing = local.find((network) => network.Id === input);
  const wanted = (implementing && clusterNetworkId(implementing)) ?? input;
  const exact = all.find(({ id }) => id === wanted);
  if (exact) return exact.found;
  const named = all.filter(({ name }) => name === input);
  const withPrefix = input === '' ? [] : all.filter(({ id }) => id.startsWith(input));
  for (const [matches, by] of [
    [named, 'name'],
    [withPrefix, 'ID prefix'],
  ] as const) {
    if (matches.length === 1) return matches[0]!.found;
    if (matches.length > 1) {
      const count = `${matches.length} matches found based on ${by}`;
      throw new ShoalError('invalid-argument', `network ${input} is ambiguous (${count})`);
    }
  }
  throw new ShoalError('not-found', `network ${input} not found`);
}

async function inspectNetwork(call: Call): Promise<void> {
  const { host, request, response } = call;
  const input = pathParameter(request, 'id');
  const scope = query(request, 'scope');
  const predefined = predefinedNetworks.find((network) => network.name === input);
  if (predefined && scope === 'swarm') {
    // With scope=swarm, return the predefined network that services use under this name.
    response.json({ ...localNetwork(predefined.name, predefined.driver), Scope: 'swarm' });
    return;
  }
  const found = await find(call, input, scope);
  if (found.kind === 'engine') {
    // The engine is unreachable and this network comes from the fallback list, so the engine is not queried for details.
    if (found.network.Id === found.network.Name) response.json(found.network);
    else await passToEngine(call, 'GET', found.network);
    return;
  }
  const local = found.local && (await inspectLocal(call, found.local));
  if (found.kind === 'local-only')
    response.json(clusterNetworkResponse(local ?? found.local, found.id, host.membership()));
  else {
    const { store } = await lastKnownCluster(host, request);
    const Services = strictFlag(request, 'verbose') ? servicesOnNetwork(store, found.network) : undefined;
    const Containers = local?.Containers ?? {};
    const Subnets = apiVersion(request) >= 52 ? subnetUse(store, found.network) : undefined;
    const Status = Subnets && { IPAM: { Subnets } };
    response.json({ ...networkResponse(found.network), Containers, Services, Status });
  }
}

/** Sends the request with the client's query to a network of the engine, and the engine's response to the client. */
async function passToEngine(
  { engine, request, response }: Call,
  method: 'GET' | 'POST' | 'DELETE',
  network: NetworkResource,
  rest = '',
): Promise<void> {
  const at = request.url.indexOf('?');
  const path = `/networks/${encodeURIComponent(network.Id)}${rest}${at < 0 ? '' : request.url.slice(at)}`;
  sendEngineResponse(await forwardRequest(engine, request, method, path), response);
}

/** Returns the engine's network with its containers; undefined if the network was removed in the meantime. */
async function inspectLocal({ engine, request }: Call, local: NetworkResource) {
  const answer = await forwardRequest(engine, request, 'GET', `/networks/${encodeURIComponent(local.Id)}`);
  return answer.status === 200 ? (answer.json as NetworkResource) : undefined;
}

// ---------------------------------------------------------------- changes

async function createNetwork(call: Call): Promise<void> {
  const { engine, request, response } = call;
  const raw = uncheckedBody(request);
  if (!isClusterNetwork(raw)) {
    checkLimits(raw, 'body');
    await refuseTakenName(call, nameOf(raw));
    sendEngineResponse(await forwardRequest(engine, request, 'POST', '/networks/create'), response);
    return;
  }
  const warnings: string[] = [];
  const warn = (warning: string) => warnings.push(warning);
  const { Id, overlap } = await createClusterNetwork(call, readNetworkCreate(raw, { warn }), warn);
  response.status(201).json({ Id, Warning: [...warnings, ...(overlap ? [overlap] : [])].join('; ') });
}

/** Whether the request is for a cluster network, meaning that it has the overlay driver, a cluster scope or `Ingress`. */
function isClusterNetwork(body: unknown): boolean {
  if (typeof body !== 'object' || body === null) return true;
  const fields = new Map(Object.entries(body).map(([key, value]) => [key.toLowerCase(), value as unknown]));
  const scope = fields.get('scope');
  if (fields.get('driver') === 'overlay') return true;
  return scope === 'swarm' || scope === 'global' || fields.get('ingress') === true;
}

function nameOf(body: unknown): string {
  const entry = Object.entries(body as object).find(([key]) => key.toLowerCase() === 'name');
  return typeof entry?.[1] === 'string' ? entry[1] : '';
}

function nameTaken(name: string): ShoalError {
  return new ShoalError('conflict', `network with name ${name} already exists`);
}

async function refuseTakenName(call: Call, name: string): Promise<void> {
  const cluster = await clusterNetworks(call);
  if (cluster && cluster.view.find('network', 'name', name).length > 0) throw nameTaken(name);
}

async function createClusterNetwork({ host, engine, request }: Call, body: NetworkCreateRequest, warn: Warn) {
  const Spec = specOf(body);
  requireOwnStack(request, 'network', Spec);
  const cluster = await managedCluster(host, request);
  checkLimits(body, 'body', () => [], adminLimitsOf(request, cluster, warn));
  if (isPredefined(Spec.Name)) {
    throw new ShoalError(
      'permission-denied',
      `operation is not permitted on predefined ${Spec.Name} network`,
    );
  }
  checkNetwork(Spec);
  const ingress = Spec.Ingress ? ingressNetwork(cluster.store) : undefined;
  if (ingress) throw swarmError('already-exists', `ingress network (${ingress.ID}) is already present`);
  const local = await engineNetworks(engine, request, '');
  const isTaken = local.some((one) => one.Name === Spec.Name && clusterNetworkId(one) === undefined);
  if (isTaken || cluster.store.find('network', 'name', Spec.Name).length > 0) throw nameTaken(Spec.Name);
  const overlap = describeSubnetConflict(cluster.store, Spec);
  if (overlap !== undefined) {
    throw new ShoalError(
      'permission-denied',
      `Pool overlaps with other one on this address space: ${overlap}`,
    );
  }
  const object = newNetwork(idMaker(host)<NetworkId>(), Spec);
  await commit(cluster, [{ op: 'create', kind: 'network', object }]);
  return { Id: object.ID, overlap: describeHostOverlap(cluster.store, Spec) };
}

/** Builds a new network object. Unless the spec has a subnet, the subnet is allocated later. */
function newNetwork(id: NetworkId, Spec: NetworkSpec): Network {
  const IPAMOptions = {
    Driver: Spec.IPAMOptions?.Driver ?? { Name: 'default' },
    Configs: Spec.IPAMOptions?.Configs ?? [],
  };
  return { ...newMeta(id), Spec, IPAMOptions };
}

function specOf(body: NetworkCreateRequest): NetworkSpec {
  const { IPAM } = body;
  const Configs = (IPAM?.Config ?? []).filter((config) => Object.values(config).some((value) => value));
  return {
    Name: body.Name,
    Labels: body.Labels,
    DriverConfiguration: { Name: body.Driver, ...(body.Options ? { Options: body.Options } : {}) },
    ...(body.Internal ? { Internal: true } : {}),
    ...(body.Attachable ? { Attachable: true } : {}),
    ...(body.Ingress ? { Ingress: true } : {}),
    ...(body.EnableIPv6 ? { IPv6Enabled: true } : {}),
    Scope: 'swarm',
    IPAMOptions: {
      Driver: { Name: IPAM?.Driver || 'default', ...(IPAM?.Options ? { Options: IPAM.Options } : {}) },
      ...(Configs.length > 0 ? { Configs } : {}),
    },
  };
}

function requireUnused(view: View, network: Network): void {
  const publisher =
    network.Spec.Ingress && !network.IsRetired ? view.find('service', 'ingress', 'true')[0] : undefined;
  if (publisher) {
    throw swarmError(
      'failed-precondition',
      `ingress network cannot be removed because service ${publisher.ID} depends on it`,
    );
  }
  const user = networkUser(view, network);
  if (user !== undefined) {
    throw swarmError('failed-precondition', `network ${network.ID} is in use by ${user}`);
  }
}

async function removeNetwork(call: Call): Promise<void> {
  const { host, request, response } = call;
  const input = pathParameter(request, 'id');
  if (isPredefined(input)) {
    throw new ShoalError('permission-denied', `${input} is a pre-defined network and cannot be removed`);
  }
  const found = await find(call, input);
  if (found.kind === 'engine') return passToEngine(call, 'DELETE', found.network);
  const cluster = await managedCluster(host, request);
  if (found.kind === 'local-only') throw new ShoalError('not-found', `network ${input} not found`);
  await forgetRemovedContainers(host, cluster);
  requireShownPlan(request, () => networkRemoval(found.network));
  requireUnused(cluster.store, found.network);
  await commit(cluster, [{ op: 'remove', kind: 'network', id: found.network.ID }]);
  response.status(204).end();
}

/** Connects a standalone container to a network, or disconnects it. Works for engine networks and attachable cluster networks. */
async function changeConnection(call: Call, verb: 'connect' | 'disconnect'): Promise<void> {
  const input = pathParameter(call.request, 'id');
  const known = await find(call, input).catch(ignoring('not-found'));
  // A worker knows only the networks that it uses, so the managers must look for any other.
  const isOnWorker = call.host.membership().kind === 'worker';
  if (!known && isOnWorker && verb === 'connect' && (await connectToClusterNetwork(call, undefined, input)))
    return;
  const found = known ?? (await find(call, input));
  if (found.kind === 'engine') return passToEngine(call, 'POST', found.network, `/${verb}`);
  const { local } = found;
  const name = found.kind === 'cluster' ? found.network.Spec.Name : found.local.Name;
  if (verb === 'connect' && found.kind === 'cluster' && !found.network.Spec.Attachable) {
    const reason = `rpc error: code = PermissionDenied desc = network ${name} not manually attachable`;
    throw new ShoalError('permission-denied', `Could not attach to network ${name}: ${reason}`);
  }
  const id = found.kind === 'cluster' ? found.network.ID : found.id;
  if (verb === 'connect' && (await connectToClusterNetwork(call, id, name))) return;
  if (!local) {
    throw new ShoalError(
      'not-found',
      `network ${name} is not on this node: containers can be connected only on nodes that run one of its tasks`,
    );
  }
  await passToEngine(call, 'POST', local, `/${verb}`);
}

/**
 * Connects a container with addresses that the managers reserve. Returns false when this node has no data plane, in which case
 * the engine must connect the container by itself.
 */
async function connectToClusterNetwork(call: Call, id: string | undefined, name: string): Promise<boolean> {
  const { host, engine, request, response } = call;
  const body = jsonBody(request) as { Container?: string; EndpointConfig?: EndpointConfig | null };
  const endpoint = body.EndpointConfig ?? {};
  const attachment = { name, id, container: body.Container ?? '', endpoint };
  const network = await attachOne(host, attachment).catch(ignoring('failed-precondition'));
  if (network === undefined) return false;
  const answer = await engine
    .request({
      method: 'POST',
      // Use the engine's newest API version, because versions before 1.54 ignore the MAC address.
      path: `/networks/${encodeURIComponent(network.name)}/connect`,
      body: JSON.stringify({ ...body, EndpointConfig: endpointConfigFor(network, endpoint) }),
    })
    .catch((error: unknown) => {
      network.release();
      throw error;
    });
  if (answer.status < 300) await network.made();
  else network.release();
  sendEngineResponse(answer, response);
  return true;
}
