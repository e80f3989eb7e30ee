/** Lists routes for users. In: the store's view. Out: each route with its certificate, and the nodes that serve routes. */

import type { ListedRoute, RouteCertificate, RouteNode } from '../../../proto/api/routes.ts';
import { asId, type CertificateId } from '../../../proto/objects/ids.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode, Service } from '../../../proto/objects/objects.ts';
import { optionLabel } from '../../../proto/options/service-options.ts';
import {
  hasOptions,
  isWildcard,
  routeName,
  routesOf,
  routeTarget,
  wildcardOf,
} from '../../../proto/routes/route.ts';
import {
  agreedAcmeSettings,
  certifiedNamesOf,
  isPrivateName,
  needsCertificate,
} from '../../../proto/routes/settings.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { CertificateFacts, HostCertificate } from '../kinds/certificates.ts';
import { isIngressNetwork } from '../networks/network-attachment.ts';
import type { View } from '../view.ts';
import { inheritedBy } from './route-protection.ts';
import { chosenRouteServers, whyCannotServeRoutes } from './route-servers.ts';
import { withWildcard } from './wildcard-certificates.ts';

export function listedRoutesOf(view: View, service: Service): ListedRoute[] {
  const routes = routesOf(service.Spec.Labels);
  if (routes.length === 0) return [];
  const Tasks = answeringTasks(view, service);
  return routes.map((route) => {
    const { HookOutput, ...shown } = certificateOf(view, service, route.host);
    const Certificate = HookOutput
      ? { ...shown, Reason: `${shown.Reason}; ${hookOutputText(HookOutput)}` }
      : shown;
    const Inherited = inheritedBy(view, route);
    return {
      Host: route.host,
      Path: route.path,
      Port: route.port,
      ...(hasOptions(route) && { Target: routeTarget(route) }),
      ...(Inherited.length > 0 && { Inherited }),
      URL: `${Certificate.Served || Certificate.IsAwaited ? 'https' : 'http'}://${routeName(route)}`,
      ServiceID: service.ID,
      ServiceName: service.Spec.Name,
      Tasks,
      Certificate,
    };
  });
}

function answeringTasks(view: View, service: Service): number {
  return view
    .find('task', 'service', service.ID)
    .filter(
      ({ Status, DesiredState, NodeID, NetworksAttachments = [] }) =>
        Status.State === 'running' &&
        DesiredState === 'running' &&
        view.get('node', NodeID)?.Status.State !== 'down' &&
        NetworksAttachments.some(({ NetworkID }) => isIngressNetwork(view, NetworkID)),
    ).length;
}

/** The failure is shown only for services that specify certificate secrets, so that users of other services can't learn the secrets' names. */
export function ownFailureOf(service: Service, record: HostCertificate | undefined) {
  return optionLabel('route.certificate') in service.Spec.Labels ? record?.OwnFailure : undefined;
}

export function replaceCertificateCommand({ Spec }: Service): string {
  return `${shoal} service update --route-certificate SECRET ${Spec.Name}`;
}

const missingIntermediate = {
  Reason:
    'the own certificate lacks the intermediate certificate of its issuer, so curl and many other clients refuse it',
  Remedy:
    'put the whole chain (fullchain.pem) into the secret; if a private root has signed the certificate, add that root',
};

export function hookOutputText(output: string): string {
  return `the hook's last output: ${output}`;
}

/** `HookOutput` is not part of the reason, because problems are computed once for all users. */
type CertificateState = RouteCertificate & { readonly HookOutput?: string };

export function certificateOf(view: View, service: Service, host: string): CertificateState {
  const record = view.get('certificate', asId<CertificateId>(host));
  const Wildcard = (record?.IsCovered || record?.UsesWildcard) && wildcardOf(host);
  const state = stateOf(view, service, host, record && withWildcard(view, record));
  const IsAwaited =
    !state.Served && needsCertificate(certifiedNamesOf(view.cluster()?.Spec.Labels ?? {}), host);
  return { ...state, ...(IsAwaited && { IsAwaited }), ...(Wildcard && { Wildcard }) };
}

function stateOf(
  view: View,
  service: Service,
  host: string,
  record: HostCertificate | undefined,
): CertificateState {
  const { Own, Issued, Order, Failure } = record ?? {};
  const served = Own ? servedAs('own', Own) : Issued && servedAs('acme', Issued);
  const ownFailure = ownFailureOf(service, record);
  if (ownFailure) {
    const Remedy = `specify secrets that contain the certificate and its key: ${replaceCertificateCommand(service)}`;
    return { State: 'failing', ...served, Reason: ownFailure.Message, Remedy };
  }
  if (Own) return { State: 'ready', ...served, ...(Own.LacksIssuer && missingIntermediate) };
  const obstacle = whyNothingIsOrdered(view, service, host);
  if (obstacle) return { State: served ? 'ready' : 'none', ...served, ...obstacle };
  // This failure may be outdated: the first order begins before any node serves routes, and the leader retries a moment later.
  const isOver = Failure?.Kind === 'nodes' && isAnyNodeServing(view);
  if (isOver) return { State: 'ordering', ...served };
  if (!Failure)
    return { State: served && !Order && !record?.IsRenewalRequested ? 'ready' : 'ordering', ...served };
  const { Message: Reason, Remedy, RetryAt, Kind, HookOutput } = Failure;
  // No retry time is shown for the leader's own checks, because the leader repeats them without storing a new time.
  const hasTime = !Order && Kind !== 'name' && Kind !== 'nodes';
  return {
    State: 'failing',
    ...served,
    Reason,
    ...(Remedy && { Remedy }),
    ...(hasTime && { RetryAt }),
    ...(HookOutput && { HookOutput }),
  };
}

function isAnyNodeServing(view: View): boolean {
  return view
    .find('node', 'hasRouteStatus', 'true')
    .some(({ RouteServer, Status }) => RouteServer?.IsServing && Status.State === 'ready');
}

function servedAs(Source: 'own' | 'acme', { Issuer, NotBefore, NotAfter }: CertificateFacts) {
  return { Served: { Source, Issuer, NotBefore, NotAfter } };
}

function whyNothingIsOrdered(view: View, service: Service, host: string) {
  const settings = agreedAcmeSettings(view.cluster()?.Spec.Labels ?? {});
  if (!settings)
    return {
      Reason: "no certificate is ordered until an admin accepts the certificate authority's terms",
      Remedy: `${shoal} swarm update --acme-email ADDRESS --acme-agree`,
    };
  if (isWildcard(host) && !settings.dnsHook && !isPrivateName(settings, host))
    return {
      Reason: 'the certificate of a wildcard is ordered by DNS-01, and the cluster has no DNS hook',
      Remedy: `an admin sets one with "${shoal} swarm update --acme-dns-image IMAGE --acme-dns-secret SECRET" (docs/routes.md#dns-01); to use your own certificate: ${replaceCertificateCommand(service)}`,
    };
  if (!isPrivateName(settings, host)) return undefined;
  return {
    Reason: "Let's Encrypt issues no certificates for private host names",
    Remedy: `to use your own certificate: ${replaceCertificateCommand(service)}`,
  };
}

export function routeNodes(view: View): RouteNode[] {
  return chosenRouteServers(view).map((node) => routeNodeOf(view, node));
}

function routeNodeOf(view: View, node: ClusterNode): RouteNode {
  const named = { ID: node.ID, Name: nodeName(node) };
  const inability = node.Status.State === 'down' ? 'it is down' : whyCannotServeRoutes(view, node);
  if (inability) return { ...named, State: 'unable', Problems: [{ Message: inability }] };
  // A user who is limited to stacks must not learn the host names of other stacks.
  const Problems = (node.RouteServer?.Problems ?? [])
    .filter(({ Host }) => Host === undefined || view.find('service', 'routeHost', Host).length > 0)
    .filter(({ Service }) => Service === undefined || view.find('service', 'name', Service).length > 0)
    .map(({ Since: _since, Service: _service, Cause: _cause, UpdateFlags: _flags, ...problem }) => problem);
  const State = node.RouteServer?.IsServing ? 'serving' : Problems.length > 0 ? 'failing' : 'starting';
  return { ...named, State, Problems };
}
