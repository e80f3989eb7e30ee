/** Refuses a change of a service whose volume exists with other options. Pure. */
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { capital } from '../../../proto/syntax/wording.ts';
import type { Change } from '../../model/change.ts';
import type { View } from '../../model/view.ts';
import { newConflicts } from '../../model/volumes/option-conflicts.ts';
import { conflictRemedies, describeConflict } from '../../model/volumes/option-remedies.ts';

export function checkVolumeOptions(before: View, changes: readonly Change[]): void {
  for (const change of changes) {
    if (change.kind !== 'service' || !('object' in change)) continue;
    const [conflict] = newConflicts(before, change.object);
    if (!conflict) continue;
    const remedies = conflictRemedies(before, conflict).map(({ Text, Command }) =>
      Command ? `${capital(Text)}, run \`${Command}\`` : capital(Text),
    );
    throw new ShoalError(
      'failed-precondition',
      [
        `service ${change.object.Spec.Name}: volume ${conflict.name} ${describeConflict(conflict)}, and Docker can't change the options of an existing volume. Nothing was changed.`,
        ...remedies,
      ].join('\n'),
    );
  }
}
