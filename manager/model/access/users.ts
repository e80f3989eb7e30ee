/**
 * Reads and changes the users of the API. From feature version 2 on, each user is a separate object. Before that, users are
 * stored in the field `Users` of the cluster object, where managers of 0.2.0 expect them. One log entry migrates them.
 */
import type { StoredUser, User } from '../../../proto/objects/access.ts';
import { asId, type UserId } from '../../../proto/objects/ids.ts';
import type { Cluster } from '../../../proto/objects/objects.ts';
import { type Change, newMeta } from '../change.ts';
import { featureVersionOf } from '../feature-version.ts';
import { indexOf, tables } from '../tables.ts';
import type { View } from '../view.ts';

/** The cluster object is always written as a whole, so it may hold at most this many users. */
const maxUsersInCluster = 1_000;

function storedUser(user: User): StoredUser {
  return { ...newMeta(asId<UserId>(user.Name)), Spec: user };
}

export function listUsers(view: View): readonly User[] {
  return view.cluster()?.Users ?? view.list('user').map(({ Spec }) => Spec);
}

export function findUser(view: View, index: 'name' | 'fingerprint' | 'stack', key: string): User | undefined {
  const inCluster = view.cluster()?.Users;
  if (!inCluster) return view.find('user', index, key)[0]?.Spec;
  return inCluster.find((user) => indexOf('user', index)!.keysOf(storedUser(user)).includes(key));
}

/** Returns the change that stores `user` under `name`, or removes that user. An update is refused if the user changes meanwhile. */
export function changeOfUser(view: View, name: string, user: User | undefined): Change {
  const cluster = view.cluster()!;
  if (cluster.Users || featureVersionOf(view) < tables.user.since) {
    const Users = [...listUsers(view).filter(({ Name }) => Name !== name), ...(user ? [user] : [])];
    if (Users.length <= maxUsersInCluster)
      return { op: 'update', kind: 'cluster', object: { ...cluster, Users } };
  }
  const id = asId<UserId>(name);
  const stored = view.get('user', id);
  if (!user) return { op: 'remove', kind: 'user', id };
  if (!stored) return { op: 'create', kind: 'user', object: storedUser(user) };
  return { op: 'update', kind: 'user', object: { ...stored, Spec: user } };
}

/** Returns the users that differ between two versions of the cluster object. */
export function changedUsers(
  before: Cluster,
  after: Cluster,
): Record<'before' | 'after', StoredUser | undefined>[] {
  const [was, is] = [before, after].map(({ Users = [] }) => new Map(Users.map((user) => [user.Name, user])));
  return [...new Set([...was!.keys(), ...is!.keys()])].flatMap((name) => {
    const [old, next] = [was!.get(name), is!.get(name)];
    return old === next ? [] : [{ before: old && storedUser(old), after: next && storedUser(next) }];
  });
}

/** Returns the changes that move the users out of the cluster object; empty if the migration is done or not possible yet. */
export function userMigration(view: View): Change[] {
  const stored = view.cluster();
  if (!stored?.Users || featureVersionOf(view) < tables.user.since) return [];
  const { Users, ...cluster } = stored;
  const created = Users.map((user): Change => ({ op: 'create', kind: 'user', object: storedUser(user) }));
  return [{ op: 'update', kind: 'cluster', object: cluster }, ...created];
}
