/** The routes of the cluster or of a service, with their certificates. */
import { type ListedRoute, targetText } from '../../../../proto/api/routes.ts';
import { now } from '../data/clock.ts';
import { services } from '../data/cluster.ts';
import type { Health } from '../data/health.ts';
import { problems } from '../data/problems.ts';
import { naturalOrder } from '../data/text.ts';
import { Heading } from '../parts/elements.tsx';
import { ProblemList } from '../parts/problem-list.tsx';
import { type Column, healthColumn, linkColumn, Table, timeColumn } from '../parts/table.tsx';

const nameOf = ({ Host, Path }: ListedRoute) => Host + Path;

function certificateHealth({ Certificate: { State, Served, IsAwaited } }: ListedRoute): Health {
  if (Served && Date.parse(Served.NotAfter) <= now.value) return { tone: 'bad', word: 'expired' };
  if (State === 'ordering') return { tone: 'busy', word: Served ? 'renewing' : 'ordering' };
  if (State === 'failing') return { tone: 'bad', word: State };
  return Served ? { tone: 'good', word: 'valid' } : { tone: IsAwaited ? 'bad' : 'idle', word: State };
}

function reasonOf({ Certificate: { IsAwaited, Reason, Remedy, RetryAt } }: ListedRoute): string {
  const cause = [IsAwaited && 'answers 503 until it has a certificate', Reason].filter(Boolean).join(': ');
  return [cause, Remedy, RetryAt && `next attempt at ${RetryAt}`].filter(Boolean).join(' → ');
}

const columns: Column<ListedRoute>[] = [
  {
    title: 'Address',
    value: nameOf,
    show: ({ URL }) => (
      <a href={URL} target="_blank" rel="noreferrer">
        {URL}
      </a>
    ),
  },
  linkColumn('Service', 'services', ({ ServiceName }) => ServiceName),
  { title: 'Port', value: targetText },
  { title: 'Tasks', value: ({ Tasks }) => Tasks },
  healthColumn(certificateHealth, 'Certificate'),
  {
    title: 'Issuer',
    value: ({ Certificate: { Served } }) =>
      Served?.Source === 'own' ? `${Served.Issuer} (own)` : Served?.Issuer,
  },
  timeColumn('Expires', ({ Certificate }) => Certificate.Served?.NotAfter),
  { title: 'Reason', value: reasonOf },
];

export function Routes() {
  const rows = services.value.flatMap(({ Routes = [] }) => Routes);
  rows.sort((a, b) => naturalOrder(nameOf(a), nameOf(b)));
  return (
    <>
      <Heading title="Routes" />
      <ProblemList problems={problems.value.filter(({ Kind }) => Kind === 'route')} />
      <Table noun="routes" rows={rows} keyOf={nameOf} columns={columns} />
    </>
  );
}

export function RoutesOf({ rows }: { rows: readonly ListedRoute[] }) {
  const shown = columns.filter(({ title }) => title !== 'Service');
  return <Table noun="routes" rows={rows} keyOf={nameOf} columns={shown} hasFilter={false} />;
}
