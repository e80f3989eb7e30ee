/** Builds notes that explain why routes don't answer over HTTPS, and what to do. Host names or nodes with the same cause share a note. Pure. */

import type { ListedRoute, RouteNode } from '../../../proto/api/routes.ts';
import { servesRoutesLabel } from '../../../proto/routes/settings.ts';
import { spanOf } from '../../../proto/syntax/duration.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { plural, shortList } from '../../../proto/syntax/wording.ts';
import { oneLine } from '../../output/output.ts';

function note(text: string, ...remedies: (string | undefined)[]): string {
  return [text, ...remedies.flatMap((line) => (line ? `→ ${line}` : []))].map(oneLine).join('\n    ');
}

export function certificateNotes(routes: readonly ListedRoute[], nowMs: number): string[] {
  const explained = routes.filter(({ Certificate }) => Certificate.Reason !== undefined);
  const groups = Map.groupBy(explained, ({ Certificate }) => `${Certificate.Reason} ${Certificate.Remedy}`);
  return [...groups.values()].map((group) => {
    const { Reason, Remedy, RetryAt } = group[0]!.Certificate;
    const waitMs = Date.parse(RetryAt ?? '') - nowMs;
    const retry = RetryAt && `the order is retried ${waitMs >= 1_000 ? `in ${spanOf(waitMs)}` : 'now'}`;
    const hosts = shortList([...new Set(group.map(({ Host }) => Host))]);
    return note(`${hosts}: ${Reason}`, Remedy, retry);
  });
}

export function nodeNotes(nodes: readonly RouteNode[], routes: readonly ListedRoute[]): string[] {
  const hosts = new Set(routes.map(({ Host }) => Host));
  const faults = nodes.flatMap(({ Name, State, Problems }) =>
    State === 'starting'
      ? [{ Name, what: 'routes are not served yet: HAProxy has not started', Remedy: undefined }]
      : Problems.filter(({ Host }) => Host === undefined || hosts.has(Host)).map(
          ({ Message, Remedy, Host }) => {
            const subject = Host ? `${Host}: ` : State === 'serving' ? '' : 'routes are not served: ';
            return { Name, what: subject + Message, Remedy };
          },
        ),
  );
  const notes = [...Map.groupBy(faults, ({ what }) => what)].map(([what, group]) =>
    note(
      `${plural(group.length, 'node')} ${shortList(group.map(({ Name }) => Name))}: ${what}`,
      group[0]!.Remedy,
    ),
  );
  if (nodes.length > 0) return notes;
  return [
    note(
      `no node serves routes: all have the label ${servesRoutesLabel}=false`,
      `${shoal} node update --label-add ${servesRoutesLabel}=true NODE`,
    ),
  ];
}
