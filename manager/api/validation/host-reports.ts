/** Asks a node what it has at host paths. */
import type { Caller } from '../../../proto/objects/access.ts';
import { runsShoald } from '../../../proto/objects/node.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import { plainShoal } from '../../../proto/syntax/recommended-commands.ts';
import type { HostPathsRequest, HostReport } from '../../../proto/volumes/host-paths.ts';
import type { ManagedCluster } from '../api-host.ts';

const timeoutMs = 10_000;

/** A report reveals information about host paths, so it requires the same grant as a bind mount. */
export function mayQueryPaths({ Role, Grants }: Caller): boolean {
  return Role === 'admin' || Grants.includes('bind-mounts');
}

export async function reportOf(
  { volumeHosts }: ManagedCluster,
  caller: Caller,
  node: ClusterNode,
  asked: HostPathsRequest,
): Promise<HostReport> {
  const without = (Problem: string) => ({ Paths: {}, VolumePaths: {}, Containers: [], Problem });
  if (node.Status.State === 'down') return without('is down');
  if (!runsShoald(node)) return without('is a stock engine');
  if (!mayQueryPaths(caller))
    return without(
      `can be queried only by users with a grant (${plainShoal} user update ${caller.Name} --grant-add bind-mounts)`,
    );
  return volumeHosts
    .request(node.ID, 'paths', asked, { timeoutMs })
    .catch((error: unknown) => without(`could not be queried (${messageOf(error)})`));
}
