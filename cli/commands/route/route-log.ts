/** shoal route logs: prints the requests that the nodes have answered. */

import type { RouteList, RouteLog, RouteRequest } from '../../../proto/api/routes.ts';
import { wildcardOf } from '../../../proto/routes/route.ts';
import { isShoalError, messageOf } from '../../../proto/runtime/errors.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Context } from '../../client/command-context.ts';
import { parseCount, parseTime } from '../../flags/value-parsers.ts';
import { parseTemplate } from '../../output/go-template.ts';
import { oneLine, printExact, printNote } from '../../output/output.ts';

const pollMs = 1_000;

export interface LogFlags {
  readonly follow?: boolean;
  readonly tail: string;
  readonly since?: string;
  readonly format?: string;
}

export async function printRouteLog(
  context: Context,
  host: string | undefined,
  { follow, tail, since, format }: LogFlags,
): Promise<void> {
  const client = context.client();
  const sinceMs = since === undefined ? 0 : 1000 * Number(parseTime(since, '--since', context.clock.now()));
  const render = format === undefined ? lineOf : format === 'json' ? JSON.stringify : parseTemplate(format);
  const read = (query: { tail?: string; cursor?: string }) =>
    client.get<RouteLog>('/swarm/routes/logs', { host, ...query });
  let noted: readonly string[] = [];
  const note = (notes: readonly string[]) => {
    for (const text of notes) if (!noted.includes(text)) printNote(text);
    noted = notes;
  };
  const show = ({ Requests, Missing, Cursor }: RouteLog) => {
    printExact(
      Requests.filter(({ Time }) => Date.parse(Time) >= sinceMs)
        .map((request) => render(request))
        .join('\n'),
    );
    note(Missing.map(({ Node, Reason }) => `The requests of node ${Node} are missing: ${Reason}`));
    return Cursor;
  };
  const count = tail === 'all' ? tail : String(parseCount(tail, '--tail'));
  const first = await read({ tail: count });
  let cursor = show(first);
  if (host && first.Requests.length === 0) {
    const { Routes } = await client.get<RouteList>('/swarm/routes');
    if (!Routes.some(({ Host }) => Host === host || Host === wildcardOf(host)))
      printNote(`No service has a route for ${host}: see "${shoal} route ls".`);
  }
  while (follow) {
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
}: RouteRequest): string {
  const target = `${Method || '-'} ${Host + Path || '-'}`;
  const fields = [Time, Node, Client || '-', target, Status || '-', `${DurationMs}ms`, Task || '-', Reason];
  return oneLine(fields.join('  ').trimEnd());
}
