/**
 * Brings the stored state up to this release. In: the store and the Raft group on the leader. Out: the next entry,
 * which completes the migration for the present feature version or raises that version. Pure.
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
 * Empty when there is nothing to do. The new version is an entry of its own, which older managers can apply: only
 * after it are their links closed, so none of them receives the migration.
 */
export function upgradeStep(view: View, status: RaftStatus): Change[] {
  const migration = userMigration(view);
  return migration.length > 0 ? migration : raiseFeatureVersion(view, otherMembers(status));
}
