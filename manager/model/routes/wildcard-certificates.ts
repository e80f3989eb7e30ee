/** Decides which host names use the certificate that the cluster orders for a wildcard. Pure. */
import { asId, type CertificateId } from '../../../proto/objects/ids.ts';
import { wildcardOf } from '../../../proto/routes/route.ts';
import { agreedAcmeSettings } from '../../../proto/routes/settings.ts';
import type { HostCertificate } from '../kinds/certificates.ts';
import type { View } from '../view.ts';

export type WildcardUse = Pick<HostCertificate, 'IsCovered' | 'UsesWildcard'>;

export function wildcardRecordOf(view: View, host: string): HostCertificate | undefined {
  return view.get('certificate', asId<CertificateId>(wildcardOf(host)));
}

/** A user's own wildcard certificate covers no other host, because that user has its key and decides about its validity. */
export function wildcardUseOf(view: View, host: string, record: HostCertificate | undefined): WildcardUse {
  if (wildcardOf(host) === host || view.find('service', 'routeHost', wildcardOf(host)).length === 0)
    return {};
  const wildcard = wildcardRecordOf(view, host);
  if (wildcard?.Own) return {};
  const isOrdered = agreedAcmeSettings(view.cluster()?.Spec.Labels ?? {})?.dnsHook !== undefined;
  const isCovered = isOrdered && !(wildcard && isAtRisk(wildcard));
  const isServed =
    wildcard?.Issued && (isCovered || wildcard.Issued.NotAfter > (record?.Issued?.NotAfter ?? ''));
  return { ...(isCovered && { IsCovered: true }), ...(isServed && { UsesWildcard: true }) };
}

/** Whether the order fails, and no certificate with a sixth of its lifetime is left. One stack's failing wildcard must not leave other hosts without HTTPS. */
function isAtRisk({ Failure, Issued }: HostCertificate): boolean {
  if (Failure?.Kind !== 'hook' && Failure?.Kind !== 'refused') return false;
  if (!Issued) return true;
  const [beginMs, endMs] = [Date.parse(Issued.NotBefore), Date.parse(Issued.NotAfter)];
  return Date.parse(Failure.RetryAt) > endMs - (endMs - beginMs) / 6;
}

/** Returns a host's record with the wildcard's certificate if nodes serve that, and with the wildcard's order if the host has none of its own. */
export function withWildcard(view: View, record: HostCertificate): HostCertificate {
  const wildcard = record.IsCovered || record.UsesWildcard ? wildcardRecordOf(view, record.ID) : undefined;
  if (!wildcard) return record;
  const { Issued, Private, Order, Failure, IsRenewalRequested } = wildcard;
  return {
    ...record,
    ...(record.UsesWildcard && Issued && { Issued, Private }),
    ...(record.IsCovered && { Order, Failure, IsRenewalRequested }),
  };
}
