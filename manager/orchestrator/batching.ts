/**
 * Splits the changes of a service with very many tasks into batches: other keys are reconciled in between, and no log
 * entry grows with the number of replicas. The remaining batches are dropped when the service changes or another
 * leader is elected, because it is then reconciled again.
 */
import type { Change } from '../model/change.ts';
import { nothing, type Reconciliation, reconciliation } from '../model/reconciler-interface.ts';
import type { ServiceContext } from './slot/service-context.ts';

/** Computes one slot's changes. It is called only when the slot's batch is built. */
export type Step = (context: ServiceContext) => readonly Change[];

/** The number of changes in a batch. Deciding and applying them takes some tens of milliseconds. */
export const changesAtATime = 1_000;
/** The most slots that one reconciliation updates or moves when parallelism is unlimited. The next one handles the rest. */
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
  return {
    ...reconciliation(changes, first.wakeAt),
    rest: (now) => nextBatch({ ...context, now }, first, steps),
  };
}

function nextBatch(
  context: ServiceContext,
  { wakeAt }: Reconciliation,
  steps: Iterator<Step>,
): Reconciliation {
  const { service, view, now } = context;
  if (view.get('service', service.ID)?.Version.Index !== service.Version.Index) return nothing;
  // A wake-up time in the past is dropped, because it triggers its own reconciliation.
  const isAhead = wakeAt !== undefined && wakeAt > now;
  return inBatches(context, reconciliation([], isAhead ? wakeAt : undefined), steps);
}
