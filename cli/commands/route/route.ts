/** shoal route: shows the host names of services and their requests, and manages their certificates. */

import type { Command } from 'commander';
import { certificateText, type ListedRoute, type RouteList, targetText } from '../../../proto/api/routes.ts';
import { parseRouteName } from '../../../proto/routes/route.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { spanOf } from '../../../proto/syntax/duration.ts';
import { naturalOrder } from '../../../proto/syntax/natural-order.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { shortList } from '../../../proto/syntax/wording.ts';
import { type Context, filterQuery, listCommand } from '../../client/command-context.ts';
import { type Column, type ListOptions, print, printList, printNote } from '../../output/output.ts';
import { addHints } from '../docker-command-hints.ts';
import { printNewRoutes } from './new-routes.ts';
import { type LogFlags, printRouteLog } from './route-log.ts';
import { certificateNotes, nodeNotes } from './route-notes.ts';

export function addRouteCommands(program: Command, context: Context): void {
  const route = program
    .command('route')
    .description('show the host names of services and their certificates');
  listCommand(route, 'list routes', {
    filters: 'name, service, label or certificate=ready|ordering|failing|none',
  }).action((flags: ListOptions & { filter?: string[] }) => list(context, flags));
  route
    .command('logs')
    .description('show recent requests and older errors from all nodes')
    .argument('[host]', 'show only this host name, with all its paths')
    .option('-f, --follow', 'follow log output')
    .option('--since <time>', 'show requests since a timestamp or relative time (e.g. 10m)')
    .option('--until <time>', 'show requests before a timestamp or relative time (e.g. 10m)')
    .option(
      '--status <list>',
      'show only these statuses (e.g. 404,5xx); "error" is 5xx and requests that broke off',
    )
    .option('-n, --tail <number>', 'number of most recent requests to show, or all', '100')
    .option('--format <format>', 'output format: json, or a Go template such as "{{.Status}} {{.Path}}"')
    .action((host: string | undefined, flags: LogFlags) =>
      printRouteLog(context, host && hostIn(host), flags),
    );
  route
    .command('retry')
    .description('retry a failed certificate order now')
    .argument('<host>')
    .option('-d, --detach', 'exit without waiting for the certificate')
    .action((host: string, flags: { detach?: boolean }) => retry(context, host, flags));
  route
    .command('renew')
    .description('renew certificates early and with new keys, for example after a key was stolen')
    .argument('[host...]')
    .option('-a, --all', 'renew all certificates that the cluster has ordered')
    .action((hosts: string[], flags: { all?: boolean }) => renew(context, hosts, flags));
  const adding = `"${shoal} service update --route-add HOST=PORT SERVICE" adds one`;
  const removing = `"${shoal} service update --route-rm HOST SERVICE" removes one`;
  addHints(route, { create: adding, add: adding, rm: removing }, () => 'routes belong to their service');
}

function readRoutes(context: Context, filter?: string[]): Promise<RouteList> {
  const client = context.client();
  return client.get<RouteList>('/swarm/routes', { filters: filterQuery(filter) }).catch(async (error) => {
    await client.requireShoal();
    throw error;
  });
}

/** Extracts the host name. Also accepts a full URL, because people copy URLs from `route ls`. */
function hostIn(text: string): string {
  const parsed = parseRouteName(text.replace(/^https?:\/\//, ''));
  if ('fault' in parsed) throw new ShoalError('invalid-argument', `${JSON.stringify(text)} ${parsed.fault}`);
  return parsed.host;
}

async function renew(
  context: Context,
  texts: readonly string[],
  { all = false }: { all?: boolean },
): Promise<void> {
  if (all === texts.length > 0) throw new ShoalError('invalid-argument', 'give either host names or --all');
  const client = context.client();
  const wanted = all ? { all: 'true' } : { hosts: texts.map(hostIn).join() };
  await client.requireShoal();
  const { Hosts } = await client.post<{ Hosts: string[] }>('/swarm/routes/renew', undefined, wanted);
  for (const host of Hosts) print(host);
  printNote(
    Hosts.length > 0
      ? `"${shoal} route ls" shows when the new certificates are in use.`
      : 'The cluster has no ordered certificates.',
  );
}

async function retry(context: Context, text: string, flags: { detach?: boolean }): Promise<void> {
  const host = hostIn(text);
  const routes = (await readRoutes(context)).Routes.filter(({ Host }) => Host === host);
  const [route] = routes;
  if (!route)
    throw new ShoalError('not-found', `no service has a route for ${host}: see "${shoal} route ls"`);
  await context.client().post(`/services/${route.ServiceID}/routes/retry`, undefined, { host });
  print(host);
  if (route.Certificate.State === 'ready') printNote(`${host} has a certificate, and no order has failed`);
  const listed = await printNewRoutes(context, routes.map(nameOf), flags);
  if (listed.some(({ Certificate }) => Certificate.State === 'failing')) process.exitCode = 1;
}

async function list(context: Context, flags: ListOptions & { filter?: string[] }): Promise<void> {
  const listed = await readRoutes(context, flags.filter);
  const routes = listed.Routes.toSorted((a, b) => naturalOrder(nameOf(a), nameOf(b)));
  const nowMs = context.clock.now();
  printList(routes, routeColumns(nowMs), nameOf, flags);
  if (flags.quiet || flags.format !== undefined || routes.length === 0) return;
  const notes = [...certificateNotes(routes, nowMs), ...nodeNotes(listed.Nodes, routes)];
  const serving = listed.Nodes.flatMap(({ Name, State }) => (State === 'serving' ? Name : []));
  if (serving.length > 0) notes.unshift(`Served by ${shortList(serving)}.`);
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
    { heading: 'PORT', field: 'Port', value: targetText, raw: (row) => row.Target ?? String(row.Port) },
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
