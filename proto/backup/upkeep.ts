/**
 * What happens to a repository around each new snapshot, for volumes and for the cluster. In: the retention, and the check
 * that is due or was asked for. Out: room on a full target, the result of the check, and a repository without old snapshots.
 */
import type { Retention } from '../options/backup-options.ts';
import { isShoalError, messageOf, ShoalError } from '../runtime/errors.ts';
import type { Restic } from './restic.ts';
import { type SnapshotFacts, shortId } from './snapshot-tags.ts';

/** A scheduled check reads about this much, so that it neither delays other backups nor causes much traffic. */
const checkedBytes = 2 ** 30;
/** After this many checks, even the largest repository has been read once. */
const maximumParts = 30;

export interface Upkeep {
  readonly retention: Retention;
  /** The start of the id of the last snapshot of a backup that succeeded. */
  readonly lastGood?: string | undefined;
  /** The last check found damage. An old snapshot may then be the only one that can be restored. */
  readonly isDamaged?: boolean;
  /** `all` reads all data, and `repair` repairs first. A number counts the checks, and selects the part that is read. */
  readonly check?: 'all' | 'repair' | number | undefined;
}

/** With neither `damage` nor `error`, the repository is intact. */
export interface CheckResult {
  readonly damage?: string;
  /** Why the check could not be completed. */
  readonly error?: string;
  /** Only after a repair: the snapshots that it has removed, because data of theirs is lost. */
  readonly removed?: readonly string[];
}

export interface UpkeepResult {
  /** Why old snapshots could not be removed. */
  readonly warning?: string;
  readonly check?: CheckResult;
}

/**
 * Runs `upload`. If it fails while the retention has snapshots to remove, it runs again without them. Servers have many
 * words for a full bucket, so the error need not say that the target is full.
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

/** Resolves with whether it has removed snapshots. On a full target it also removes what a failed upload has left. */
async function makeRoom(
  restic: Restic,
  facts: SnapshotFacts,
  { retention, lastGood }: Upkeep,
  isFull: boolean,
): Promise<boolean> {
  // The newest snapshot may be incomplete, or lack those of the volumes that are saved with it.
  const expired = (await restic.expired(retention, facts)).filter(
    (id) => !lastGood || !id.startsWith(lastGood),
  );
  if (expired.length > 0 || isFull) await restic.freeSpace(expired);
  return expired.length > 0;
}

/** Follows the upload of the snapshot `id`. The check comes first, so that no intact snapshot makes way for a damaged one. */
export async function checkAndPrune(
  restic: Restic,
  id: string,
  facts: SnapshotFacts,
  upkeep: Upkeep,
): Promise<UpkeepResult> {
  const check =
    upkeep.check === undefined
      ? undefined
      : await checkOf(restic, id, facts, upkeep.check).catch(
          (error): CheckResult => ({ error: messageOf(error) }),
        );
  const isDamaged = check && check.error === undefined ? check.damage !== undefined : upkeep.isDamaged;
  let warning: string | undefined;
  try {
    if (!isDamaged) await restic.applyRetention(upkeep.retention, facts);
  } catch (error) {
    warning = isShoalError(error, 'disk-full')
      ? await makeRoom(restic, facts, { ...upkeep, lastGood: id }, true).then(() => undefined, messageOf)
      : messageOf(error);
  }
  return { ...(check && { check }), ...(warning && { warning }) };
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

/** It takes no lock, so its result is wrong if a backup removes data at the same time. */
export async function checkWithoutBackup(
  restic: Restic,
  check: 'all' | number,
  bytes: number,
): Promise<CheckResult> {
  // This also finds out quickly that the target hangs.
  if (!(await restic.snapshots())) return { error: `${restic.location} does not exist` };
  const damage = await restic.findDamage(check === 'all' ? undefined : partOf(check, bytes), {
    locks: false,
  });
  return damage ? { damage } : {};
}

/** The part of the data that the check with the number `count` reads, in restic's form. */
export function partOf(count: number, bytes: number): string {
  const parts = Math.min(Math.max(Math.ceil(bytes / checkedBytes), 1), maximumParts);
  return `${(count % parts) + 1}/${parts}`;
}

/** Snapshots of another series stay, because the volume doesn't have their data, and most of it can still be read. */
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
