/** Maintains each node's `RouteServer` field, which holds the node's last report while it is chosen to serve routes. Pure. */
import type { RoutesReport } from '../../proto/generated/shoal/v1/RoutesReport.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import type { RouteServerStatus } from '../../proto/objects/node.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import { sameValue } from '../../proto/objects/spec-normalization.ts';
import type { Change } from '../model/change.ts';
import type { Reconciler } from '../model/reconciler-interface.ts';
import { changesRouteServers, changesRoutes } from '../model/routes/route-events.ts';
import { isRouteServer } from '../model/routes/route-servers.ts';
import type { View } from '../model/view.ts';

function isToServe(view: View, node: ClusterNode): boolean {
  return isRouteServer(view, node) && view.find('service', 'routes', 'true').length > 0;
}

/** Returns the change that stores a node's report, or undefined if the report contains nothing new. */
export function serverStatusChange(
  view: View,
  id: NodeId,
  report: RoutesReport,
  now: number,
): Change | undefined {
  const node = view.get('node', id);
  if (node === undefined || !report.is_known || !isToServe(view, node)) return undefined;
  const Problems = (report.problems ?? []).map(
    ({ message: Message = '', remedy, host, service, cause, update_flags }) => {
      const Host = host || undefined;
      const stored = node.RouteServer?.Problems.find((one) => one.Message === Message && one.Host === Host);
      return {
        Message,
        ...(remedy ? { Remedy: remedy } : {}),
        ...(cause ? { Cause: cause } : {}),
        ...(update_flags ? { UpdateFlags: update_flags } : {}),
        ...(Host ? { Host } : {}),
        ...(service ? { Service: service } : {}),
        Since: stored?.Since ?? new Date(now).toISOString(),
      };
    },
  );
  const ClosedAddresses = report.closed_addresses ?? [];
  const RouteServer: RouteServerStatus = {
    IsServing: report.is_serving === true,
    Problems,
    ...(ClosedAddresses.length > 0 && { ClosedAddresses }),
  };
  return sameValue(RouteServer, node.RouteServer)
    ? undefined
    : { op: 'merge', kind: 'node', id, fields: { RouteServer } };
}

const allNodes = ['nodes'];
const hasStatus = (view: View) => view.find('node', 'hasRouteStatus', 'true');

/** Removes the route status of nodes that are no longer chosen to serve routes. */
export const routeStatusExpiry: Reconciler = {
  name: 'route-status',
  keysFor(event, view) {
    const isReport = event.kind === 'node' && event.object.RouteServer !== event.previous?.RouteServer;
    const matters = isReport || changesRoutes(event) || changesRouteServers(event, view);
    return matters ? this.allKeys(view) : [];
  },
  allKeys: (view) => (hasStatus(view).length > 0 ? allNodes : []),
  reconcile: (view) => ({
    changes: hasStatus(view)
      .filter((node) => !isToServe(view, node))
      .map(({ RouteServer: _status, ...object }) => ({ op: 'update', kind: 'node', object })),
  }),
};
