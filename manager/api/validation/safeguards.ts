/** Reads the parts of a deploy that say what follows a failure, or name the backups that were made for it. Its specs must have been validated. */

import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { carefulOf } from '../../model/services/update-style.ts';
import type { View } from '../../model/view.ts';
import { volumeNamed } from '../../model/volumes/claims.ts';
import type { PlanOptions } from '../../stack/plan.ts';
import type { StackRequest } from './cluster-schema.ts';

export function readSafeguards(
  view: View,
  { RollbackOnFailure, BackedUp, Compiled }: StackRequest,
): Pick<PlanOptions, 'backups' | 'rollsBack' | 'careful'> {
  const backups = (BackedUp ?? []).map((Volume) => {
    const { Snapshot, At } = volumeNamed(view, Volume)?.Backup?.LastSuccess ?? {};
    if (Snapshot && At) return { Volume, Snapshot, At };
    throw new ShoalError('invalid-argument', `BackedUp: volume ${Volume} has no backup`);
  });
  const specs = Compiled.Services as ServiceSpec[];
  const careful = new Map(specs.map((spec) => [spec.Name, carefulOf(spec)]));
  return { rollsBack: RollbackOnFailure, careful, backups };
}
