/**
 * Upgrades the stored state to this release. In: the store, and the leader's links to the other managers. Out: the next log entry, which either
 * converts objects or raises the feature version. Pure.
 */
import type { User } from '../../proto/objects/access.ts';
import type { Cluster } from '../../proto/objects/objects.ts';
import { storedUser } from '../model/access/users.ts';
import type { Change } from '../model/change.ts';
import { featureVersionOf, latestFeatureVersion, previousFeatureVersion } from '../model/feature-version.ts';
import { tables } from '../model/tables.ts';
import type { View } from '../model/view.ts';

export interface OtherManager {
  /** The protocol version of the link to that manager; undefined while there is no link. */
  readonly linkVersion?: number | undefined;
}

/** Releases before 0.3.0 kept the users in the cluster object. */
export type ClusterWithUsers = Cluster & { Users?: readonly User[] };

/** Whether the rest of the code can work with the state. Until then, managers neither answer requests nor decide anything. */
export function isMigrated(view: Pick<View, 'cluster'>): boolean {
  return view.cluster() === undefined || featureVersionOf(view) >= previousFeatureVersion;
}

/**
 * Returns no changes when there is nothing to do. The latest feature version must wait for all other managers, also for those that are down, because
 * they may return with the previous release. Lower versions need not wait, because this release has no links to managers that lack them.
 */
export function upgradeStep(view: View, others: readonly OtherManager[]): Change[] {
  const cluster: ClusterWithUsers | undefined = view.cluster();
  const version = featureVersionOf(view);
  if (!cluster || version >= latestFeatureVersion) return [];
  if (cluster.Users && version >= tables.user.since) return userMigration(cluster);
  const mayRaise = !isMigrated(view) || others.every(({ linkVersion = 0 }) => linkVersion > version);
  return mayRaise
    ? [{ op: 'update', kind: 'cluster', object: { ...cluster, FeatureVersion: version + 1 } }]
    : [];
}

function userMigration({ Users = [], ...cluster }: ClusterWithUsers): Change[] {
  const created = Users.map((user): Change => ({ op: 'create', kind: 'user', object: storedUser(user) }));
  return [{ op: 'update', kind: 'cluster', object: cluster }, ...created];
}
