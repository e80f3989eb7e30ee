/** The responses of /swarm/routes and its log, and the texts that describe certificates. Pure. */
import type { NodeId, ServiceId } from '../objects/ids.ts';
import type { Protection } from '../routes/protection.ts';
import type { Route } from '../routes/route.ts';

/** Times are in RFC 3339. */
export interface RouteCertificate {
  /**
   * - `ready`: a certificate is served, and no order is open. The certificate may have expired.
   * - `ordering`: the first certificate or a renewal is being ordered.
   * - `failing`: the last order failed, or the service's secrets contain no usable certificate.
   * - `none`: no certificate exists, and none is ordered.
   */
  readonly State: 'ready' | 'ordering' | 'failing' | 'none';
  /** The certificate that nodes serve. If it is absent, nodes serve plain HTTP, unless `IsAwaited` is set. */
  readonly Served?: {
    readonly Source: 'own' | 'acme';
    readonly Issuer: string;
    readonly NotBefore: string;
    readonly NotAfter: string;
  };
  /** Whether the nodes answer 503 until the host name has a certificate. */
  readonly IsAwaited?: true;
  /** The routed wildcard whose certificate this host uses, or will use. */
  readonly Wildcard?: string;
  /** Why the order fails, why no certificate is ordered, or what an own certificate lacks. It may contain text from the certificate authority. */
  readonly Reason?: string;
  /** How to fix the problem, as a command or a sentence. */
  readonly Remedy?: string;
  /** When a failed order is retried. Absent during an attempt, and while the order waits for DNS or for the nodes. */
  readonly RetryAt?: string;
}

export interface ListedRoute {
  readonly Host: Route['host'];
  readonly Path: Route['path'];
  readonly Port: Route['port'];
  /** The port with the route's options, or the URL of a redirect, as in the label. Absent if the route has only a port. */
  readonly Target?: string;
  /** The options that the route inherits, each with the HOST[/PATH] that has it. Routes that the caller may not see are left out. */
  readonly Inherited?: readonly { readonly Option: Protection; readonly From: string }[];
  /** The URL begins with https:// if the host name has or awaits a certificate. */
  readonly URL: string;
  readonly ServiceID: ServiceId;
  readonly ServiceName: string;
  /** The number of tasks that receive the route's requests. */
  readonly Tasks: number;
  readonly Certificate: RouteCertificate;
}

/** A node that is chosen to serve routes. */
export interface RouteNode {
  readonly ID: NodeId;
  readonly Name: string;
  /** A `starting` node has not reported yet. An `unable` node is down, or lacks what routes need. */
  readonly State: 'serving' | 'starting' | 'failing' | 'unable';
  /** Even a serving node can have problems. `Host` is set when only that host name is affected. */
  readonly Problems: readonly { Message: string; Remedy?: string; Host?: string }[];
}

export interface RouteList {
  readonly Routes: readonly ListedRoute[];
  /** Empty while there are no routes. */
  readonly Nodes: readonly RouteNode[];
}

/** A request that has ended. Unknown texts are empty, such as the host of a malformed request. */
export interface RouteRequest {
  /** When the request ended, in RFC 3339 and by the node's clock. */
  readonly Time: string;
  readonly Node: string;
  readonly Client: string;
  readonly Method: string;
  readonly Host: string;
  readonly Path: string;
  /** 0 when the client got no response. */
  readonly Status: number;
  readonly DurationMs: number;
  readonly ServiceID: string;
  /** The task's name, such as web.1, or its address when the node doesn't know the name. */
  readonly Task: string;
  /** Why the proxy refused or ended the request. */
  readonly Reason: string;
  /** The name that the route's authentication service has given the client. */
  readonly User?: string;
}

export type NodeRouteRequest = Omit<RouteRequest, 'Node'>;

/** The times since which a node has all requests, and all errors of the host name that was asked for. */
export interface RouteLogReach {
  readonly Requests: string;
  readonly Errors: string;
}

export interface RouteLog {
  /** The oldest request comes first. */
  readonly Requests: readonly RouteRequest[];
  /** The nodes whose requests are missing. */
  readonly Missing: readonly { Node: string; Reason: string }[];
  /** Absent if the leader runs the previous release, which also ignores filters. */
  readonly Reach?: readonly (RouteLogReach & { Node: string })[];
  /** A query with this cursor returns only later requests. */
  readonly Cursor: string;
}

export interface RouteLogFilter {
  /** Codes such as 404, classes such as 5xx, or `error` for 5xx and for requests that broke off. */
  readonly statuses?: readonly string[] | undefined;
  readonly sinceMs?: number | undefined;
  readonly untilMs?: number | undefined;
}

export interface RouteLogQuery extends RouteLogFilter {
  readonly host?: string;
  /** When absent, the requests of all services and those without a route are returned. */
  readonly serviceIds?: readonly string[];
  readonly tail: number;
  readonly cursor: string;
}

/** A node numbers its requests in rising order, and returns only those with a position above `after`. */
export type NodeRouteLogQuery = Omit<RouteLogQuery, 'cursor'> & { readonly after: number };

export interface NodeRouteLog {
  readonly requests: readonly NodeRouteRequest[];
  /** Absent if the node runs the previous release, which also ignores filters. */
  readonly reach?: RouteLogReach;
  /** The value of `after` for the next query. */
  readonly position: number;
}

/** Returns a short description of a certificate for a table. `span` formats a duration in ms. */
export function certificateText(
  { State, Served, IsAwaited, Wildcard }: RouteCertificate,
  nowMs: number,
  span: (durationMs: number) => string,
): string {
  const shared = Wildcard ? ` (${Wildcard})` : '';
  if (!Served) {
    const state = State === 'ordering' ? 'being ordered' : State === 'failing' ? 'failed' : 'none';
    return `${state}${shared}${IsAwaited ? ', answers 503' : ''}`;
  }
  const leftMs = Date.parse(Served.NotAfter) - nowMs;
  const expiry = leftMs > 0 ? `expires in ${span(leftMs)}` : `expired ${span(-leftMs)} ago`;
  const failure = Served.Source === 'own' ? ', replacement failed' : ', renewal failed';
  const note = State === 'ordering' ? ', being renewed' : State === 'failing' ? failure : '';
  return `${Served.Source === 'own' ? 'own' : Served.Issuer || 'ACME'}, ${expiry}${note}${shared}`;
}

/** Returns a route's port with its own and inherited options for a table, without the middle of a long list of addresses. */
export function targetText({
  Port,
  Target,
  Inherited = [],
}: Pick<ListedRoute, 'Port' | 'Target' | 'Inherited'>): string {
  const own = (Target ?? String(Port)).replace(
    /((?: allow=\S+){2})((?: allow=\S+){3,})/,
    (_, first: string, rest: string) => `${first} (and ${rest.split(' ').length - 1} more)`,
  );
  const inherited = [...Map.groupBy(Inherited, ({ From }) => From)].map(
    ([from, options]) => `(${options.map(({ Option }) => Option).join(' and ')} of ${from})`,
  );
  return [own, ...inherited].join(' ');
}
