/** shoal image outdated: prints the managers' verdicts on the services that don't run the image of their tag, or may not. */
import type { Command } from 'commander';
import type { CheckedImage } from '../../../proto/api/images.ts';
import { remedyLine } from '../../../proto/problems/remedies.ts';
import { naturalOrder } from '../../../proto/syntax/natural-order.ts';
import { counted } from '../../../proto/syntax/wording.ts';
import { type Context, listOptions } from '../../client/command-context.ts';
import { waitingFor } from '../../client/waiting-line.ts';
import { type Column, type ListOptions, printList, printNote } from '../../output/output.ts';

const columns: Column<CheckedImage>[] = [
  { heading: 'SERVICE', field: 'Service', value: (row) => row.Service },
  { heading: 'IMAGE', field: 'Image', value: (row) => row.Image },
  { heading: 'DIGEST', field: 'Digest', value: (row) => row.Digest ?? '', hidden: true },
  { heading: 'TAG DIGEST', field: 'TagDigest', value: (row) => row.TagDigest ?? '', hidden: true },
  {
    heading: 'STATUS',
    field: 'Status',
    value: ({ Status }) => (Status === 'unchecked' ? 'not checked' : Status),
  },
  {
    heading: 'DETAILS',
    field: 'Details',
    value: ({ Reason, Remedy }) => [Reason, Remedy && remedyLine(Remedy)].filter(Boolean).join('; '),
  },
];

export function addOutdated(image: Command, context: Context): void {
  const command = image
    .command('outdated')
    .description(
      'list the services whose tag now points to another image; exits with 1 if there are any, or else with 2 if a look-up failed',
    );
  listOptions(command, { quiet: 'the names of outdated services' }).action(async (flags: ListOptions) => {
    const all = await waitingFor(
      'the registries',
      context.client().get<CheckedImage[]>('/swarm/images/outdated'),
    );
    all.sort((a, b) => naturalOrder(a.Service, b.Service));
    const outdated = all.filter(({ Status }) => Status === 'outdated');
    const unchecked = all.filter(({ Status }) => Status === 'unchecked');
    const rows = flags.quiet ? outdated : [...outdated, ...unchecked];
    if (rows.length > 0) printList(rows, columns, (row) => row.Service, flags);
    const current = all.length - outdated.length - unchecked.length;
    printNote(
      `${counted(all.length, 'service')}: ${outdated.length} outdated, ${current} current, ${unchecked.length} not checked`,
    );
    if (outdated.length > 0) process.exitCode = 1;
    // A script must not take a registry that it couldn't ask for a good answer.
    else if (unchecked.some(({ HasFailed }) => HasFailed)) process.exitCode = 2;
  });
}
