/** POST /swarm/volumes/host-paths asks all nodes which of a compose project's data they have. It changes nothing. */
import type { Router } from 'express';
import type { Caller } from '../../../../proto/objects/access.ts';
import type { ClusterNode } from '../../../../proto/objects/objects.ts';
import { messageOf, ShoalError } from '../../../../proto/runtime/errors.ts';
import {
  type HostPathsRequest,
  type HostReport,
  maxHostPaths,
  type NodeReport,
} from '../../../../proto/volumes/host-paths.ts';
import { isRemovedCopy, reportsVolumes } from '../../../model/volumes/copies.ts';
import type { ApiHost, ManagedCluster } from '../../api-host.ts';
import { jsonBody, managedCluster, scopeOf } from '../../http/request.ts';
import { visibleStore } from './volume-lookup.ts';

const timeoutMs = 10_000;

export function addHostPathHandlers(router: Router, host: ApiHost): void {
  router.post('/swarm/volumes/host-paths', async (request, response) => {
    const asked = readRequest(jsonBody(request));
    const cluster = await managedCluster(host, request);
    const { caller } = scopeOf(request);
    const view = visibleStore(cluster, request);
    const Removed = asked.Volumes.filter((name) => view.find('removedVolume', 'name', name).length > 0);
    const reports = view.list('node').map(
      async (node): Promise<NodeReport> => ({
        ...(await reportOf(cluster, caller, node, asked)),
        NodeID: node.ID,
        Removed,
        Volumes: (node.Volumes ?? []).filter(
          ({ Name }) =>
            asked.Volumes.some((one) => Name.startsWith(one)) && !isRemovedCopy(cluster.store, node, Name),
        ),
      }),
    );
    response.json(await Promise.all(reports));
  });
}

export async function reportOf(
  { volumeHosts }: ManagedCluster,
  { Name, Role, Grants }: Caller,
  node: ClusterNode,
  asked: HostPathsRequest,
): Promise<HostReport> {
  const without = (Problem: string) => ({ Paths: {}, VolumePaths: {}, Containers: [], Problem });
  if (node.Status.State === 'down') return without('is down');
  if (!reportsVolumes(node)) return without('is a stock engine or runs an older shoald');
  // The response reveals information about host paths, so it requires the same grant as a bind mount.
  if (Role !== 'admin' && !Grants.includes('bind-mounts'))
    return without(
      `can be queried only by users with a grant (shoal user update ${Name} --grant-add bind-mounts)`,
    );
  return volumeHosts
    .request(node.ID, 'paths', asked, { timeoutMs })
    .catch((error: unknown) => without(`could not be queried (${messageOf(error)})`));
}

function readRequest(body: unknown): HostPathsRequest {
  const { Project, Paths, Volumes } = (body ?? {}) as Record<string, unknown>;
  const isList = (list: unknown, form: RegExp): list is string[] =>
    Array.isArray(list) &&
    list.length <= maxHostPaths &&
    list.every((one) => typeof one === 'string' && form.test(one));
  if (typeof Project === 'string' && isList(Paths, /^\/[^\0]{0,4095}$/) && isList(Volumes, /./))
    return { Project, Paths, Volumes };
  throw new ShoalError(
    'invalid-argument',
    `the body must be {"Project": NAME, "Paths": [ABSOLUTE PATH, …], "Volumes": [NAME, …]}, with at most ${maxHostPaths} paths and volumes`,
  );
}
