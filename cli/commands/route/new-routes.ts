/** Prints the addresses of a deploy's new routes, and any reason why they don't answer yet. */

import type { RouteList } from '../../../proto/api/routes.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { optionLabel } from '../../../proto/options/service-options.ts';
import { routeName, routesOf } from '../../../proto/routes/route.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import { poll } from '../../../proto/runtime/runtime.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { shortList } from '../../../proto/syntax/wording.ts';
import type { Context, WaitFlags } from '../../client/command-context.ts';
import { printNote } from '../../output/output.ts';
import { certificateNotes, nodeNotes } from './route-notes.ts';

const nodesWaitMs = 10_000;
const certificateWaitMs = 20_000;
const pollMs = 300;

interface RouteWait extends WaitFlags {
  readonly signal?: AbortSignal | undefined;
}

type Labelled = Pick<ServiceSpec, 'Labels'>;

/** Returns the names of the routes that are new or whose certificate secrets have changed. */
export function newRoutes(before: readonly Labelled[], after: readonly Labelled[]): string[] {
  const entriesOf = (specs: readonly Labelled[]) =>
    specs.flatMap(({ Labels = {} }) =>
      routesOf(Labels).map(
        (route) => [routeName(route), Labels[optionLabel('route.certificate')] ?? ''] as const,
      ),
    );
  const known = new Map(entriesOf(before));
  return entriesOf(after).flatMap(([name, secrets]) => (known.get(name) === secrets ? [] : name));
}

/** Prints the new routes and returns them. With `quiet`, prints only warnings. Never fails, because the deploy has already succeeded. */
export async function printNewRoutes(
  context: Context,
  names: readonly string[],
  flags: RouteWait = {},
): Promise<RouteList['Routes']> {
  if (flags.detach || names.length === 0) return [];
  try {
    const { Routes, Nodes } = await waitForRoutes(context, new Set(names), flags);
    if (flags.signal?.aborted || Routes.length === 0) return [];
    for (const note of [...nodeNotes(Nodes, Routes), ...certificateNotes(Routes, context.clock.now())])
      printNote(note);
    const ordering = orderingHosts({ Routes, Nodes });
    if (ordering)
      printNote(`${ordering}: no certificate yet. To follow the certificate order: ${shoal} route ls`);
    if (!flags.quiet) for (const { URL } of Routes) printNote(URL);
    return Routes;
  } catch (error) {
    printNote(`The state of the routes can’t be read: ${messageOf(error)}. See: ${shoal} route ls`);
    return [];
  }
}

function orderingHosts({ Routes }: RouteList): string {
  const waiting = Routes.filter(({ Certificate }) => Certificate.State === 'ordering' && !Certificate.Served);
  return shortList([...new Set(waiting.map(({ Host }) => Host))]);
}

async function waitForRoutes(
  { client, clock }: Context,
  names: ReadonlySet<string>,
  { quiet, signal }: RouteWait,
): Promise<RouteList> {
  const startMs = clock.monotonicMs();
  let isAnnounced = quiet === true;
  const fetchRoutes = async (): Promise<RouteList> => {
    const { Routes, Nodes } = await client().get<RouteList>('/swarm/routes');
    return { Routes: Routes.filter(({ Host, Path }) => names.has(Host + Path)), Nodes };
  };
  return poll({ clock, everyMs: pollMs }, fetchRoutes, (listed) => {
    const waitedMs = clock.monotonicMs() - startMs;
    const has = (state: string) => listed.Nodes.some(({ State }) => State === state);
    // No certificate order can succeed while no node serves routes.
    const ordering = has('serving') && waitedMs < certificateWaitMs ? orderingHosts(listed) : '';
    if (signal?.aborted || !(ordering || (has('starting') && waitedMs < nodesWaitMs))) return true;
    if (ordering && !isAnnounced) printNote(`Waiting for the certificate of ${ordering}`);
    isAnnounced ||= ordering !== '';
    return false;
  });
}
