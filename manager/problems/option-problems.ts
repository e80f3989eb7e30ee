/** Lists the volumes that nodes have without the options that a deployed service names. Pure. */
import type { Problem } from '../../proto/api/problems.ts';
import { readOnly } from '../../proto/problems/remedies.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { problemOf } from '../model/problem.ts';
import type { View } from '../model/view.ts';
import { presentConflicts } from '../model/volumes/option-conflicts.ts';
import { conflictRemedies, describeConflict } from '../model/volumes/option-remedies.ts';
import { volumeObject } from './backup-problems.ts';

export function optionProblems(view: View, sinceMs: number): Problem[] {
  const conflicts = view.list('service').flatMap((service) => presentConflicts(view, service));
  return [...Map.groupBy(conflicts, ({ name }) => name)].map(([name, [conflict]]) =>
    problemOf(volumeObject(name), 'configuration', {
      topic: 'options',
      Cause: `it ${describeConflict(conflict!)}, so the options that service ${conflict!.service.Spec.Name} names have no effect there`,
      // The commands have the values of the options.
      Advice: [readOnly('to see the commands that change this, run as an admin', `${shoal} doctor`)],
      adminAdvice: conflictRemedies(view, conflict!),
      sinceMs,
    }),
  );
}
