/** Computes the changes for `shoal route retry` and `shoal route renew`. */

import { asId, type CertificateId } from '../../../proto/objects/ids.ts';
import { agreedAcmeSettings } from '../../../proto/routes/settings.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Change } from '../change.ts';
import type { View } from '../view.ts';

/** Ends a host name's back-off, so that the leader orders a certificate at once. Returns no changes if no order has failed. */
export function retryChanges(view: Pick<View, 'get'>, host: string): Change[] {
  const id = asId<CertificateId>(host);
  if (view.get('certificate', id)?.Failure === undefined) return [];
  return [{ op: 'merge', kind: 'certificate', id, fields: { Failure: undefined } }];
}

/** Whether the change comes from `retryChanges`. Non-admin users may make no other change to a certificate. */
export function isRetry(change: Change): change is Extract<Change, { op: 'merge'; kind: 'certificate' }> {
  if (change.op !== 'merge' || change.kind !== 'certificate') return false;
  return Object.entries(change.fields).every(([field, value]) => field === 'Failure' && value === undefined);
}

/** Tells the leader to order new certificates with new keys for `hosts`. 'all' means every host name that has an ordered certificate. */
export function renewalChanges(view: View, hosts: readonly string[] | 'all') {
  if (!agreedAcmeSettings(view.cluster()?.Spec.Labels ?? {})) {
    throw new ShoalError(
      'failed-precondition',
      `no certificate is ordered until you accept the certificate authority's terms: ${shoal} swarm update --acme-agree`,
    );
  }
  const ordered = view
    .list('certificate')
    .flatMap(({ ID, Issued, IsCovered }) => (Issued && !IsCovered ? ID : []));
  const other = hosts === 'all' ? undefined : hosts.find((host) => !ordered.includes(asId(host)));
  if (other !== undefined) {
    throw new ShoalError(
      'not-found',
      `the cluster has no ordered certificate for ${other}: see "${shoal} route ls"`,
    );
  }
  const fields = { IsRenewalRequested: true, Failure: undefined } as const;
  return ordered
    .filter((id) => hosts === 'all' || hosts.includes(id))
    .map((id) => ({ op: 'merge', kind: 'certificate', id, fields }) as const);
}
