/** What `shoal route retry` changes. */
import { asId, type CertificateId } from '../../../proto/objects/ids.ts';
import type { Change } from '../change.ts';
import type { View } from '../view.ts';

/** Ends the back-off of a host name, so that the leader orders at once. Empty when no order has failed. */
export function retryChanges(view: Pick<View, 'get'>, host: string): Change[] {
  const id = asId<CertificateId>(host);
  if (view.get('certificate', id)?.Failure === undefined) return [];
  return [{ op: 'merge', kind: 'certificate', id, fields: { Failure: undefined } }];
}

/** Whether the change is one of `retryChanges`, which is all that users who are no admins may do to a certificate. */
export function isRetry(change: Change): change is Extract<Change, { op: 'merge'; kind: 'certificate' }> {
  if (change.op !== 'merge' || change.kind !== 'certificate') return false;
  return Object.entries(change.fields).every(([field, value]) => field === 'Failure' && value === undefined);
}
