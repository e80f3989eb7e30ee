/** Handlers for /services/{id}/history, /stacks/{name}/history and rollbacks to a history entry. Not part of Docker's API. */

import type { Request, Router } from 'express';
import { swarmError } from '../../../proto/api/http-errors.ts';
import type { HistoryEntry } from '../../../proto/api/services.ts';
import type { StackDeployment } from '../../../proto/objects/stack.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { deployedStack, isRemovedStack } from '../../model/images/project-images.ts';
import { withNewestSecrets } from '../../model/services/later-changes.ts';
import { deployedByShoal, updateServiceChanges } from '../../model/services/service-changes.ts';
import type { View } from '../../model/view.ts';
import { deploymentsOf, inferredDeployments, type StackChanges } from '../../stack/deployments.ts';
import { rollBackStack } from '../../stack/rollback.ts';
import { verdictOf } from '../../stack/verdict.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { lookup } from '../http/lookup.ts';
import { buildRemovalPlan } from '../http/plans.ts';
import {
  authorOf,
  commit,
  idMaker,
  managedCluster,
  pathParameter,
  query,
  strictFlag,
  versionParameter,
} from '../http/request.ts';
import { leftVolumeWarnings } from '../validation/left-volumes.ts';
import { acceptServiceSpec, checkAllowed } from '../validation/spec-validation.ts';
import { buildStackPlan, commitStackChanges, stackSummaryAnswer } from './stacks.ts';

export function addHistoryHandlers(router: Router, host: ApiHost): void {
  router.get('/services/:id/history', async (request, response) => {
    const { store } = await managedCluster(host, request);
    const service = lookup(store, 'service', pathParameter(request, 'id'));
    const entries = (service.Private.History ?? []).map(
      (one): HistoryEntry => ({
        Number: one.Number,
        At: one.At,
        By: one.By,
        What: one.What,
        Updates: one.Update && [one.Update],
        IsKept: store.get('revision', one.RevisionID) !== undefined,
      }),
    );
    response.json(entries.reverse());
  });
  router.post('/services/:id/rollback', async (request, response) => {
    const { cluster, changes } = await planServiceRollback(host, request);
    const warnings = leftVolumeWarnings(cluster.store, changes);
    await commit(cluster, changes);
    response.json({ Warnings: warnings.length > 0 ? warnings : null });
  });
  router.post('/services/:id/rollback/plan', async (request, response) => {
    const { cluster, changes } = await planServiceRollback(host, request);
    response.json(buildRemovalPlan(cluster, changes, null));
  });
  router.get('/stacks/:name/history', async (request, response) => {
    const { store } = await managedCluster(host, request);
    response.json(stackHistory(host, store, pathParameter(request, 'name')));
  });
  router.post('/stacks/:name/rollback', async (request, response) => {
    response.json(
      stackSummaryAnswer(await commitStackChanges(host, request, stackRollbackPlanner(host, request))),
    );
  });
  router.post('/stacks/:name/rollback/plan', async (request, response) => {
    const plan = stackRollbackPlanner(host, request);
    const cluster = await managedCluster(host, request);
    response.json(buildStackPlan(cluster, plan(cluster)));
  });
}

function stackHistory(host: ApiHost, store: View, name: string): HistoryEntry[] {
  const services = store.find('service', 'stack', name);
  if (!deployedStack(store, name) && services.length > 0) {
    return inferredDeployments(services).map((one): HistoryEntry => ({ ...one, Number: 0, IsKept: false }));
  }
  const stack = lookup(store, 'stack', name);
  if (isRemovedStack(stack)) throw new ShoalError('not-found', `stack ${name} not found`);
  const isReady = (one: StackDeployment) =>
    one.Outcome?.State === 'pending' &&
    ['ready', 'good'].includes(verdictOf(store, one, { now: host.clock.now() }).kind);
  return deploymentsOf(stack).map(
    (one): HistoryEntry => ({
      Number: one.Number ?? 0,
      At: one.DeployedAt,
      By: one.By ?? '',
      What: one.What ?? '',
      Updates: [{ Summary: one.What ?? '', Changes: [] }],
      IsKept: one.Revisions?.every((id) => store.get('revision', id) !== undefined) ?? false,
      Outcome: one.Outcome,
      IsReady: isReady(one) || undefined,
      ReturnsTo: one.ReturnsTo,
      SameAs: one.SameAs,
      Origin: one.Origin,
      Backups: stack.Backups?.filter(({ Deployment }) => Deployment === one.Number),
    }),
  );
}

async function planServiceRollback(host: ApiHost, request: Request) {
  const number = readNumber(query(request, 'to'));
  const version = versionParameter(request, 'service');
  const cluster = await managedCluster(host, request);
  const { store } = cluster;
  const service = lookup(store, 'service', pathParameter(request, 'id'));
  if (service.Version.Index !== version) throw swarmError('out-of-sequence', 'update out of sequence');
  const revisions = store.find('revision', 'service', service.ID);
  const revision = revisions.find((one) => one.Number === number);
  if (!revision) {
    const kept = revisions.map((one) => one.Number).join(', ');
    throw new ShoalError(
      'not-found',
      `service ${service.Spec.Name} has no revision ${number}; available revisions: ${kept}`,
    );
  }
  const amended = withNewestSecrets(store, revision.Spec);
  acceptServiceSpec(store, amended, service.ID);
  const author = { by: authorOf(request, cluster), what: `rollback to ${number}` };
  const update = { rollbackTo: revision.ID, amended };
  const { changes } = updateServiceChanges(store, service, update, host.clock.now(), idMaker(host), author);
  return { cluster, changes: changes.map(deployedByShoal) };
}

function stackRollbackPlanner(host: ApiHost, request: Request): (cluster: ManagedCluster) => StackChanges {
  const to = query(request, 'to') === '' ? undefined : readNumber(query(request, 'to'));
  const runsJobs = query(request, 'skipJobs') !== '' && !strictFlag(request, 'skipJobs');
  return (cluster) => {
    const options = {
      runsJobs,
      by: authorOf(request, cluster),
      now: host.clock.now(),
      newId: idMaker(host),
    };
    const planned = rollBackStack(cluster.store, pathParameter(request, 'name'), to, options);
    for (const change of planned.changes) {
      if (change.kind === 'service' && 'object' in change) checkAllowed(cluster.store, change.object.Spec);
    }
    const warnings = [...planned.summary.warnings, ...leftVolumeWarnings(cluster.store, planned.changes)];
    return { ...planned, summary: { ...planned.summary, warnings } };
  };
}

function readNumber(text: string): number {
  if (/^[1-9]\d*$/.test(text)) return Number(text);
  throw new ShoalError(
    'invalid-argument',
    `the parameter "to" must be a number from the history, not "${text}"`,
  );
}
