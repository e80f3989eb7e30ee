/**
 * Upgrades the stored state to this release. In: the store and the Raft group on the leader. Out: the next log entry, which either completes the current
 * feature version's migration or raises the feature version. Pure.
 */
import { userMigration } from '../model/access/users.ts';
import type { Change } from '../model/change.ts';
import { raiseFeatureVersion } from '../model/feature-version.ts';
import type { View } from '../model/view.ts';
import type { MemberStatus, RaftStatus } from '../raft/raft-node.ts';

export function otherMembers({ members, raftId }: RaftStatus): MemberStatus[] {
  return members.filter((member) => member.raftId !== raftId);
}

/**
 * Returns no changes when there is nothing to do. The feature version is raised in a separate entry that older managers can
 * apply. Their connections are closed after that entry, so no older manager receives the migration.
 */
export function upgradeStep(view: View, status: RaftStatus): Change[] {
  const migration = userMigration(view);
  return migration.length > 0 ? migration : raiseFeatureVersion(view, otherMembers(status));
}
