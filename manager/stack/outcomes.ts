/**
 * Records the outcome of each stack's deployment, and rolls a failed one back on request. In: the store and the time. Out: changes. Pure.
 * The failure and its rollback are one log entry, so no later leader repeats or misses the rollback.
 */
import type { NewId } from '../../proto/objects/ids.ts';
import type { Stack } from '../../proto/objects/objects.ts';
import { isPaused } from '../../proto/objects/service.ts';
import type { DeploymentFailure } from '../../proto/objects/stack.ts';
import { requireGrants } from '../../proto/options/privilege-grants.ts';
import { isShoalError, ShoalError } from '../../proto/runtime/errors.ts';
import { refusalOfChanges } from '../model/access/change-rights.ts';
import { checkClusterSecrets } from '../model/access/cluster-secrets.ts';
import { findUser } from '../model/access/users.ts';
import type { Change } from '../model/change.ts';
import { stackByLabel } from '../model/kinds/kind.ts';
import { nothing, type Reconciler } from '../model/reconciler-interface.ts';
import { endedByItself } from '../model/services/failures.ts';
import { managersAsAuthor } from '../model/services/service-changes.ts';
import type { View } from '../model/view.ts';
import { goodOutcome, lastGoodDeployment, withOutcome } from './deployments.ts';
import { planRollback } from './rollback.ts';
import { verdictOf } from './verdict.ts';

/** A verdict reads all tasks of the stack. So only failures ask for one at once, and all else waits for this interval. */
const checkEveryMs = 2_000;

const isPending = (stack: Stack | undefined) => stack?.Deployment?.Outcome?.State === 'pending';

export const deploymentOutcomes: Reconciler = {
  name: 'deployment-outcomes',
  keysFor(event, view) {
    if (event.kind === 'stack') return isPending(event.object) ? [event.object.Spec.Name] : [];
    if (event.kind === 'service')
      return isPaused(event.object) ? [stackByLabel(event.object) ?? []].flat() : [];
    if (event.kind !== 'task' || !(endedByItself(event.object) || event.object.Status.IsUnhealthy)) return [];
    const service = view.get('service', event.object.ServiceID);
    return [(service && stackByLabel(service)) ?? []].flat();
  },
  allKeys: (view) =>
    view
      .list('stack')
      .filter(isPending)
      .map(({ Spec }) => Spec.Name),
  reconcile(view, name, now, newId, steadySince) {
    const [stack] = view.find('stack', 'name', name);
    if (!stack?.Deployment || !isPending(stack)) return nothing;
    const verdict = verdictOf(view, stack.Deployment, { now, steadySince });
    if (verdict.kind === 'failed') return { changes: afterFailure(view, stack, verdict.failure, now, newId) };
    if (verdict.kind !== 'good' && verdict.kind !== 'replaced')
      return { changes: [], wakeAt: now + checkEveryMs };
    const outcome = verdict.kind === 'good' ? goodOutcome(verdict.exit) : { State: verdict.kind };
    return { changes: [{ op: 'update', kind: 'stack', object: withOutcome(stack, outcome) }] };
  },
};

function afterFailure(
  view: View,
  stack: Stack,
  failure: DeploymentFailure,
  now: number,
  newId: NewId,
): Change[] {
  const failed = (more: Partial<DeploymentFailure>) =>
    withOutcome(stack, { State: 'failed', ...failure, ...more });
  const record = (more: Partial<DeploymentFailure>): Change[] => [
    { op: 'update', kind: 'stack', object: failed(more) },
  ];
  if (!stack.Deployment!.RollsBack) return record({});
  const target = lastGoodDeployment(stack);
  if (!target) return record({ NoRollback: 'the stack has no good deployment to return to' });
  try {
    const options = { by: managersAsAuthor.by, now, newId, isAutomatic: true };
    const { changes } = planRollback(view, failed({ IsRolledBack: true }), target, options);
    checkRights(view, stack.Deployment!.User, changes);
    return changes;
  } catch (error) {
    if (!isShoalError(error)) throw error;
    return record({ NoRollback: error.message });
  }
}

/** A rollback acts for the user who has deployed, and must not bring back what that user or the cluster may no longer have. */
function checkRights(view: View, userName: string | undefined, changes: readonly Change[]): void {
  checkClusterSecrets(view, changes);
  for (const change of changes)
    if (change.kind === 'service' && 'object' in change)
      requireGrants(view.cluster()?.Spec, change.object.Spec.Labels);
  if (userName === undefined) return;
  const user = findUser(view, 'name', userName);
  const refusal = user
    ? refusalOfChanges(view, user, changes)
    : `user ${userName}, who deployed it, was removed`;
  if (refusal) throw new ShoalError('permission-denied', refusal);
}
