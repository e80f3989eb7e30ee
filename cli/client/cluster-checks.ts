/** Checks that a command reaches the cluster that its context or its project names. */
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { ApiClient } from './api-client.ts';
import { type ClusterContext, contextOfCluster, findContext } from './contexts.ts';

export interface Manager {
  readonly url: string;
  readonly client: ApiClient;
}

export interface Identity {
  readonly clusterId: string;
  /** The cluster's name on this machine, if it has one. */
  readonly name: string | undefined;
  /** The ID and all names. */
  readonly aliases: readonly string[];
}

/** Only a manager with a quorum can answer. */
export async function clusterIdOf(client: ApiClient): Promise<string> {
  return (await client.get<{ ID: string }>('/swarm')).ID;
}

export async function requireCluster(
  { url, client }: Manager,
  { name, clusterId }: ClusterContext,
): Promise<void> {
  const found = await clusterIdOf(client);
  if (found === clusterId) return;
  throw new ShoalError(
    'failed-precondition',
    `${url} belongs to cluster ${contextOfCluster(found)?.name ?? found}, not to ${name}`,
  );
}

/** `wanted` is the project's x-shoal-context, and `url` is the manager through which the command would reach the cluster. */
export function requireProjectCluster(
  wanted: string,
  { clusterId, name, aliases }: Identity,
  url: string,
): void {
  if (aliases.includes(wanted)) return;
  const remedy = findContext(wanted)
    ? `If you mean ${wanted}, select it with "--context ${wanted}"`
    : `This machine has no context ${wanted}: add it with "shoal context create ${wanted} ssh://USER@HOST…"`;
  throw new ShoalError(
    'failed-precondition',
    `x-shoal-context ties the project to cluster ${wanted}, but this command would reach cluster ${name ?? clusterId} (${url}).\nIf you mean ${name ?? clusterId}, set x-shoal-context to that, for example in an override file. ${remedy}`,
  );
}
