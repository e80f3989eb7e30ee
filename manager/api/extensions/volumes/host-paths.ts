/** POST /swarm/volumes/host-paths asks all nodes which of a compose project's data they have. It changes nothing. */
import type { Router } from 'express';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import {
  type HostPathsRequest,
  maxHostPaths,
  type NodeReport,
} from '../../../../proto/volumes/host-paths.ts';
import { isRemovedCopy } from '../../../model/volumes/copies.ts';
import type { ApiHost } from '../../api-host.ts';
import { jsonBody, managedCluster, scopeOf } from '../../http/request.ts';
import { reportOf } from '../../validation/host-reports.ts';
import { visibleStore } from './volume-lookup.ts';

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
        Volumes: (node.Volumes ?? [])
          .filter(({ Name }) => asked.Volumes.some((start) => Name.startsWith(start)))
          .filter(({ Name }) => !isRemovedCopy(cluster.store, node, Name))
          // With the hash of a volume's options, a user could test guesses of a password in them.
          .map(({ Options: _, ...copy }) => copy),
      }),
    );
    response.json(await Promise.all(reports));
  });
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
