/**
 * Maintains a repository around each new snapshot, for volumes and for the cluster. In: the retention, and the check that is due
 * or was requested. Out: free space on a full target, the result of the check, and a repository without expired snapshots.
 */
import type { Retention } from '../options/backup-options.ts';
import { isShoalError, messageOf, ShoalError } from '../runtime/errors.ts';
import type { Restic } from './restic.ts';
import { type SnapshotFacts, shortId } from './snapshot-tags.ts';

/** A scheduled check reads about this many bytes, so that it neither delays other backups nor causes much traffic. */
const checkedBytes = 2 ** 30;
/** A large repository is checked in at most this many parts, so this many checks read it completely. */
const maximumParts = 30;

export interface Upkeep {
  readonly retention: Retention;
  /** A prefix of the snapshot id of the last successful backup. */
  readonly lastGood?: string | undefined;
  /** Prefixes of the ids of snapshots that stay, whatever the retention says. */
  readonly kept?: readonly string[];
  /** Whether the last check found damage, in which case an old snapshot may be the only restorable snapshot. */
  readonly isDamaged?: boolean;
  /** `all` reads all data, and `repair` repairs the repository first. A number counts the checks so far, and selects which part of the data is read. */
  readonly check?: 'all' | 'repair' | number | undefined;
}

/** The result of a repository check. The repository is intact if both `damage` and `error` are absent. */
export interface CheckResult {
  readonly damage?: string;
  /** Why the check could not be completed. */
  readonly error?: string;
  /** The snapshots that a repair has removed because some of their data is lost. Present only after a repair. */
  readonly removed?: readonly string[];
}

export interface UpkeepResult {
  /** Why old snapshots could not be removed. */
  readonly warning?: string;
  readonly check?: CheckResult;
}

/**
 * Runs `upload`. If it fails while expired snapshots exist, removes them and tries again. This applies to any error, because
 * servers report a full bucket in many different ways.
 */
export async function uploadMakingRoom(
  restic: Restic,
  facts: SnapshotFacts,
  upkeep: Upkeep,
  upload: () => Promise<string>,
): Promise<string> {
  try {
    return await upload();
  } catch (error) {
    const isFull = isShoalError(error, 'disk-full');
    if (!isFull && (upkeep.isDamaged || !isShoalError(error, 'failed-precondition'))) throw error;
    const hasRoom = await makeRoom(restic, facts, upkeep, isFull).catch((cause: unknown) => {
      const message = `${messageOf(error)}. Old snapshots could not be removed either, so free some space on the target: ${messageOf(cause)}`;
      throw isFull ? new ShoalError('disk-full', message, { cause }) : error;
    });
    if (!hasRoom) throw withAdvice(error);
    return upload().catch((again: unknown) => Promise.reject(withAdvice(again)));
  }
}

function withAdvice(error: unknown): unknown {
  if (!isShoalError(error, 'disk-full')) return error;
  const message = `${error.message}. The target is full: enlarge it, or keep fewer snapshots with --backup-keep and back up again`;
  return new ShoalError('disk-full', message, { cause: error });
}

/**
 * Removes expired snapshots, and resolves with whether there were any. On a full target it also removes the leftovers of a failed
 * upload.
 */
async function makeRoom(
  restic: Restic,
  facts: SnapshotFacts,
  upkeep: Upkeep,
  isFull: boolean,
): Promise<boolean> {
  // Keep the last good snapshot. The newest snapshot may be incomplete, or the other volumes of its run may have no snapshot.
  const { lastGood, kept = [] } = upkeep;
  const expired = await expiredWithout(restic, facts, upkeep, lastGood ? [...kept, lastGood] : kept);
  if (expired.length > 0 || isFull) await restic.freeSpace(expired);
  return expired.length > 0;
}

/** Runs after the snapshot `id` was uploaded. The check precedes pruning, so that a damaged snapshot never displaces an intact snapshot. */
export async function checkAndPrune(
  restic: Restic,
  id: string,
  facts: SnapshotFacts,
  upkeep: Upkeep,
): Promise<UpkeepResult> {
  let check: CheckResult | undefined;
  if (upkeep.check !== undefined)
    check = await checkOf(restic, id, facts, upkeep.check).catch((error) => ({ error: messageOf(error) }));
  const isDamaged = check && check.error === undefined ? check.damage !== undefined : upkeep.isDamaged;
  let warning: string | undefined;
  try {
    if (!isDamaged) await applyRetention(restic, facts, upkeep);
  } catch (error) {
    warning = isShoalError(error, 'disk-full')
      ? await makeRoom(restic, facts, { ...upkeep, lastGood: id }, true).then(() => undefined, messageOf)
      : messageOf(error);
  }
  return { ...(check && { check }), ...(warning && { warning }) };
}

async function applyRetention(restic: Restic, facts: SnapshotFacts, upkeep: Upkeep): Promise<void> {
  if (!upkeep.kept?.length) return restic.applyRetention(upkeep.retention, facts);
  const expired = await expiredWithout(restic, facts, upkeep, upkeep.kept);
  if (expired.length > 0) await restic.freeSpace(expired);
}

async function expiredWithout(
  restic: Restic,
  facts: SnapshotFacts,
  { retention }: Upkeep,
  kept: readonly string[],
): Promise<string[]> {
  return (await restic.expired(retention, facts)).filter(
    (id) => !kept.some((prefix) => id.startsWith(prefix)),
  );
}

async function checkOf(
  restic: Restic,
  id: string,
  facts: SnapshotFacts,
  check: NonNullable<Upkeep['check']>,
): Promise<CheckResult> {
  const { removed = [], kept = [] } = check === 'repair' ? await removeIncomplete(restic, id, facts) : {};
  const found = await restic.findDamage(typeof check === 'number' ? partOf(check, facts.bytes) : undefined);
  const damage =
    found && kept.length > 0
      ? `snapshots of earlier data are incomplete. Get what you need from them with restic, and remove them with "restic forget ${kept.join(' ')}"`
      : found;
  return { ...(damage && { damage }), ...(check === 'repair' && { removed }) };
}

/** This check takes no lock, so its result is wrong if a backup removes data at the same time. */
export async function checkWithoutBackup(
  restic: Restic,
  check: 'all' | number,
  bytes: number,
): Promise<CheckResult> {
  // Listing the snapshots also detects a hanging target quickly.
  if (!(await restic.snapshots())) return { error: `${restic.location} does not exist` };
  const subset = check === 'all' ? undefined : partOf(check, bytes);
  const damage = await restic.findDamage(subset, { locks: false });
  return damage ? { damage } : {};
}

/** Returns the subset of the data that check number `count` reads, in restic's notation. */
export function partOf(count: number, bytes: number): string {
  const parts = Math.min(Math.max(Math.ceil(bytes / checkedBytes), 1), maximumParts);
  return `${(count % parts) + 1}/${parts}`;
}

/**
 * Removes the incomplete snapshots of this series. Snapshots of other series are kept, because they are the only copy of their data and most of it is
 * readable.
 */
async function removeIncomplete(restic: Restic, newId: string, facts: SnapshotFacts) {
  const removed: string[] = [];
  const kept: string[] = [];
  for (const { id, cluster, stack, series } of (await restic.snapshots()) ?? []) {
    if (id.startsWith(newId) || !(await restic.lacksData(id))) continue;
    const isOwn = cluster === facts.cluster && stack === facts.stack && series === facts.series;
    (isOwn ? removed : kept).push(shortId(id));
  }
  if (removed.length > 0) await restic.forget(removed);
  return { removed, kept };
}
