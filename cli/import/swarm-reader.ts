/** Reads a running Docker Swarm through its API. In: the address of one of its managers. Out: the objects for an import. */

import type { NetworkResource } from '../../proto/api/docker.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import type { ApiClient } from '../client/api-client.ts';
import { type Host, parseHost } from '../client/hosts.ts';
import { UsageError } from '../usage-error.ts';
import type { SourceSwarm } from './import-plan.ts';

export function parseSource(text: string, certPath: string | undefined): Host {
  const host = parseHost(text, certPath);
  if (host) return host.kind === 'ssh' ? { ...host, isEngine: true } : host;
  throw new UsageError(
    `--from ${text}: write ssh://USER@HOST, unix:///PATH or tcp://HOST:PORT of one of the Swarm's managers`,
  );
}

/** All objects of the swarm. Throws 'failed-precondition' when the host is not a manager of a Docker Swarm. */
export async function readSwarm(client: ApiClient): Promise<SourceSwarm> {
  const cluster = await client.get<SourceSwarm['cluster']>('/swarm').catch((error: unknown) => {
    throw new ShoalError(
      'failed-precondition',
      `the host does not respond as a Docker Swarm manager: ${messageOf(error)}`,
      { cause: error },
    );
  });
  const list = async <T>(path: string): Promise<T[]> => (await client.get<T[] | null>(path)) ?? [];
  const services = await list<SourceSwarm['services'][number]>('/services');
  const volumes = await client.get<{ Volumes?: { Name: string; ClusterVolume?: unknown }[] | null }>(
    '/volumes',
  );
  return {
    cluster,
    services,
    networks: await networksOf(client, services),
    configs: await list('/configs'),
    secrets: await list('/secrets'),
    nodes: await list('/nodes'),
    tasks: await list('/tasks'),
    clusterVolumes: (volumes.Volumes ?? []).flatMap((one) => (one.ClusterVolume ? [one.Name] : [])),
  };
}

/** Returns the swarm's networks. Adds the engine networks that services refer to by id but that the network list omits. */
async function networksOf(client: ApiClient, services: SourceSwarm['services']): Promise<NetworkResource[]> {
  const networks = (await client.get<NetworkResource[] | null>('/networks')) ?? [];
  const known = new Set(networks.map(({ Id }) => Id));
  const named = services.flatMap(({ Spec }) => Spec.TaskTemplate.Networks ?? Spec.Networks ?? []);
  const unknown = [...new Set(named.map(({ Target }) => Target))].filter((id) => !known.has(id));
  for (const id of unknown) {
    const found = await client
      .get<NetworkResource>(`/networks/${encodeURIComponent(id)}`, { scope: 'swarm' })
      .catch(() => undefined);
    if (found) networks.push({ ...found, Id: id });
  }
  return networks;
}
