/** Endpoints for `shoal doctor` (problems, checks of all hosts, safe repairs), the dry run of the cleanup policy, and reboots. */
import {
  checkClusterSettings,
  cleanupAfterLabel,
  cleanupMinFreeLabel,
  cleanupPolicyOf,
} from '../../../proto/options/cluster-settings.ts';
import { askedToRenew } from '../../ca/rotation.ts';
import { lookupNode } from '../http/lookup.ts';
import { commit, pathParameter, query, strictFlag } from '../http/request.ts';
import type { ApiRouter } from '../http/router.ts';

export function addMaintenanceHandlers(router: ApiRouter): void {
  router.answer('get', '/swarm/problems', (cluster) => cluster.problems());
  router.answer('get', '/swarm/checks', ({ maintenance }, request) =>
    maintenance.checkHosts(strictFlag(request, 'wireguard')),
  );
  router.answer('post', '/nodes/:id/renew-certificate', async (cluster, request) => {
    await commit(cluster, [askedToRenew(lookupNode(cluster, pathParameter(request, 'id')))]);
  });
  router.answer('post', '/nodes/:id/prune-images', async (cluster, request) => {
    const { ID } = lookupNode(cluster, pathParameter(request, 'id'));
    return { Removed: await cluster.maintenance.pruneImages(ID) };
  });
  router.answer('post', '/nodes/:id/reboot', async (cluster, request) => {
    const { ID } = lookupNode(cluster, pathParameter(request, 'id'));
    await cluster.maintenance.reboot(ID, strictFlag(request, 'force'));
  });
  router.answer('get', '/nodes/:id/cleanup-plan', (cluster, request) => {
    const { ID } = lookupNode(cluster, pathParameter(request, 'id'));
    const [after, minFree] = [query(request, 'after'), query(request, 'min-free')];
    const proposed = {
      ...(after && { [cleanupAfterLabel]: after }),
      ...(minFree && { [cleanupMinFreeLabel]: minFree }),
    };
    checkClusterSettings(proposed);
    const policy = cleanupPolicyOf({ Labels: { ...cluster.store.cluster()?.Spec.Labels, ...proposed } });
    return cluster.maintenance.planCleanup(ID, policy);
  });
}
