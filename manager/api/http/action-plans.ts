/** Plans for removals and for operations on volumes, and the check that an action still does what its plan said. */
import { createHash } from 'node:crypto';
import type { Request } from 'express';
import type { ActionPlan } from '../../../proto/api/services.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { query } from './request.ts';

export interface Intent {
  /** What distinguishes the objects from later ones of the same names: ids, versions or generations. No secrets. */
  readonly identity: unknown;
  readonly effects: readonly string[];
}

function versionOf({ identity, effects }: Intent): string {
  return createHash('sha256')
    .update(JSON.stringify([identity, effects]))
    .digest('hex')
    .slice(0, 16);
}

/** `check` throws what the action would be refused with. */
export function actionPlan(intent: Intent, check: () => unknown = () => {}): ActionPlan {
  const plan = { Version: versionOf(intent), Effects: intent.effects };
  try {
    check();
    return plan;
  } catch (error) {
    if (!isShoalError(error)) throw error;
    return { ...plan, Refusal: error.message };
  }
}

/** Throws 'conflict' when the request names the version of another plan. */
export function requireShownPlan(request: Request, intent: () => Intent): void {
  const shown = query(request, 'planVersion');
  if (shown === '' || shown === versionOf(intent())) return;
  throw new ShoalError(
    'conflict',
    'the plan is out of date, because the cluster has changed since it was shown. Nothing was done: check the new plan',
  );
}

const maxNames = 10;

/** The sentence about `names`, or none without names. A long list ends with the number of further names. */
export function about(names: readonly string[], sentence: (list: string) => string): string[] {
  const sorted = [...new Set(names)].sort();
  const more = sorted.length > maxNames ? ` and ${sorted.length - maxNames} more` : '';
  return sorted.length === 0 ? [] : [sentence(sorted.slice(0, maxNames).join(', ') + more)];
}
