/** The changes of a service or stack, and the runs of a job. */

import { useState } from 'preact/hooks';
import type { ServiceRow } from '../../../../proto/api/overview.ts';
import type { HistoryEntry, Run, RunsAnswer } from '../../../../proto/api/services.ts';
import { originText, outcomeText } from '../../../../proto/objects/stack.ts';
import { formatDurationMs } from '../../../../proto/syntax/duration.ts';
import { RollBackAction, type Target } from '../actions/planned-change.tsx';
import { useApi } from '../data/api.ts';
import { changeLines } from '../data/change-text.ts';
import { mayDeploy } from '../data/cluster.ts';
import { stateHealth } from '../data/health.ts';
import { href } from '../data/view-path.ts';
import { Checkbox, Pending, readable } from '../parts/elements.tsx';
import { healthColumn, Table, timeColumn } from '../parts/table.tsx';

export function History({ kind, name, version }: Target & { version: number | string }) {
  const { value, error } = useApi<HistoryEntry[]>(`/${kind}s/${encodeURIComponent(name)}/history`, version);
  const [showsValues, setShowsValues] = useState(false);
  if (!value) return <Pending error={error} />;
  // A service's rollback creates no revision, so its history entry repeats the number of an earlier entry.
  const isReturn = (entry: HistoryEntry) => {
    const older = value.slice(value.indexOf(entry) + 1).map((one) => one.Number);
    return older[0] !== entry.Number && older.some((number) => number >= entry.Number);
  };
  const rollBack = (entry: HistoryEntry) => {
    if (entry === value[0]) return 'current';
    const isOffered =
      entry.IsKept &&
      entry.Number !== value[0]!.Number &&
      entry === value.findLast((one) => one.Number === entry.Number);
    return isOffered && <RollBackAction kind={kind} name={name} to={entry.Number} />;
  };
  const linesOf = (entry: HistoryEntry) => changeLines(entry, showsValues).map(readable).join('\n');
  return (
    <>
      {mayDeploy.value && (
        <Checkbox label="Show values that may be passwords" value={showsValues} onInput={setShowsValues} />
      )}
      <Table<HistoryEntry>
        noun="changes"
        rows={value}
        keyOf={(entry) => `${entry.Number} ${entry.At}`}
        hasFilter={false}
        columns={[
          {
            title: kind === 'service' ? 'Revision' : 'Deployment',
            value: (entry) => (isReturn(entry) ? `back to ${entry.Number}` : entry.Number || ''),
          },
          timeColumn('Time', ({ At }) => At),
          { title: 'By', value: ({ By }) => By },
          { title: 'Change', value: linesOf },
          ...(kind === 'stack'
            ? [
                { title: 'Origin', value: ({ Origin }: HistoryEntry) => originText(Origin) },
                { title: 'Outcome', value: ({ Outcome }: HistoryEntry) => outcomeText(Outcome) },
              ]
            : []),
          { title: 'Action', value: () => '', show: rollBack },
        ]}
      />
    </>
  );
}

function durationMsOf({ StartedAt, EndedAt }: Run): number | undefined {
  return StartedAt && EndedAt ? Date.parse(EndedAt) - Date.parse(StartedAt) : undefined;
}

export function Runs({ ID, Name, Version }: ServiceRow) {
  const { value, error } = useApi<RunsAnswer>(`/services/${ID}/runs`, Version);
  if (!value) return <Pending error={error} />;
  return (
    <Table<Run>
      noun="runs"
      rows={value.Runs}
      keyOf={({ ScheduledAt }) => ScheduledAt}
      hasFilter={false}
      columns={[
        timeColumn('Scheduled', ({ ScheduledAt }) => ScheduledAt),
        healthColumn(({ Outcome }) => stateHealth(Outcome), 'Outcome'),
        { title: 'Reason', value: ({ Reason }) => Reason },
        {
          title: 'Duration',
          value: durationMsOf,
          show: (run) => durationMsOf(run) !== undefined && formatDurationMs(durationMsOf(run)!),
        },
        {
          title: 'Open',
          value: () => '',
          show: ({ TaskID, StartedAt }) =>
            TaskID ? (
              <a href={href('tasks', TaskID, 'logs')}>Logs</a>
            ) : (
              StartedAt && <a href={href('services', Name, 'logs')}>Logs of the job</a>
            ),
        },
      ]}
    />
  );
}
