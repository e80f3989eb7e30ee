/** Endpoints for `shoal doctor` (problems, checks of all hosts, safe repairs), the dry run of the cleanup policy, and reboots. */
import type { Router } from 'express';
import {
  checkClusterSettings,
  cleanupAfterLabel,
  cleanupMinFreeLabel,
  cleanupPolicyOf,
} from '../../../proto/options/cluster-settings.ts';
import { askedToRenew } from '../../ca/rotation.ts';
import type { ApiHost } from '../api-host.ts';
import { lookupNode } from '../http/lookup.ts';
import { commit, managedCluster, pathParameter, query, strictFlag } from '../http/request.ts';

export function addMaintenanceHandlers(router: Router, host: ApiHost): void {
  router.get('/swarm/problems', async (request, response) => {
    const cluster = await managedCluster(host, request);
    response.json(cluster.problems());
  });
  router.get('/swarm/checks', async (request, response) => {
    const { maintenance } = await managedCluster(host, request);
    response.json(await maintenance.checkHosts(strictFlag(request, 'wireguard')));
  });
  router.post('/nodes/:id/renew-certificate', async (request, response) => {
    const cluster = await managedCluster(host, request);
    await commit(cluster, [askedToRenew(lookupNode(cluster, pathParameter(request, 'id')))]);
    response.end();
  });
  router.post('/nodes/:id/prune-images', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const { ID } = lookupNode(cluster, pathParameter(request, 'id'));
    response.json({ Removed: await cluster.maintenance.pruneImages(ID) });
  });
  router.post('/nodes/:id/reboot', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const { ID } = lookupNode(cluster, pathParameter(request, 'id'));
    await cluster.maintenance.reboot(ID, strictFlag(request, 'force'));
    response.end();
  });
  router.get('/nodes/:id/cleanup-plan', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const { ID } = lookupNode(cluster, pathParameter(request, 'id'));
    const [after, minFree] = [query(request, 'after'), query(request, 'min-free')];
    const proposed = {
      ...(after && { [cleanupAfterLabel]: after }),
      ...(minFree && { [cleanupMinFreeLabel]: minFree }),
    };
    checkClusterSettings(proposed);
    const policy = cleanupPolicyOf({ Labels: { ...cluster.store.cluster()?.Spec.Labels, ...proposed } });
    response.json(await cluster.maintenance.planCleanup(ID, policy));
  });
}
