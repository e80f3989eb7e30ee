/** Checks the parts of a deploy that ask for an automatic rollback, or name the backups that were made for it. */
import type { Caller } from '../../../proto/objects/access.ts';
import type { StackDeployment } from '../../../proto/objects/stack.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { refusalOfSpec } from '../../model/access/change-rights.ts';
import type { Change } from '../../model/change.ts';
import type { View } from '../../model/view.ts';
import { volumeNamed } from '../../model/volumes/claims.ts';
import { lastGoodDeployment, type NewDeployment } from '../../stack/deployments.ts';
import type { StackRequest } from './cluster-schema.ts';
import { checkAllowed } from './spec-validation.ts';

export function readSafeguards(
  view: View,
  { RollbackOnFailure, BackedUp }: StackRequest,
): Pick<NewDeployment, 'backups'> & { rollsBack: boolean } {
  const backups = (BackedUp ?? []).map((Volume) => {
    const { Snapshot, At } = volumeNamed(view, Volume)?.Backup?.LastSuccess ?? {};
    if (Snapshot && At) return { Volume, Snapshot, At };
    throw new ShoalError('invalid-argument', `BackedUp: volume ${Volume} has no backup`);
  });
  return { rollsBack: RollbackOnFailure === true, backups };
}

/**
 * The managers roll back without any check of rights, so the caller must be allowed to do that by hand. `view` must be the whole store, because the
 * caller's own view hides the very secrets for which a grant is missing.
 */
export function checkRollbackTargets(view: View, caller: Caller, changes: readonly Change[]): void {
  for (const change of changes) {
    if (change.kind !== 'stack' || !('object' in change)) continue;
    const stack = change.object;
    const isNewDeployment = stack.Deployment?.Number !== view.get('stack', stack.ID)?.Deployment?.Number;
    const target = isNewDeployment && stack.Deployment?.RollsBack && lastGoodDeployment(stack);
    if (target) checkRollbackTarget(view, caller, target);
  }
}

function checkRollbackTarget(view: View, caller: Caller, target: StackDeployment): void {
  for (const id of target.Revisions ?? []) {
    const spec = view.get('revision', id)?.Spec;
    if (!spec) continue;
    checkAllowed(view, spec);
    const refusal = caller.Role === 'admin' ? undefined : refusalOfSpec(view, caller, spec);
    if (refusal)
      throw new ShoalError(
        'permission-denied',
        `--rollback-on-failure would return to deployment ${target.Number}, but ${refusal}`,
      );
  }
}
