/** Reads and changes the users of the API. */
import type { StoredUser, User } from '../../../proto/objects/access.ts';
import { asId, type UserId } from '../../../proto/objects/ids.ts';
import { type Change, newMeta } from '../change.ts';
import type { View } from '../view.ts';

export function storedUser(user: User): StoredUser {
  return { ...newMeta(asId<UserId>(user.Name)), Spec: user };
}

export function listUsers(view: View): readonly User[] {
  return view.list('user').map(({ Spec }) => Spec);
}

export function findUser(view: View, index: 'name' | 'fingerprint' | 'stack', key: string): User | undefined {
  return view.find('user', index, key)[0]?.Spec;
}

/** Returns the change that stores `user` under `name`, or removes that user. An update is refused if the user changes meanwhile. */
export function changeOfUser(view: View, name: string, user: User | undefined): Change {
  const id = asId<UserId>(name);
  const stored = view.get('user', id);
  if (!user) return { op: 'remove', kind: 'user', id };
  if (!stored) return { op: 'create', kind: 'user', object: storedUser(user) };
  return { op: 'update', kind: 'user', object: { ...stored, Spec: user } };
}
