/**
 * Splits the changes of a very large service into batches. Other keys are reconciled between batches, and the size of a log entry doesn't depend on the
 * number of replicas. If the service or the leader changes, the remaining batches are dropped and the service is reconciled again.
 */
import type { Change } from '../model/change.ts';
import { nothing, type Reconciliation, reconciliation } from '../model/reconciler-interface.ts';
import type { ServiceContext } from './slot/service-context.ts';

/** Computes one slot's changes. It is called only when the slot's batch is built. */
export type Step = (context: ServiceContext) => readonly Change[];

/** The number of changes in a batch. Deciding and applying them takes some tens of milliseconds. */
export const changesAtATime = 1_000;
/** The maximum number of slots that one reconciliation updates or moves when parallelism is unlimited. Later reconciliations handle the rest. */
export const slotsAtATime = 1_000;

/** Adds as many steps to `first` as fit into a batch. The remaining steps follow in later batches. */
export function inBatches(
  context: ServiceContext,
  first: Reconciliation,
  steps: Iterator<Step>,
): Reconciliation {
  const changes = [...first.changes];
  while (changes.length < changesAtATime) {
    const { done, value } = steps.next();
    if (done) return reconciliation(changes, first.wakeAt);
    changes.push(...value(context));
  }
  const { service, view } = context;
  const rest = (now: number): Reconciliation => {
    if (view.get('service', service.ID)?.Version.Index !== service.Version.Index) return nothing;
    // Drop a wake-up time that has passed, because it already triggers a separate reconciliation.
    const isAhead = first.wakeAt !== undefined && first.wakeAt > now;
    return inBatches({ ...context, now }, reconciliation([], isAhead ? first.wakeAt : undefined), steps);
  };
  return { ...reconciliation(changes, first.wakeAt), rest };
}
