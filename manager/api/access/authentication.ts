/**
 * Finds the user that a certificate belongs to. Pure. A certificate is valid only if the cluster has a record of it; a root's signature is not enough.
 * So removing a user needs no revocation list, and the key of a replaced root can't be used to forge users.
 */
import type { User } from '../../../proto/objects/access.ts';
import { plainShoal } from '../../../proto/syntax/recommended-commands.ts';
import { findUser } from '../../model/access/users.ts';
import type { View } from '../../model/view.ts';

/** Returns the user, or the reason why the certificate is refused. `now` is in ms since the epoch. */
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
  return `the certificate of user ${name} expired at ${ExpiresAt}. An admin can issue a new one: ${plainShoal} user renew ${name}`;
}
