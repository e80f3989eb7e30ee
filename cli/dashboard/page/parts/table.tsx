/** A table that is filtered, sorted and shown in pages, so that its cost does not depend on the size of the cluster. */
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import type { Health } from '../data/health.ts';
import { formatCount, matcher, naturalOrder } from '../data/text.ts';
import { href } from '../data/view-path.ts';
import { Badge, Button, Search, Sentence, Time } from './elements.tsx';

export interface Column<T> {
  readonly title: string;
  /** The value used for filtering and sorting. It is also displayed, unless `show` is set. */
  readonly value: (row: T) => string | number | undefined;
  readonly show?: (row: T) => ComponentChildren;
}

interface Props<T> {
  /** The plural noun for the rows, such as "services". */
  noun: string;
  rows: readonly T[];
  keyOf: (row: T) => string | number;
  columns: readonly Column<T>[];
  hasFilter?: boolean;
}

const pageSize = 50;
/** Columns in `sentenceTitles` contain managers' messages. Columns in `controlTitles` contain only links and buttons. */
const sentenceTitles = ['Reason', 'Message'];
const controlTitles = ['Open', 'Action'];

export const idOf = <T extends { ID: string }>(row: T) => row.ID;

export function linkColumn<T>(
  title: string,
  section: string,
  value: (row: T) => string,
  target = value,
): Column<T> {
  return { title, value, show: (row) => value(row) && <a href={href(section, target(row))}>{value(row)}</a> };
}

export function healthColumn<T>(health: (row: T) => Health, title = 'State'): Column<T> {
  return { title, value: (row) => health(row).word, show: (row) => <Badge {...health(row)} /> };
}

export function timeColumn<T>(title: string, value: (row: T) => string | undefined): Column<T> {
  return { title, value, show: (row) => <Time at={value(row)} /> };
}

export function Table<T>({ noun, rows, keyOf, columns, hasFilter = true }: Props<T>) {
  const [search, setSearch] = useState('');
  const [order, setOrder] = useState({ title: '', sign: 1 });
  const [page, setPage] = useState(0);
  const matches = matcher(search);
  const found = search
    ? rows.filter((row) => matches(columns.map(({ value }) => value(row)).join(' ')))
    : rows;
  const sortColumn = columns.find(({ title }) => title === order.title);
  const ordered = sortColumn ? sortedBy(found, sortColumn, order.sign) : found;
  const first = Math.min(page, Math.max(0, Math.ceil(found.length / pageSize) - 1)) * pageSize;
  const shown = ordered.slice(first, first + pageSize);
  const direction = order.sign > 0 ? 'ascending' : 'descending';
  if (rows.length === 0) return <p class="card empty">No {noun}.</p>;
  return (
    <div class="card table">
      {hasFilter && (
        <div class="toolbar">
          <Search
            label={`Filter ${noun}`}
            value={search}
            onInput={(text) => {
              setSearch(text);
              setPage(0);
            }}
          />
        </div>
      )}
      <table aria-label={noun}>
        <thead>
          <tr>
            {columns.map(({ title }) => (
              <th key={title} scope="col" aria-sort={title === order.title ? direction : undefined}>
                {controlTitles.includes(title) ? (
                  <small>{title}</small>
                ) : (
                  <Button
                    label={title}
                    onClick={() => setOrder({ title, sign: title === order.title ? -order.sign : 1 })}
                  />
                )}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {shown.map((row) => (
            <tr key={keyOf(row)}>
              {columns.map((column) => (
                <td key={column.title} data-title={column.title}>
                  {cellOf(column, row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      {found.length === 0 && (
        <p class="empty" role="status">
          No {noun} match the filter.
        </p>
      )}
      {found.length > pageSize && <Pages first={first} count={found.length} onPage={setPage} />}
    </div>
  );
}

function cellOf<T>({ title, value, show }: Column<T>, row: T): ComponentChildren {
  if (show) return show(row);
  const cell = value(row);
  return cell && sentenceTitles.includes(title) ? <Sentence text={String(cell)} /> : cell;
}

function Pages({ first, count, onPage }: { first: number; count: number; onPage: (page: number) => void }) {
  const last = Math.min(count, first + pageSize);
  return (
    <div class="toolbar">
      <Button label="Previous" disabled={first === 0} onClick={() => onPage(first / pageSize - 1)} />
      <Button label="Next" disabled={last === count} onClick={() => onPage(first / pageSize + 1)} />
      <small>
        {formatCount(first + 1)}–{formatCount(last)} of {formatCount(count)}
      </small>
    </div>
  );
}

function sortedBy<T>(rows: readonly T[], column: Column<T>, sign: number): T[] {
  return rows
    .map((row) => ({ row, key: String(column.value(row) ?? '') }))
    .sort((a, b) => sign * naturalOrder(a.key, b.key))
    .map(({ row }) => row);
}
