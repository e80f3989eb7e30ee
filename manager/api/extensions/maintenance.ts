/** Endpoints for `shoal doctor` (problems, checks of all hosts, safe repairs), the dry run of the cleanup policy, and reboots. */

import type { Router } from 'express';
import type { Diagnosis, Problem } from '../../../proto/api/problems.ts';
import {
  checkClusterSettings,
  cleanupAfterLabel,
  cleanupMinFreeLabel,
  cleanupPolicyOf,
} from '../../../proto/options/cluster-settings.ts';
import { advised, doctorCommand } from '../../../proto/problems/remedies.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import { askedToRenew } from '../../ca/rotation.ts';
import { areManagersUpgraded } from '../../model/feature-version.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { lookupNode } from '../http/lookup.ts';
import { commit, managedCluster, pathParameter, query, scopeOf, strictFlag } from '../http/request.ts';

export function addMaintenanceHandlers(router: Router, host: ApiHost): void {
  router.get('/swarm/problems', async (request, response) => {
    const cluster = await managedCluster(host, request);
    response.json(cluster.problems());
  });
  router.get('/swarm/diagnosis', async (request, response) => {
    const cluster = await managedCluster(host, request);
    // Only users of all stacks may have probes sent from any task. The others get the results of the last run.
    const mayCheck = scopeOf(request).caller.Stacks.length === 0;
    const Failure = mayCheck && !strictFlag(request, 'stored') ? await failureOfChecks(cluster) : undefined;
    const Problems = [...forDoctor(cluster.problems()), ...cluster.notes()];
    response.json({ Problems, ...(Failure && { Failure }) } satisfies Diagnosis);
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

/** Checks the hosts, and waits until this manager knows the result. Resolves with the reason if that fails. */
async function failureOfChecks(cluster: ManagedCluster): Promise<string | undefined> {
  if (!areManagersUpgraded(cluster.store)) return 'a manager still runs the previous release';
  try {
    await cluster.maintenance.checkHosts(false);
    await cluster.readBarrier();
    return undefined;
  } catch (error) {
    return messageOf(error);
  }
}

/** Leaves out what tells the reader of `shoal doctor` nothing: consequences of other problems, runs that ended as intended, and the advice to run it. */
export function forDoctor(problems: readonly Problem[]): Problem[] {
  const explained = new Set(problems.flatMap(({ ID, Explains = [] }) => Explains.filter((id) => id !== ID)));
  return problems
    .filter(({ ID, Kind, IsPlanned }) => !explained.has(ID) && !(Kind === 'restarts-exhausted' && IsPlanned))
    .map((problem) => ({
      ...problem,
      ...advised(problem.Advice.filter(({ Command }) => Command !== doctorCommand)),
    }));
}
