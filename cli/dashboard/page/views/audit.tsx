/** The view of the audit log. The daemon does the filtering, so that a search also finds older records. */
import { useState } from 'preact/hooks';
import type { AuditRecord } from '../../../../proto/objects/access.ts';
import { useApi } from '../data/api.ts';
import { stateHealth } from '../data/health.ts';
import { Heading, Pending, Problem, Sentence } from '../parts/elements.tsx';
import { type Column, healthColumn, idOf, Table, timeColumn } from '../parts/table.tsx';

const limit = 500;

const columns: Column<AuditRecord>[] = [
  timeColumn('Time', ({ Time }) => Time),
  { title: 'User', value: ({ User }) => User },
  { title: 'From', value: ({ Address, Node }) => `${Address} via ${Node}` },
  healthColumn(({ Result }) => stateHealth(Result), 'Result'),
  {
    title: 'Change',
    value: ({ Request }) => Request,
    show: ({ Request, Reason, Changes }) => (
      <div>
        {Changes.map(({ Action, Kind, Name, Difference }) => (
          <div key={`${Action} ${Kind} ${Name}`}>
            {Action} {Kind} <b>{Name}</b>
            <pre>{Difference.join('\n')}</pre>
          </div>
        ))}
        <p>
          <Sentence text={Reason} />
        </p>
        <small>{Request}</small>
      </div>
    ),
  },
];

export function Audit() {
  const [filters, setFilters] = useState('');
  const { value, error } = useApi<AuditRecord[]>(`/audit?limit=${limit}&${filters}`);
  const read = (form: HTMLFormElement) => {
    const query = new URLSearchParams();
    for (const [name, text] of new FormData(form) as Iterable<[string, string]>) {
      if (text) query.set(name, name === 'since' || name === 'until' ? new Date(text).toJSON() : text);
    }
    setFilters(String(query));
  };
  return (
    <>
      <Heading title="Audit log" />
      <form class="toolbar" onInput={(event) => read(event.currentTarget)}>
        <label>
          User
          <input type="search" name="user" />
        </label>
        <label>
          Object
          <input type="search" name="object" placeholder="service/web" />
        </label>
        <label>
          Result
          <select name="result">
            <option value="">any</option>
            <option>done</option>
            <option>refused</option>
            <option>failed</option>
          </select>
        </label>
        <label>
          Since
          <input type="datetime-local" name="since" />
        </label>
        <label>
          Until
          <input type="datetime-local" name="until" />
        </label>
      </form>
      {value ? <Problem text={error} /> : <Pending error={error} />}
      {value && (
        <Table noun="records" rows={value.toReversed()} keyOf={idOf} columns={columns} hasFilter={false} />
      )}
      {value?.length === limit && (
        <small>These are the newest {limit} records. Use the filters to find older ones.</small>
      )}
    </>
  );
}
