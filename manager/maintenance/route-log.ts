/** Collects the log of routes. In: a query, and a way to send requests to agents. Out: the requests of all serving nodes, ordered by time. */
import pLimit from 'p-limit';
import { isFiltered } from '../../proto/api/route-log-filter.ts';
import type {
  NodeRouteLog,
  RouteLog,
  RouteLogQuery,
  RouteLogReach,
  RouteRequest,
} from '../../proto/api/routes.ts';
import { nodeName } from '../../proto/objects/node.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { chosenRouteServers, whyCannotServeRoutes } from '../model/routes/route-servers.ts';
import type { View } from '../model/view.ts';
import type { AskHost } from './network-check-run.ts';

const nodesAtATime = 200;
/** The nodes share this number, which bounds the leader's memory and the size of the response. */
const maxRequests = 50_000;

export async function readRouteLog(
  view: View,
  { cursor, ...query }: RouteLogQuery,
  ask: AskHost,
): Promise<RouteLog> {
  const nodes = chosenRouteServers(view).filter((node) => whyCannotServeRoutes(view, node) === undefined);
  const tail = Math.min(query.tail, Math.ceil(maxRequests / nodes.length));
  // The cursor has a position for each node, because the nodes' clocks differ. It travels in a URL, so its parts are short.
  const positions = new Map(cursor.match(/\w+-\w+/g)?.map((part) => part.split('-') as [string, string]));
  const Missing: RouteLog['Missing'][number][] = [];
  const Reach: (RouteLogReach & { Node: string })[] = [];
  const read = async (node: ClusterNode): Promise<RouteRequest[]> => {
    const [key, Node] = [node.ID.slice(0, 8), nodeName(node)];
    const json = JSON.stringify({
      ...query,
      tail,
      after: Number.parseInt(positions.get(key) ?? '', 36) || 0,
    });
    let Reason = node.Status.State === 'down' ? 'it is down' : undefined;
    try {
      if (Reason === undefined) {
        const response = await ask(node.ID, { read_route_log: { json } });
        const { requests, position, reach }: NodeRouteLog = JSON.parse(response.route_log_json ?? '');
        if (reach) Reach.push({ ...reach, Node });
        if (reach || !isFiltered(query)) {
          if (position > 0) positions.set(key, position.toString(36));
          return requests.map((request) => ({ ...request, Node }));
        }
        Reason = 'it must be upgraded before it can filter by status or time';
      }
    } catch (error) {
      Reason = messageOf(error);
    }
    Missing.push({ Node, Reason });
    return [];
  };
  const limit = pLimit(nodesAtATime);
  const requests = (await Promise.all(nodes.map((node) => limit(read, node)))).flat();
  requests.sort((a, b) => (a.Time < b.Time ? -1 : Number(a.Time > b.Time)));
  return {
    Requests: requests.slice(Math.max(0, requests.length - query.tail)),
    Missing,
    Reach,
    Cursor: [...positions].map((entry) => entry.join('-')).join('.'),
  };
}
