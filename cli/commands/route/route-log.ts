/** shoal route logs: prints the requests that the nodes have answered. */

import { parseStatuses } from '../../../proto/api/route-log-filter.ts';
import type { RouteList, RouteLog, RouteRequest } from '../../../proto/api/routes.ts';
import { wildcardOf } from '../../../proto/routes/route.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Context } from '../../client/command-context.ts';
import { parseCount, parseTime } from '../../flags/value-parsers.ts';
import { parseTemplate } from '../../output/go-template.ts';
import { oneLine, printExact, printNote } from '../../output/output.ts';
import { UsageError } from '../../usage-error.ts';

const pollMs = 1_000;

export interface LogFlags {
  readonly follow?: boolean;
  readonly tail: string;
  readonly since?: string;
  readonly until?: string;
  readonly status?: string;
  readonly format?: string;
}

export async function printRouteLog(
  context: Context,
  host: string | undefined,
  { follow, tail, format, ...flags }: LogFlags,
): Promise<void> {
  const client = context.client();
  const since = flags.since && parseTime(flags.since, '--since', context.clock.now());
  const until = flags.until && parseTime(flags.until, '--until', context.clock.now());
  const status = flags.status === undefined ? undefined : parseStatuses(flags.status).join();
  if (Number(since) > Number(until)) throw new UsageError('--since is later than --until');
  const render = format === undefined ? lineOf : format === 'json' ? JSON.stringify : parseTemplate(format);
  const read = (query: { tail?: string; cursor?: string }) =>
    client.get<RouteLog>('/swarm/routes/logs', { host, status, since, until, ...query });
  let noted: readonly string[] = [];
  const note = (notes: readonly string[]) => {
    for (const text of notes) if (!noted.includes(text)) printNote(text);
    noted = notes;
  };
  const show = ({ Requests, Missing, Reach, Cursor }: RouteLog) => {
    if (Reach === undefined && (status || since || until))
      throw new ShoalError(
        'not-supported',
        'the managers must be upgraded before they can filter by status or time',
      );
    printExact(Requests.map((request) => render(request)).join('\n'));
    note(Missing.map(({ Node, Reason }) => `The requests of node ${Node} are missing: ${Reason}`));
    return Cursor;
  };
  const count = tail === 'all' ? tail : String(parseCount(tail, '--tail'));
  const first = await read({ tail: count });
  let cursor = show(first);
  // If --tail is reached, older requests wouldn't have been shown anyway.
  const isCut = first.Requests.length === Number(count);
  const fromMs = isCut ? Date.parse(first.Requests[0]?.Time ?? '') : 1000 * Number(since ?? 0);
  const wantsOnlyErrors = status?.split(',').every((name) => /^(5|error)/.test(name)) ?? false;
  for (const text of reachNotes(first, fromMs, wantsOnlyErrors)) printNote(text);
  if (host && first.Requests.length === 0) {
    const { Routes } = await client.get<RouteList>('/swarm/routes');
    if (!Routes.some(({ Host }) => Host === host || Host === wildcardOf(host)))
      printNote(`No service has a route for ${host}: see "${shoal} route ls".`);
  }
  while (follow && !(until && context.clock.now() > 1000 * Number(until))) {
    await delay(context.clock, pollMs);
    try {
      cursor = show(await read({ cursor }));
    } catch (error) {
      // The cursor stays valid, so a change of leader loses nothing.
      if (!isShoalError(error) || !error.retriable) throw error;
      note([`Trying again: ${messageOf(error)}`]);
    }
  }
}

/** Names the nodes whose logs don't reach back to `fromMs`. */
function reachNotes({ Reach = [] }: RouteLog, fromMs: number, wantsOnlyErrors: boolean): string[] {
  return Reach.filter(({ Requests, Errors }) => Date.parse(wantsOnlyErrors ? Errors : Requests) > fromMs)
    .map(({ Node, Requests, Errors }) => {
      if (wantsOnlyErrors) return `Node ${Node} has all errors since ${Errors}.`;
      const errors = Errors < Requests ? `, and all errors since ${Errors}` : '';
      return `Node ${Node} has all requests since ${Requests}${errors}.`;
    })
    .sort();
}

function lineOf({
  Time,
  Node,
  Client,
  Method,
  Host,
  Path,
  Status,
  DurationMs,
  Task,
  Reason,
  User,
}: RouteRequest): string {
  const target = `${Method || '-'} ${Host + Path || '-'}`;
  const client = `${Client || '-'}${User ? ` (${User})` : ''}`;
  const fields = [Time, Node, client, target, Status || '-', `${DurationMs}ms`, Task || '-', Reason];
  return oneLine(fields.join('  ').trimEnd());
}
