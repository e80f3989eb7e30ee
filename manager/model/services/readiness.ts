/** Decides when a new task is ready: it has passed its health check and opened its ports. Without a health check or a route, it must also run for 5 s. Pure. */
import type { ClusterNode, PortConfig, Service, ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import { routesOf } from '../../../proto/routes/route.ts';
import { hostOf } from '../../../proto/syntax/ip-address.ts';
import { beganAt, type Present } from '../stored-time.ts';
import type { View } from '../view.ts';

/** By then a program that exits at once has exited. */
export const steadyMs = 5_000;
/** By then the nodes that serve routes have tested a port that the task or the route has newly got. */
export const portReportMs = 15_000;
/** By then those nodes have reported a port after `auth=` that refuses connections. */
const authReportMs = 5_000;
/** The longest time for which a task has to outlast the crash of its predecessor. */
const longestProofMs = 60_000;

export interface Observer extends Present {
  readonly view: View;
  readonly service: Service;
}

export function routePortsOf({ Labels }: ServiceSpec): number[] {
  return [...new Set(routesOf(Labels).flatMap(({ port }) => port || []))];
}

function publishedTcpPorts({ EndpointSpec }: ServiceSpec): PortConfig[] {
  return (EndpointSpec?.Ports ?? []).filter(({ Protocol = 'tcp' }) => Protocol === 'tcp');
}

/** Returns the ports on which the tasks of `next` must listen. Files often publish a port that nothing uses, so only one that has worked counts. */
export function servedPorts(view: View, service: Service, next: ServiceSpec): number[] {
  const tasks = view.find('task', 'service', service.ID);
  const served = new Set([
    ...(service.Private.Careful?.ServedPorts ?? []),
    ...tasks.flatMap(({ Status }) => (Status.State === 'running' && Status.Listening?.Ports) || []),
  ]);
  const [before, after] = [publishedTcpPorts(service.Spec), publishedTcpPorts(next)];
  const working = before.filter(({ TargetPort }) => served.has(TargetPort));
  const continued = after.filter((port) => working.some((old) => sharesNumber(old, port)));
  // If both numbers of a working port have changed, a single new port is its successor.
  const isDropped = working.some((old) => !after.some((port) => sharesNumber(old, port)));
  const added = after.filter((port) => !before.some((old) => sharesNumber(old, port)));
  const successor = isDropped && added.length === 1 ? added : [];
  return [...new Set([...continued, ...successor].map(({ TargetPort }) => TargetPort))];
}

function sharesNumber(one: PortConfig, other: PortConfig): boolean {
  return (
    one.TargetPort === other.TargetPort || (!!one.PublishedPort && one.PublishedPort === other.PublishedPort)
  );
}

/** Returns the served ports on which a task of the service's present spec doesn't listen. An agent that can't see the sockets reports none. */
export function unservedPorts({ Private }: Service, { Status: { Listening } }: Task): number[] {
  return Listening
    ? (Private.Careful?.ServedPorts ?? []).filter((port) => !Listening.Ports.includes(port))
    : [];
}

/**
 * Returns the time from which the task is ready if nothing changes, or infinity. `isProven` says that another task of the release is ready, so that
 * this one need not run for 5 s.
 */
export function readyAtMs(observer: Observer, task: Task, { isProven = false } = {}): number {
  const { RunningSince, Failures } = task.Private;
  if (task.Status.State !== 'running' || RunningSince === undefined) return Number.POSITIVE_INFINITY;
  if (unservedPorts(observer.service, task).length > 0) return Number.POSITIVE_INFINITY;
  const startMs = beganAt(RunningSince, observer);
  const crashedAfterMs = Failures?.Last.State === 'failed' ? Failures.Last.RanMs : 0;
  const proofMs = crashedAfterMs && Math.min(crashedAfterMs + steadyMs, longestProofMs);
  if (routePortsOf(observer.service.Spec).length > 0)
    return Math.max(startMs + proofMs, portsOpenAtMs(observer, task, startMs));
  return startMs + Math.max(proofMs, task.Status.HasHealthCheck || isProven ? 0 : steadyMs);
}

/** An agent may not see a port that works, so its report can only shorten the wait for those of the nodes that serve routes. */
function portsOpenAtMs(observer: Observer, task: Task, startMs: number): number {
  const { view, service } = observer;
  if (hasClosedPort(view, task)) return Number.POSITIVE_INFINITY;
  const { Listening } = task.Status;
  if (!Listening) return startMs + steadyMs;
  const changedMs = beganAt(Date.parse(service.Private.History?.at(-1)?.At ?? service.CreatedAt), observer);
  if (routePortsOf(service.Spec).some((port) => !Listening.Ports.includes(port)))
    return Math.max(startMs, changedMs) + portReportMs;
  return asksNewPort(service) ? Math.max(startMs, changedMs + authReportMs) : startMs;
}

/** Whether the last change has given a route another service or port after `auth=`. */
export function asksNewPort({ Spec, PreviousSpec }: Service): boolean {
  const askedBy = (spec: ServiceSpec | undefined) =>
    new Set(routesOf(spec?.Labels ?? {}).flatMap(({ auth }) => (auth ? `${auth.service}:${auth.port}` : [])));
  return !askedBy(Spec).isSubsetOf(askedBy(PreviousSpec));
}

/** Nothing wakes a reconciler when the report about a port changes, so it looks again after this time. */
const portCheckMs = 500;

/** Returns when a reconciler that waits for the task has to look again, or undefined if only a change of the task can make it ready. */
export function nextLookMs(observer: Observer, task: Task): number | undefined {
  if (task.Status.State !== 'running') return undefined;
  const readyMs = readyAtMs(observer, task);
  return Number.isFinite(readyMs) ? readyMs : observer.now + portCheckMs;
}

export function reportingRouteServers(view: View): ClusterNode[] {
  return view
    .find('node', 'hasRouteStatus', 'true')
    .filter(({ Status, RouteServer }) => Status.State === 'ready' && RouteServer?.IsServing);
}

/**
 * Whether the task refuses connections on a route's port, as the nodes that serve routes report. One other node's report is not enough, because
 * that node's own firewall may be the cause.
 */
export function hasClosedPort(view: View, task: Task): boolean {
  const addresses = (task.NetworksAttachments ?? []).flatMap(({ Addresses }) => Addresses ?? []).map(hostOf);
  const servers = reportingRouteServers(view);
  const witnesses = servers.filter(({ RouteServer }) =>
    RouteServer?.ClosedAddresses?.some((one) => addresses.includes(one)),
  );
  const isOnlyServer = servers.length === 1;
  return witnesses.length > 1 || witnesses.some(({ ID }) => ID === task.NodeID || isOnlyServer);
}
