/** The response of /swarm/routes, and how its certificates are put into words. Pure. */
import type { NodeId, ServiceId } from '../objects/ids.ts';
import type { Route } from './route.ts';

/** Times are in RFC 3339. */
export interface RouteCertificate {
  /**
   * - `ready`: it is served, and no order is open. It may have expired.
   * - `ordering`: the first certificate or a renewal is being ordered.
   * - `failing`: the last order failed, or the service's secrets give no certificate.
   * - `none`: there is none, and none is ordered.
   */
  readonly State: 'ready' | 'ordering' | 'failing' | 'none';
  /** The certificate that nodes serve. Without one, they serve plain HTTP. */
  readonly Served?: {
    readonly Source: 'own' | 'acme';
    readonly Issuer: string;
    readonly NotBefore: string;
    readonly NotAfter: string;
  };
  /** Why it fails, or why nothing is ordered. It can contain the authority's text. */
  readonly Reason?: string;
  /** A command or a sentence. */
  readonly Remedy?: string;
  /** When a failed order is tried again; absent while it is being tried, or waits for DNS or the nodes. */
  readonly RetryAt?: string;
}

export interface ListedRoute {
  readonly Host: Route['host'];
  readonly Path: Route['path'];
  readonly Port: Route['port'];
  /** With https:// once the host name has a certificate. */
  readonly URL: string;
  readonly ServiceID: ServiceId;
  readonly ServiceName: string;
  /** How many tasks get its requests. */
  readonly Tasks: number;
  readonly Certificate: RouteCertificate;
}

/** A node that is chosen to serve routes. */
export interface RouteNode {
  readonly ID: NodeId;
  readonly Name: string;
  /** `starting`: it has not reported yet. `unable`: it is down, or lacks what routes need. */
  readonly State: 'serving' | 'starting' | 'failing' | 'unable';
  /** A serving node can have some too. Host: the only host name that is affected. */
  readonly Problems: readonly { Message: string; Remedy?: string; Host?: string }[];
}

export interface RouteList {
  readonly Routes: readonly ListedRoute[];
  /** Empty while there are no routes. */
  readonly Nodes: readonly RouteNode[];
}

/** A few words for a table. `span` writes a duration in ms. */
export function certificateText(
  { State, Served }: RouteCertificate,
  nowMs: number,
  span: (durationMs: number) => string,
): string {
  if (!Served) return State === 'ordering' ? 'being ordered' : State === 'failing' ? 'failed' : 'none';
  const leftMs = Date.parse(Served.NotAfter) - nowMs;
  const expiry = leftMs > 0 ? `expires in ${span(leftMs)}` : `expired ${span(-leftMs)} ago`;
  const failure = Served.Source === 'own' ? ', replacement failed' : ', renewal failed';
  const note = State === 'ordering' ? ', being renewed' : State === 'failing' ? failure : '';
  return `${Served.Source === 'own' ? 'own' : Served.Issuer || 'ACME'}, ${expiry}${note}`;
}
