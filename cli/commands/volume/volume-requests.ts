import type { InspectedVolume, ListedVolume, OtherCopy, RemoveResponse } from '../../../proto/api/volumes.ts';
import { ignoring } from '../../../proto/runtime/errors.ts';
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

export function getOtherCopies(client: ApiClient, { size = false } = {}): Promise<OtherCopy[]> {
  return client.get<OtherCopy[]>('/swarm/volume-copies', { size: String(size) });
}

export function removeCopy(client: ApiClient, name: string, node: string, force: boolean) {
  return client.delete<RemoveResponse>(`${volumePath(name)}/copies/${encodeURIComponent(node)}`, {
    force: String(force),
  });
}
