/**
 * Records the outcome of each stack's deployment, and acts on a failure. In: the store and the time. Out: changes. Pure.
 * The failure and its rollback are one log entry, so no later leader repeats or misses the rollback.
 */
import type { Stack } from '../../proto/objects/objects.ts';
import { isPaused } from '../../proto/objects/service.ts';
import { stackByLabel } from '../model/kinds/kind.ts';
import { nothing, type Reconciler } from '../model/reconciler-interface.ts';
import { endedByItself } from '../model/services/failures.ts';
import { goodOutcome, withOutcome } from './deployments.ts';
import { afterFailure } from './failed-deploy.ts';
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
    if (event.kind !== 'task') return [];
    const { IsUnhealthy, RestartCount } = event.object.Status;
    const hasRestarted = RestartCount !== event.previous?.Status.RestartCount;
    if (!(endedByItself(event.object) || IsUnhealthy || hasRestarted)) return [];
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
