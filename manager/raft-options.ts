/** The options of a Raft member that follow the cluster's state. */
import type { NodeId } from '../proto/objects/ids.ts';
import { timeoutFactorOf } from './model/timeout-factor.ts';
import type { View } from './model/view.ts';
import type { RaftNodeOptions } from './raft/settings.ts';

/** `tuning` overrides the cluster's settings for snapshots and the log (`docker swarm update`). */
export function raftOptionsOf(
  view: View,
  tuning: Pick<RaftNodeOptions, 'snapshotEntries' | 'keepEntries'> = {},
  mayLeave: (nodeId: string) => boolean = () => true,
) {
  return {
    compactionPolicy() {
      const settings = view.cluster()?.Spec.Raft;
      return {
        snapshotEntries: tuning.snapshotEntries ?? (settings?.SnapshotInterval || undefined),
        keepEntries: tuning.keepEntries ?? settings?.LogEntriesForSlowFollowers,
        keepSnapshots: settings?.KeepOldSnapshots,
      };
    },
    timeoutFactor: () => timeoutFactorOf(view),
    hostnameOf: (nodeId) => view.get('node', nodeId as NodeId)?.Description.Hostname,
    isAutolocked: () => view.cluster()?.Spec.EncryptionConfig?.AutoLockManagers === true,
    // A manager that may not leave yet is demoted after the promotion, in a change of its own.
    replacedBy(nodeId) {
      const replaced = view.get('node', nodeId as NodeId)?.Private.Replaces;
      return replaced !== undefined && mayLeave(replaced) ? replaced : undefined;
    },
  } satisfies Partial<RaftNodeOptions>;
}
