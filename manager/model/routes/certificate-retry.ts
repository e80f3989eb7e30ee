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
