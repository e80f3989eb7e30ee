/** Answers the filters of `docker ps` that the engine can't answer alone, because it knows neither tasks nor the cluster's network ids. */
import type { NetworkResource } from '../../../proto/api/docker.ts';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import { taskIdLabel } from '../../../proto/objects/container-labels.ts';
import type { Labels } from '../../../proto/objects/objects.ts';
import { filterValues, parseFilters } from '../http/filters.ts';
import { clusterNetworkId } from './engine-networks.ts';

export interface ContainerListing {
  /** The request's target for the engine. */
  readonly url: string;
  /** Removes containers from the engine's response. */
  narrow(body: string): string;
}

export async function containerListing(engine: EngineClient, url: string): Promise<ContainerListing> {
  const { pathname, searchParams } = new URL(url, 'http://engine');
  const text = searchParams.get('filters') ?? '';
  if (!pathname.endsWith('/containers/json') || !/"(network|is-task)"/.test(text))
    return { url, narrow: (body) => body };
  const filters = new Map(parseFilters(text));
  const networks = filterValues(filters, 'network');
  if (networks.length > 0) filters.set('network', [...networks, ...(await engineIdsOf(engine, networks))]);
  // The engine refuses any other value with its own message.
  const isTask = new Map([
    ['true', true],
    ['1', true],
    ['false', false],
    ['0', false],
  ]).get(filterValues(filters, 'is-task').join());
  if (isTask !== undefined) filters.delete('is-task');
  searchParams.set('filters', JSON.stringify(Object.fromEntries(filters)));
  const narrow = (body: string) => {
    if (isTask === undefined) return body;
    const containers = JSON.parse(body) as { Labels: Labels | null }[];
    return JSON.stringify(containers.filter((one) => (one.Labels?.[taskIdLabel] !== undefined) === isTask));
  };
  return { url: `${pathname}?${searchParams}`, narrow };
}

async function engineIdsOf(engine: EngineClient, prefixes: readonly string[]): Promise<string[]> {
  const networks = await engine.get<NetworkResource[]>('/networks');
  return networks
    .filter((network) => prefixes.some((prefix) => clusterNetworkId(network)?.startsWith(prefix)))
    .map(({ Id }) => Id);
}
