/** The changes of a service or stack, and the runs of a job. */

import type { ServiceRow } from '../../../../proto/api/overview.ts';
import type { HistoryEntry, Run, RunsAnswer } from '../../../../proto/api/services.ts';
import { Action } from '../actions/dialog.tsx';
import { RollBackTo } from '../actions/service-actions.tsx';
import { useApi } from '../data/api.ts';
import { stateHealth } from '../data/health.ts';
import { Problem } from '../parts/elements.tsx';
import { healthColumn, Table, timeColumn } from '../parts/table.tsx';

export function History({
  kind,
  name,
  version,
}: {
  kind: 'service' | 'stack';
  name: string;
  version: number;
}) {
  const { value, error } = useApi<HistoryEntry[]>(`/${kind}s/${encodeURIComponent(name)}/history`, version);
  if (!value) return <Problem text={error} />;
  const rollBack = (entry: HistoryEntry) =>
    entry === value[0]
      ? 'current'
      : entry.IsKept && (
          <Action
            label={`Roll back to ${entry.Number}`}
            opens={() => <RollBackTo kind={kind} name={name} entry={entry} />}
          />
        );
  return (
    <Table<HistoryEntry>
      noun="changes"
      rows={value}
      keyOf={(entry) => `${entry.Number} ${entry.At}`}
      hasFilter={false}
      columns={[
        { title: 'Number', value: (entry) => entry.Number || '' },
        timeColumn('Time', ({ At }) => At),
        { title: 'By', value: ({ By }) => By },
        { title: 'Change', value: ({ What }) => What },
        { title: 'Action', value: () => '', show: rollBack },
      ]}
    />
  );
}

export function Runs({ ID, Version }: ServiceRow) {
  const { value, error } = useApi<RunsAnswer>(`/services/${ID}/runs`, Version);
  if (!value) return <Problem text={error} />;
  return (
    <Table<Run>
      noun="runs"
      rows={value.Runs}
      keyOf={({ ScheduledAt }) => ScheduledAt}
      hasFilter={false}
      columns={[
        timeColumn('Scheduled', ({ ScheduledAt }) => ScheduledAt),
        healthColumn(({ Outcome }) => stateHealth(Outcome), 'Outcome'),
        {
          title: 'Duration',
          value: ({ StartedAt, EndedAt }) =>
            StartedAt && EndedAt && `${Math.round((Date.parse(EndedAt) - Date.parse(StartedAt)) / 1000)} s`,
        },
      ]}
    />
  );
}
