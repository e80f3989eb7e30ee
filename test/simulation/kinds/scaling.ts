/**
 * Checks the invariants of autoscaled services. The replica count must stay within its bounds and settle at the count that the load needs. It must not
 * change again before the cooldown has passed, even after a leader change.
 */

import { type AutoscaleOptions, autoscaleOptions } from '../../../manager/model/services/autoscaling.ts';
import { scaleOf } from '../../../manager/model/services/replica-count.ts';
import type { View } from '../../../manager/model/view.ts';
import type { Service } from '../../../proto/objects/objects.ts';
import type { AppliedEvent, InvariantContext } from './invariant-context.ts';

/** If a user sets a replica count outside the bounds, the count must be corrected within this time. */
const boundMs = 3_000;
/** Kubernetes uses the same tolerance. */
const tolerance = 0.1;

export class ScalingInvariants {
  readonly #context: InvariantContext;
  /** For each service, the time at which its number of replicas went out of bounds. */
  #outside = new Map<string, number>();

  constructor(context: InvariantContext) {
    this.#context = context;
  }

  onEvent({ event, entryNow }: AppliedEvent): void {
    if (event.kind !== 'service' || event.op !== 'update') return;
    const { object: service, previous } = event;
    const options = autoscaleOptions(service.Spec.Labels);
    const changedAt = service.Private.Autoscale?.ChangedAt;
    const before = previous?.Private.Autoscale?.ChangedAt;
    if (!previous || !options || changedAt === before) return;
    if (changedAt === undefined) {
      this.#context.violate('scale-steady', `${service.Spec.Name} forgets when it was changed last`);
      return;
    }
    const [from, to] = [scaleOf(previous.Spec.Mode) ?? 0, scaleOf(service.Spec.Mode) ?? 0];
    // This change keeps the replica count. It only corrects a timestamp that was stored while a clock was ahead.
    if (from === to && changedAt < (before ?? 0)) return;
    const change = `${service.Spec.Name} goes from ${from} to ${to}`;
    const { violate, isSkewed } = this.#context;
    if (!isWithin(options, to)) violate('scale-bounds', `${change}, of ${options.min} to ${options.max}`);
    // When no clock is wrong, the stored time must be accurate.
    if (!isSkewed() && Math.abs(changedAt - entryNow) > 1_000)
      violate('scale-steady', `${change} at ${entryNow}, and notes ${changedAt}`);
    if (!isWithin(options, from) || before === undefined) return;
    if (changedAt - before < options.cooldownMs)
      violate('scale-steady', `${change} ${changedAt - before} ms after the last, of ${options.cooldownMs}`);
  }

  /** Called periodically. `steadyMs` has the same meaning as in ScheduleInvariants.check. */
  check(store: View, steadyMs: number): void {
    const before = this.#outside;
    this.#outside = new Map();
    const nowMs = this.#context.nowMs();
    for (const service of store.list('service')) {
      const options = autoscaleOptions(service.Spec.Labels);
      const count = scaleOf(service.Spec.Mode) ?? 0;
      if (!options || isWithin(options, count)) continue;
      const sinceMs = before.get(service.ID) ?? nowMs;
      this.#outside.set(service.ID, sinceMs);
      if (Math.min(nowMs - sinceMs, steadyMs) > boundMs)
        this.#context.violate(
          'scale-bounds',
          `${service.Spec.Name} is to have ${count} tasks, of ${options.min} to ${options.max}`,
        );
    }
  }
}

/** Whether the service has the right number of replicas to handle `work` at the target load per task. */
export function isScaledTo(service: Service, work: number): boolean {
  const options = autoscaleOptions(service.Spec.Labels);
  const count = scaleOf(service.Spec.Mode) ?? 0;
  if (!options) return true;
  const wanted = Math.min(options.max, Math.max(options.min, Math.ceil(work), 1));
  const isNear = count > 0 && Math.abs(work / count - 1) <= tolerance + 0.001;
  return isWithin(options, count) && (count === wanted || isNear);
}

function isWithin({ min, max }: AutoscaleOptions, count: number): boolean {
  return count >= min && count <= max;
}
