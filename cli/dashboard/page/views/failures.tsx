/** The failures that a service keeps, newest first. */

import type { ServiceWhy } from '../../../../proto/api/services.ts';
import type { FailureReport } from '../../../../proto/objects/failure.ts';
import { useApi } from '../data/api.ts';
import { Pending } from '../parts/elements.tsx';
import { type Column, Table, timeColumn } from '../parts/table.tsx';

const columns: Column<FailureReport>[] = [
  {
    title: 'Failure',
    value: (row) => row.Number,
    show: (row) => `${row.Number}${row.IsFirst ? ' (first)' : ''}`,
  },
  timeColumn('Time', ({ At }) => At),
  { title: 'Replica', value: ({ Slot }) => Slot },
  { title: 'Node', value: ({ Node }) => Node },
  { title: 'Revision', value: ({ Revision }) => Revision },
  { title: 'Reason', value: ({ Reason }) => Reason },
  {
    title: 'Last lines',
    value: ({ Lines }) => Lines.join('\n'),
    show: ({ Lines, IsFirst }) =>
      Lines.length > 0 && (
        <details open={IsFirst}>
          <summary>Log</summary>
          <pre>{Lines.join('\n')}</pre>
        </details>
      ),
  },
];

export function Failures({ serviceId }: { serviceId: string }) {
  const { value, error } = useApi<ServiceWhy>(`/services/${serviceId}/why`);
  if (!value) return <Pending error={error} />;
  const rows = (value.Failures ?? []).toReversed();
  return <Table noun="failures" rows={rows} keyOf={(row) => row.Number} columns={columns} />;
}
