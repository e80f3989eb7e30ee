/** shoal route: the host names under which services answer, and their certificates. */
import type { Command } from 'commander';
import { spanOf } from '../../../proto/problems/shared-rules.ts';
import { certificateText, type ListedRoute, type RouteList } from '../../../proto/routes/listing.ts';
import { type Context, collect, filterQuery, listOptions } from '../../client/command-context.ts';
import { requireRoutes } from '../../flags/route-flags.ts';
import { type Column, type ListOptions, printList, printNote } from '../../output/output.ts';
import { naturalOrder } from '../../output/value-text.ts';
import { certificateNotes, nodeNotes } from './route-notes.ts';

export function addRouteCommands(program: Command, context: Context): void {
  const route = program
    .command('route')
    .description('show the host names of services and their certificates');
  listOptions(route.command('ls').alias('list').description('list routes'))
    .option(
      '-f, --filter <filter>',
      'filter by name, service, label or certificate (ready, ordering, failing or none)',
      collect,
    )
    .action((flags: ListOptions & { filter?: string[] }) => list(context, flags));
}

async function list(context: Context, flags: ListOptions & { filter?: string[] }): Promise<void> {
  const client = context.client();
  const listed = await client
    .get<RouteList>('/swarm/routes', { filters: filterQuery(flags.filter) })
    .catch(async (error) => {
      await requireRoutes(client);
      throw error;
    });
  const routes = listed.Routes.toSorted((a, b) => naturalOrder(nameOf(a), nameOf(b)));
  const nowMs = context.clock.now();
  printList(routes, routeColumns(nowMs), nameOf, flags);
  if (flags.quiet || flags.format !== undefined || routes.length === 0) return;
  const notes = [...certificateNotes(routes, nowMs), ...nodeNotes(listed.Nodes, routes)];
  if (notes.length > 0) printNote(`\n${notes.join('\n')}`);
}

function nameOf({ Host, Path }: ListedRoute): string {
  return Host + Path;
}

export function routeColumns(nowMs: number): Column<ListedRoute>[] {
  const hidden = (field: string, value: (row: ListedRoute) => string | undefined): Column<ListedRoute> => ({
    heading: field.replace(/(?<=.)(?=[A-Z])/g, ' ').toUpperCase(),
    field,
    value: (row) => value(row) ?? '',
    hidden: true,
  });
  return [
    { heading: 'ADDRESS', field: 'Address', value: (row) => row.URL },
    { heading: 'SERVICE', field: 'Service', value: (row) => row.ServiceName },
    { heading: 'PORT', field: 'Port', value: (row) => String(row.Port) },
    { heading: 'TASKS', field: 'Tasks', value: (row) => String(row.Tasks) },
    {
      heading: 'CERTIFICATE',
      field: 'Certificate',
      value: (row) => certificateText(row.Certificate, nowMs, spanOf),
    },
    hidden('Name', nameOf),
    hidden('State', (row) => row.Certificate.State),
    hidden('Source', (row) => row.Certificate.Served?.Source),
    hidden('ExpiresAt', (row) => row.Certificate.Served?.NotAfter),
    hidden('Reason', (row) => row.Certificate.Reason),
    hidden('RetryAt', (row) => row.Certificate.RetryAt),
  ];
}
