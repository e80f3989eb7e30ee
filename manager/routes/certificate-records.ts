/**
 * Keeps a record for each host name that has or needs a certificate. In: services' routes, the secrets that they name, and
 * whether the user has agreed to ordering certificates. Out: created and removed records, and their fields for user-provided
 * certificates and for wildcards. The code that orders certificates owns the other fields.
 */
import { asId, type CertificateId } from '../../proto/objects/ids.ts';
import type { Service } from '../../proto/objects/objects.ts';
import { sameValue } from '../../proto/objects/spec-normalization.ts';
import { routesOf } from '../../proto/routes/route.ts';
import { agreedAcmeSettings } from '../../proto/routes/settings.ts';
import { type Change, newMeta } from '../model/change.ts';
import type { HostCertificate } from '../model/kinds/certificates.ts';
import {
  earlier,
  nothing,
  type Reconciler,
  type Reconciliation,
  reconciliation,
} from '../model/reconciler-interface.ts';
import { changesRoutes } from '../model/routes/route-events.ts';
import { type WildcardUse, wildcardUseOf } from '../model/routes/wildcard-certificates.ts';
import type { View } from '../model/view.ts';
import { certificatesIn, ownCertificatesOf } from './own-certificates.ts';

export const certificateRecords: Reconciler = {
  name: 'certificate-records',
  keysFor(event, view) {
    if (event.kind === 'certificate') return withCoveredHosts(view, event.object.ID);
    if (event.kind === 'cluster') return event.object.Spec === event.previous?.Spec ? [] : this.allKeys(view);
    if (event.kind === 'secret')
      return view.find('service', 'routeSecret', event.object.Spec.Name).flatMap(hostsOf);
    return changesRoutes(event)
      ? [event.object, ...(event.previous ? [event.previous] : [])]
          .flatMap(hostsOf)
          .flatMap((host) => withCoveredHosts(view, host))
      : [];
  },
  allKeys: (view) => [
    ...new Set([
      ...view.find('service', 'routes', 'true').flatMap(hostsOf),
      ...view.list('certificate').map(({ ID }) => ID),
    ]),
  ],
  reconcile: (view, host, now) => reconcileHost(view, asId<CertificateId>(host), now),
};

function hostsOf({ Spec }: Service): string[] {
  return routesOf(Spec.Labels).map(({ host }) => host);
}

function withCoveredHosts(view: View, host: string): string[] {
  return [host, ...view.find('certificate', 'wildcard', host).map(({ ID }) => ID)];
}

function reconcileHost(view: View, host: CertificateId, now: number): Reconciliation {
  const record = view.get('certificate', host);
  const services = view.find('service', 'routeHost', host);
  const { wakeAt, ...own } = ownFields(view, services, host, record, now);
  const mayOrder = services.length > 0 && agreedAcmeSettings(view.cluster()?.Spec.Labels ?? {}) !== undefined;
  // Keep the record, because authorities rate-limit orders per name. If the route is added again, it reuses the certificate and back-off.
  const keptUntil = Math.max(
    Date.parse(record?.Issued?.NotAfter ?? '') || 0,
    Date.parse(record?.Failure?.RetryAt ?? '') || 0,
  );
  const fields = { ...own, ...(services.length > 0 && !own.Own && wildcardUseOf(view, host, record)) };
  const isUsed =
    mayOrder ||
    Object.keys(fields).length > 0 ||
    record?.TxtRecord !== undefined ||
    (services.length > 0 && record?.Issued !== undefined);
  if (!isUsed && keptUntil <= now)
    return record ? { changes: [{ op: 'remove', kind: 'certificate', id: host }] } : nothing;
  return reconciliation(recordChanges(host, record, fields), earlier(wakeAt, isUsed ? undefined : keptUntil));
}

type OwnFields = Pick<HostCertificate, 'Own' | 'OwnFailure'>;

function recordChanges(
  host: CertificateId,
  record: HostCertificate | undefined,
  fields: OwnFields & WildcardUse,
): Change[] {
  if (!record)
    return [{ op: 'create', kind: 'certificate', object: { ...newMeta(host), ...fields, Private: {} } }];
  const { Own, OwnFailure, IsCovered, UsesWildcard, ...rest } = record;
  const isSameUse = IsCovered === fields.IsCovered && UsesWildcard === fields.UsesWildcard;
  if (isSameUse && sameValue(Own, fields.Own) && sameValue(OwnFailure, fields.OwnFailure)) return [];
  return [{ op: 'update', kind: 'certificate', object: { ...rest, ...fields } }];
}

/** Chooses among the certificates that the host name's services provide. Prefers certificates that are already valid, and then the latest expiry. */
function ownFields(
  view: View,
  services: readonly Service[],
  host: string,
  record: HostCertificate | undefined,
  now: number,
): OwnFields & { readonly wakeAt?: number | undefined } {
  const brought = services.map((service) => broughtBy(view, service));
  const candidates = brought.flatMap(({ pairs, SecretIDs }) =>
    pairs
      .filter(({ covers }) => covers(host))
      .map(({ facts, fingerprint }) => ({ ...facts, Fingerprint: fingerprint, SecretIDs })),
  );
  const beginsIn = ({ NotBefore }: { NotBefore: string }) => Math.max(0, Date.parse(NotBefore) - now);
  const [Own] = candidates.sort((a, b) => beginsIn(a) - beginsIn(b) || b.NotAfter.localeCompare(a.NotAfter));
  const next = candidates.find((one) => beginsIn(one) > 0);
  if (Own) return { Own, wakeAt: next && Date.parse(next.NotBefore) };
  const Message = brought.find(({ fault }) => fault)?.fault;
  if (Message === undefined) return {};
  // An invalid new version of a secret must not remove the certificate that is being served.
  const isIntact = record?.Own?.SecretIDs.every((id) => view.get('secret', id)) ?? false;
  const OwnFailure = { Message, Since: record?.OwnFailure?.Since ?? new Date(now).toISOString() };
  return { ...(isIntact && record?.Own ? { Own: record.Own } : {}), OwnFailure };
}

function broughtBy(view: View, service: Service) {
  const { secrets, fault } = ownCertificatesOf(view, service.Spec);
  return { pairs: certificatesIn(secrets).pairs, SecretIDs: secrets.map(({ ID }) => ID), fault };
}
