/** Prints the failures that a service keeps, for shoal service why. */

import type { FailureReport } from '../../../proto/objects/failure.ts';
import { type Column, oneLine, print, printList } from '../../output/output.ts';

/** How many of the latest series are shown with the lines of their first failure. */
const explainedSeries = 3;

const columns: readonly Column<FailureReport>[] = [
  { heading: 'FAILURE', field: 'Number', value: (row) => `${row.Number}${row.IsFirst ? ' (first)' : ''}` },
  { heading: 'WHEN', field: 'At', value: (row) => row.At },
  { heading: 'REPLICA', field: 'Slot', value: (row) => String(row.Slot ?? '') },
  { heading: 'NODE', field: 'Node', value: (row) => row.Node },
  { heading: 'REVISION', field: 'Revision', value: (row) => String(row.Revision) },
  { heading: 'WHY', field: 'Reason', value: (row) => row.Reason },
];

export function printFailures(
  failures: readonly FailureReport[],
  { withAllLines }: { withAllLines: boolean },
): void {
  if (failures.length === 0) return;
  process.stdout.write('\n');
  printList(failures, columns, (row) => row.TaskID, {});
  if (failures.at(-1)!.Number - failures[0]!.Number >= failures.length)
    print('The failures that this list skips were counted, but not kept.');
  const firsts = failures.filter(({ IsFirst }) => IsFirst).slice(-explainedSeries);
  const shown = withAllLines
    ? failures
    : failures.filter((one) => firsts.includes(one) || one === failures.at(-1));
  for (const { Number: number, IsFirst, Lines } of shown) {
    const which = `failure ${number}${IsFirst ? ', the first of its series' : ''}`;
    process.stdout.write('\n');
    if (Lines.length === 0) print(`There are no log lines of ${which}.`);
    else print([`The last log lines of ${which}:`, ...Lines.map(oneLine)].join('\n    '));
  }
}
