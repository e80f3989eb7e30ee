/** The requests that several commands make about volumes. */
import { lacksRoute } from '../../../proto/api/http-errors.ts';
import type { InspectedVolume, ListedVolume, OtherCopy, RemoveResponse } from '../../../proto/api/volumes.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import type { ApiClient } from '../../client/api-client.ts';

export function volumePath(name: string): string {
  return `/swarm/volumes/${encodeURIComponent(name)}`;
}

/** Without `size`, no node is asked, so this is cheap enough for polling. */
export function getVolume(client: ApiClient, name: string, { size = false } = {}): Promise<InspectedVolume> {
  return client.get<InspectedVolume>(volumePath(name), { size: String(size) }).catch(explainOlderDaemon);
}

/** As getVolume; undefined when the cluster has no record of the name and no node has such a volume. */
export function findVolume(client: ApiClient, name: string, { size = false } = {}) {
  return getVolume(client, name, { size }).catch((error: unknown) => {
    if (isShoalError(error, 'not-found')) return undefined;
    throw error;
  });
}

export function getVolumes(client: ApiClient, query: Record<string, string | undefined> = {}) {
  return client.get<ListedVolume[]>('/swarm/volumes', query).catch(explainOlderDaemon);
}

/** Empty with a manager of 0.3.0, which can't list them. */
export function getOtherCopies(client: ApiClient, { size = false } = {}): Promise<OtherCopy[]> {
  return client.get<OtherCopy[]>('/swarm/volume-copies', { size: String(size) }).catch((error: unknown) => {
    if (lacksRoute(error)) return [];
    throw error;
  });
}

export function removeCopy(client: ApiClient, name: string, node: string, force: boolean) {
  return client
    .delete<RemoveResponse>(`${volumePath(name)}/copies/${encodeURIComponent(node)}`, {
      force: String(force),
    })
    .catch((error: unknown) => {
      if (!lacksRoute(error)) throw error;
      throw new ShoalError(
        'not-supported',
        `this manager can't remove single copies: upgrade it to Shoal 0.4.0 or newer (docs/upgrade.md), or run \`docker volume rm ${name}\` on node ${node}`,
      );
    });
}

/** Throws `error`, or a clearer one when the daemon lacks the route. */
export function explainOlderDaemon(error: unknown): never {
  if (!lacksRoute(error)) throw error;
  throw new ShoalError(
    'not-supported',
    'this daemon does not record volumes: upgrade it to Shoal 0.3.0 or newer (docs/upgrade.md). "docker volume" shows those of its engine',
  );
}
