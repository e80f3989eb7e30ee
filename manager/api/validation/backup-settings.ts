/** Refuses a backup target or a password with which snapshots could not be restored. It asks the nodes and the target, and changes nothing. */
import pLimit from 'p-limit';
import type { RepositoryAccess } from '../../../proto/backup/backup-secret.ts';
import { clusterRepository, Restic } from '../../../proto/backup/restic.ts';
import type { Snapshot } from '../../../proto/backup/snapshot-tags.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Labels } from '../../../proto/objects/objects.ts';
import {
  backupSettingLabels,
  backupSettingsOf,
  checkBackupSettings,
} from '../../../proto/options/backup-options.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import { targetDirectories } from '../../../proto/volumes/target-directories.ts';
import { backupCredentials, validCredentials } from '../../model/volumes/backup-credentials.ts';
import {
  describeFaults,
  needsSharing,
  targetFaults,
  targetRemedy,
} from '../../model/volumes/backup-target.ts';
import { hasData, refusalOfHost } from '../../model/volumes/operations.ts';
import type { ManagedCluster } from '../api-host.ts';

/** restic needs about a second of CPU time to try a password. */
const concurrentTries = 4;

interface Repository {
  /** Whether the cluster knows of a snapshot in the repository. */
  readonly isUsed: boolean;
  list(access: RepositoryAccess): Promise<readonly Snapshot[] | undefined>;
}

/** Checks a change of the cluster's labels. `isForced` skips the tests that ask the nodes and the target. */
export async function checkBackupLabels(
  cluster: ManagedCluster,
  clock: Clock,
  { before, after, isForced }: { before: Labels; after: Labels; isForced: boolean },
): Promise<void> {
  const { store, volumeHosts } = cluster;
  if (Object.values(backupSettingLabels).every((label) => before[label] === after[label])) return;
  checkBackupSettings(after);
  const settings = backupSettingsOf(after);
  if (!settings) return;
  const { access } = backupCredentials(store, settings);
  if (isForced) return;
  if (settings.target === backupSettingsOf(before)?.target) return checkPassword(cluster, clock, access);
  if (!needsSharing(store, access.target)) return;
  const faults = targetFaults(store, await targetDirectories(volumeHosts, store.list('node'), access.target));
  if (faults.length === 0) return;
  throw new ShoalError(
    'failed-precondition',
    `${describeFaults(store, access.target, faults)}: ${targetRemedy}. If you only want to restore from this directory, add --force`,
  );
}

/** Throws if `access` has a new password for the present target, and that password doesn't open the existing snapshots. */
export async function checkPassword(
  cluster: ManagedCluster,
  clock: Clock,
  access: RepositoryAccess,
): Promise<void> {
  const present = validCredentials(cluster.store)?.access;
  if (present?.environment.RESTIC_PASSWORD === access.environment.RESTIC_PASSWORD) return;
  const hasSnapshots = async ({ isUsed, list }: Repository) =>
    isUsed || Boolean(present && (await list(present).catch(() => undefined))?.length);
  const limit = pLimit(concurrentTries);
  await limit.map(repositoriesOf(cluster, clock), async (repository) => {
    try {
      await repository.list(access);
    } catch (cause) {
      if (!(await hasSnapshots(repository))) return;
      limit.clearQueue();
      if (isShoalError(cause) && cause.retriable)
        throw new ShoalError(
          'unavailable',
          `the new password could not be tried (${messageOf(cause)}): try again`,
          { cause },
        );
      throw new ShoalError(
        'failed-precondition',
        `the existing snapshots can't be opened with the new password (${messageOf(cause)}). Add the new password to each repository with "restic key add" first (docs/backups.md), or set it together with a new --backup-target. To change it anyway, add --force`,
        { cause },
      );
    }
  });
}

/** Returns the repositories of the cluster and of its volumes. The backups of removed volumes count too. */
function repositoriesOf({ store, volumeHosts, nodeId }: ManagedCluster, clock: Clock): Repository[] {
  const ofVolume = (name: string, isUsed: boolean, ownerId?: NodeId): Repository => {
    const owner = store.get('node', ownerId);
    const reader = isUsed && owner && !refusalOfHost(owner) ? owner.ID : nodeId;
    return {
      isUsed,
      list: async (access) => (await volumeHosts.request(reader, 'snapshots', { access, name })).snapshots,
    };
  };
  return [
    {
      isUsed: store.cluster()?.Backup?.LastSuccess !== undefined,
      list: (access) => new Restic({ access, repository: clusterRepository, clock }).snapshots(),
    },
    ...store
      .list('volume')
      .filter(hasData)
      .flatMap(({ Spec, Backup: { LastSuccess } = {}, NodeID }) =>
        [Spec.Name, LastSuccess?.Dump?.Name ?? []]
          .flat()
          .map((name) => ofVolume(name, LastSuccess !== undefined, NodeID)),
      ),
    ...store.list('removedVolume').map(({ Spec }) => ofVolume(Spec.Name, false)),
  ];
}
