/** Computes the state to send to the nodes that serve routes, and the updates that bring a node to that state. */
import type { RoutesUpdate } from '../../proto/generated/shoal/v1/RoutesUpdate.ts';
import { sameValue } from '../../proto/objects/spec-normalization.ts';
import { type CertifiedNames, certifiedNamesOf, trustedProxiesOf } from '../../proto/routes/settings.ts';
import type { HostCertificate } from '../model/kinds/certificates.ts';
import { changesRouteServers, changesRoutes } from '../model/routes/route-events.ts';
import { wildcardRecordOf } from '../model/routes/wildcard-certificates.ts';
import type { StoreEvent } from '../model/store-event.ts';
import type { View } from '../model/view.ts';
import { errorPages } from './error-pages.ts';
import { certificatesIn } from './own-certificates.ts';
import { passwordLists } from './route-passwords.ts';

interface ServedCertificate {
  readonly id: string;
  readonly pem: string;
  readonly hosts: string[];
}

export interface ServedState {
  readonly serves: boolean;
  readonly certificates: ReadonlyMap<string, ServedCertificate>;
  readonly challenges: { readonly token: string; readonly key_authorization: string }[];
  readonly trusted_proxies: string[];
  readonly certified_names: CertifiedNames;
  readonly passwords: { readonly id: string; readonly users: string[] }[];
  readonly error_pages: { readonly service_id: string; readonly html: string }[];
}

export const servesNothing: ServedState = {
  serves: false,
  certificates: new Map(),
  challenges: [],
  trusted_proxies: [],
  certified_names: '',
  passwords: [],
  error_pages: [],
};

/** If the secret of a user's certificate was just removed, the certificate from `previous` is served until the record names a replacement. */
export function buildServedState(view: View, previous: ServedState): ServedState {
  const records = view
    .list('certificate')
    .filter(({ ID }) => view.find('service', 'routeHost', ID).length > 0);
  const certificates = new Map<string, ServedCertificate>();
  for (const record of records) {
    const wildcard = record.UsesWildcard && wildcardRecordOf(view, record.ID);
    const found = wildcard?.Issued ? issuedOf(wildcard) : certificateOf(view, record, previous);
    if (found === undefined) continue;
    if (!certificates.has(found.id)) certificates.set(found.id, { ...found, hosts: [] });
    certificates.get(found.id)!.hosts.push(record.ID);
  }
  const settings = view.cluster()?.Spec.Labels ?? {};
  const services = view.find('service', 'routes', 'true');
  return {
    serves: true,
    certificates,
    challenges: records.flatMap(({ Order }) =>
      Order?.Challenge
        ? [{ token: Order.Challenge.Token, key_authorization: Order.Challenge.KeyAuthorization }]
        : [],
    ),
    trusted_proxies: trustedProxiesOf(settings),
    certified_names: certifiedNamesOf(settings),
    passwords: passwordLists(view, services),
    error_pages: errorPages(view, services),
  };
}

/** Expired certificates are served too, because a host name without a certificate may fall back to plain HTTP. */
function certificateOf(view: View, record: HostCertificate, previous: ServedState) {
  const { Own } = record;
  if (Own) {
    // This id can't collide with a host name, because host names never contain two dots in a row.
    const id = `own..${Own.Fingerprint}`;
    const { pairs } = certificatesIn(Own.SecretIDs.flatMap((secret) => view.get('secret', secret) ?? []));
    const found =
      pairs.find(({ fingerprint }) => fingerprint === Own.Fingerprint) ?? previous.certificates.get(id);
    if (found) return { id, pem: found.pem };
  }
  return issuedOf(record);
}

function issuedOf({ ID, Issued, Private }: HostCertificate) {
  return Issued && Private.Key
    ? { id: ID, pem: `${Issued.Chain.trim()}\n${Private.Key.trim()}\n` }
    : undefined;
}

/** Returns undefined when the node already has `state`. */
export function updateFor(sent: ServedState | undefined, state: ServedState): RoutesUpdate | undefined {
  if (sent === state) return undefined;
  const { certificates: _sent, ...before } = sent ?? servesNothing;
  const { certificates: all, ...rest } = state;
  const certificates = [...all.values()].filter((one) => !sameValue(one, sent?.certificates.get(one.id)));
  const removed_certificates = [...(sent?.certificates.keys() ?? [])].filter((id) => !all.has(id));
  if (sent && certificates.length + removed_certificates.length === 0 && sameValue(before, rest))
    return undefined;
  return { ...rest, complete: sent === undefined, certificates, removed_certificates };
}

export function changesServedState(event: StoreEvent, view: View): boolean {
  return (
    event.kind === 'certificate' ||
    event.kind === 'cluster' ||
    (event.kind === 'secret' && view.find('service', 'routeSecret', event.object.Spec.Name).length > 0) ||
    (event.kind === 'config' && view.find('service', 'errorPage', event.object.Spec.Name).length > 0) ||
    changesRoutes(event) ||
    changesRouteServers(event, view)
  );
}
