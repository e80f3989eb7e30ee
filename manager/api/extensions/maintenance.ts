/** What `shoal doctor` needs: checks of all hosts, and the repairs that are safe. Also the cleanup policy's dry run. */
import { Router } from 'express';
import {
  checkClusterSettings,
  cleanupAfterLabel,
  cleanupMinFreeLabel,
  cleanupPolicyOf,
} from '../../../proto/options/cluster-settings.ts';
import { askedToRenew } from '../../ca/rotation.ts';
import type { ApiHost } from '../api-host.ts';
import { lookupNode } from '../http/lookup.ts';
import { commit, managedCluster, pathOf, query } from '../http/request.ts';

export function maintenanceRoutes(host: ApiHost): Router {
  const routes = Router();
  routes.get('/swarm/checks', async (request, response) => {
    response.json(await (await managedCluster(host, request)).maintenance.checkHosts());
  });
  routes.post('/nodes/:id/renew-certificate', async (request, response) => {
    const cluster = await managedCluster(host, request);
    await commit(cluster, [askedToRenew(lookupNode(cluster, pathOf(request, 'id')))]);
    response.status(200).end();
  });
  routes.post('/nodes/:id/prune-images', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const { ID } = lookupNode(cluster, pathOf(request, 'id'));
    response.json({ Removed: await cluster.maintenance.pruneImages(ID) });
  });
  routes.get('/nodes/:id/cleanup-plan', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const { ID } = lookupNode(cluster, pathOf(request, 'id'));
    const [after, minFree] = [query(request, 'after'), query(request, 'min-free')];
    const proposed = {
      ...(after && { [cleanupAfterLabel]: after }),
      ...(minFree && { [cleanupMinFreeLabel]: minFree }),
    };
    checkClusterSettings(proposed);
    const policy = cleanupPolicyOf({ Labels: { ...cluster.store.cluster()?.Spec.Labels, ...proposed } });
    response.json(await cluster.maintenance.planCleanup(ID, policy));
  });
  return routes;
}
