/**
 * Finds the user of a certificate. Pure. The cluster's record of the certificate counts, not the root that signed it:
 * a removal needs no revocation list, and whoever has the key of a replaced root can't make up users.
 */
import type { User } from '../../../proto/objects/access.ts';
import { findUser } from '../../model/access/users.ts';
import type { View } from '../../model/view.ts';

/** The user, or why the certificate is refused. `now` in ms since the epoch. */
export function authenticate(
  view: View,
  { name, fingerprint }: { readonly name: string; readonly fingerprint: string },
  now: number,
): User | string {
  const user = findUser(view, 'fingerprint', fingerprint);
  if (!user) {
    return `this certificate of user ${name} is not accepted: the user was removed, has a newer certificate, or belongs to another cluster. Ask an admin of the cluster for a new one`;
  }
  const { ExpiresAt } = user.Certificate;
  if (now <= Date.parse(ExpiresAt)) return user;
  return `the certificate of user ${name} expired at ${ExpiresAt}. An admin can issue a new one: shoal user renew ${name}`;
}
