/** Volume requests that several commands share. */
import { lacksHandler } from '../../../proto/api/http-errors.ts';
import type { InspectedVolume, ListedVolume, OtherCopy, RemoveResponse } from '../../../proto/api/volumes.ts';
import { ignoring, ShoalError } from '../../../proto/runtime/errors.ts';
import type { ApiClient } from '../../client/api-client.ts';

export function volumePath(name: string): string {
  return `/swarm/volumes/${encodeURIComponent(name)}`;
}

/** Without `size`, no node is queried, so this is cheap enough for polling. */
export function getVolume(client: ApiClient, name: string, { size = false } = {}): Promise<InspectedVolume> {
  return client.get<InspectedVolume>(volumePath(name), { size: String(size) });
}

/** Like getVolume, but returns undefined when neither the cluster's records nor any node has a volume of this name. */
export function findVolume(client: ApiClient, name: string, { size = false } = {}) {
  return getVolume(client, name, { size }).catch(ignoring('not-found'));
}

export function getVolumes(client: ApiClient, query: Record<string, string | undefined> = {}) {
  return client.get<ListedVolume[]>('/swarm/volumes', query);
}

/** Returns an empty list for a manager of version 0.3.0, which can't list these copies. */
export function getOtherCopies(client: ApiClient, { size = false } = {}): Promise<OtherCopy[]> {
  return client.get<OtherCopy[]>('/swarm/volume-copies', { size: String(size) }).catch((error: unknown) => {
    if (lacksHandler(error)) return [];
    throw error;
  });
}

export function removeCopy(client: ApiClient, name: string, node: string, force: boolean) {
  return client
    .delete<RemoveResponse>(`${volumePath(name)}/copies/${encodeURIComponent(node)}`, {
      force: String(force),
    })
    .catch((error: unknown) => {
      if (!lacksHandler(error)) throw error;
      throw new ShoalError(
        'not-supported',
        `this manager can't remove a single copy of a volume: upgrade it to Shoal 0.4.0 or newer (docs/upgrade.md), or run \`docker volume rm ${name}\` on node ${node}`,
      );
    });
}
