/** Decides what a node does next with a mirror, and what it reports. In: the stored entry and DRBD's state. Pure. */
import type { NodeId } from '../../../proto/objects/ids.ts';
import { type MirrorStatus, membersOf, type Pair } from '../../../proto/objects/pair.ts';
import type { MirrorNeeds } from '../../../proto/volumes/mirror-requests.ts';
import type { DeviceState, DeviceStep, FileSystemUse, MirrorEntry } from './devices.ts';

const mebibyte = 2 ** 20;
/** The share of a device that ext4 needs for itself, besides its smallest journal. */
const overheadShare = 0.1;
const journalBytes = 32 * mebibyte;
/** A file system grows when less than this share of its space or inodes is free, or less than its headroom. */
const leastFreeShare = 0.1;
const growthShare = 0.25;

/** `prove` clears the entry's `isUnproven`, and `distrust` sets its `isStale`. `evict` kills the containers and unmounts, and `terminate` continues with that. */
export type Step = DeviceStep | 'prove' | 'distrust' | 'evict';

export interface MirrorFacts {
  readonly entry: MirrorEntry;
  readonly device: DeviceState | undefined;
  readonly self: NodeId;
  /** Set when the mirror is being removed, or its host shuts down. */
  readonly isEnding: boolean;
  /** The size that the file is to have. */
  readonly wantedBytes: number;
  /** The device's size when the file system was last grown. */
  readonly fileSystemBytes: number;
  /** Whether the pair's verification has begun, and the mirrors have been connected since. */
  readonly hasBegunVerifying: boolean;
}

/** Whether tasks may use the mirror as far as its entry says. */
export function mayServe({ pair, isReleased, isStale }: MirrorEntry, self: NodeId): boolean {
  return !isReleased && !isStale && (!pair || (pair.Primary === self && !pair.IsHandover));
}

/** A primary whose disk has failed continues on the disk of a current peer, until the peer takes over. */
export function lacksDisk({ entry, device }: MirrorFacts): boolean {
  if (device?.disk !== 'none') return false;
  return !(device.isPrimary && isPeerEqual(device) && entry.pair?.State === 'current');
}

export function nextStep(facts: MirrorFacts): Step | undefined {
  const { entry, device, self, isEnding } = facts;
  if (!device) return isEnding ? undefined : entry.toCreate ? 'create' : 'attach';
  if (device.link !== 'off' && mustDisconnect(entry, self)) return 'disconnect';
  const hasFailed = lacksDisk(facts);
  const serves = mayServe(entry, self) && !hasFailed && !isEnding;
  if (device.isPrimary && !serves) {
    const isOrderly =
      entry.pair?.Primary === self && !entry.isReleased && !entry.isStale && !hasFailed && !isEnding;
    if (device.isFrozen) return isOrderly ? undefined : 'abort';
    if (!device.isMounted) return 'demote';
    if (!isOrderly) return 'evict';
    return entry.pair?.IsHandover === 'without-engine' ? 'terminate' : 'unmount';
  }
  if (isEnding) return 'down';
  // The primary disconnects first. If it lost this peer, it would freeze in the middle of its flushes, and DRBD would never end them.
  if (hasFailed) return device.isPeerPrimary && isPeerEqual(device) ? undefined : 'down';
  if (entry.isStale) return undefined;
  if (entry.isUnproven && isProven(device)) return 'prove';
  if (mayConnect(entry, self)) return 'connect';
  return (
    (serves ? servingStep(entry, device) : undefined) ??
    growthStep(facts, device) ??
    verifyingStep(facts, device)
  );
}

function verifyingStep(
  { entry: { pair }, self, hasBegunVerifying }: MirrorFacts,
  device: DeviceState,
): Step | undefined {
  if (pair?.Secondary !== self || !isPeerEqual(device)) return undefined;
  if (hasBegunVerifying || device.isVerifying) return device.unsyncedBytes > 0 ? 'distrust' : undefined;
  return pair.Verification ? 'verify' : undefined;
}

function mustDisconnect({ pair, term, isReleased }: MirrorEntry, self: NodeId): boolean {
  if (!pair) return true;
  // The connection stays, so that a released primary can still unmount.
  if (isReleased) return false;
  const isOfOtherTerm = term !== pair.Link?.Term;
  return (
    pair.State === 'outdated' || pair.Survivor === self || !membersOf(pair).includes(self) || isOfOtherTerm
  );
}

/**
 * A mirror connects once in a term. After a second connection, DRBD could resynchronize while the pair counts as current, and a primary doesn't
 * freeze when it loses a peer that is catching up.
 */
function mayConnect({ pair, term, isReleased }: MirrorEntry, self: NodeId): boolean {
  if (pair?.State !== 'behind' || pair.Survivor || isReleased) return false;
  return membersOf(pair).includes(self) && term !== pair.Link?.Term;
}

function servingStep({ pair, isUnproven, wasPaired }: MirrorEntry, device: DeviceState): Step | undefined {
  const isAlone = !pair || pair.State === 'outdated';
  if (device.isFrozen) return isAlone ? 'resume' : undefined;
  if (device.isPrimary) return device.isMounted ? undefined : 'mount';
  // DRBD calls a newly formatted disk inconsistent too.
  if (isAlone) return wasPaired && device.disk === 'inconsistent' ? undefined : 'promote-alone';
  if (pair.Survivor || isUnproven || device.disk !== 'up-to-date') return undefined;
  return isPeerEqual(device) || (pair.State === 'behind' && device.link === 'source') ? 'promote' : undefined;
}

function growthStep(
  { entry, self, wantedBytes, fileSystemBytes }: MirrorFacts,
  device: DeviceState,
): Step | undefined {
  if (entry.bytes < wantedBytes) return 'grow-file';
  if (device.isFrozen) return undefined;
  if (device.isMounted && fileSystemBytes < device.bytes) return 'grow-file-system';
  const isAlone = !entry.pair || entry.pair.State === 'outdated';
  // On a primary, a resize waits for all writes and blocks all other commands. It would never end if the peer had just died.
  const canResize = isAlone
    ? device.isMounted
    : entry.pair?.Secondary === self && isPeerEqual(device) && !device.isVerifying;
  // A secondary may have reached a size that the pair has given up.
  return device.bytes < Math.min(entry.bytes, wantedBytes) && canResize ? 'grow-device' : undefined;
}

export function isPeerEqual({ link, peerDisk }: DeviceState): boolean {
  return link === 'established' && peerDisk === 'up-to-date';
}

/** A connection alone proves nothing, because DRBD calls any consistent disk up to date when its peer has none. */
function isProven(device: DeviceState): boolean {
  return (
    device.disk === 'up-to-date' && (device.isPrimary || isPeerEqual(device) || device.link === 'source')
  );
}

/** Returns the entry after the leader has sent `pair`. A deposed leader may still send earlier epochs. */
export function withPair(entry: MirrorEntry, pair: Pair, self: NodeId): MirrorEntry {
  const stored = entry.pair;
  if (stored && (stored.ID !== pair.ID || stored.Epoch >= pair.Epoch)) return entry;
  const mayMissWrites = pair.Primary !== self && pair.State !== 'current';
  // A size that could not be reserved may have been given up.
  const bytes = entry.toCreate === 'blank' ? pair.Bytes : entry.bytes;
  const next = {
    ...entry,
    pair,
    bytes,
    headroom: pair.Headroom,
    isUnproven: entry.isUnproven || mayMissWrites,
  };
  return lacksEpoch(entry, pair.StoredEpochs?.[self]) ? { ...next, isStale: true } : next;
}

/** Whether the entry is from before an epoch that its node has reported. A mirror that has left its pair has forgotten the epoch on purpose. */
export function lacksEpoch({ pair, wasPaired }: MirrorEntry, epoch = 0): boolean {
  return pair ? pair.Epoch < epoch : epoch > 0 && !wasPaired;
}

export function statusOf({ entry, device, wantedBytes, hasBegunVerifying }: MirrorFacts): MirrorStatus {
  const sizes = {
    Bytes: entry.toCreate ? 0 : entry.bytes,
    DeviceBytes: device?.bytes ?? 0,
    WantedBytes: wantedBytes,
  };
  if (!device) return { Pair: entry.pair, Disk: 'failed', Link: 'off', Role: 'idle', ...sizes };
  const { disk, link, isPrimary, isFrozen, isMounted, bytes, unsyncedBytes, key, tick } = device;
  const usable = disk === 'up-to-date' && !entry.isUnproven && !entry.isStale ? 'complete' : 'unproven';
  const isSyncing = link === 'source' || link === 'target';
  const isVerified = hasBegunVerifying && !device.isVerifying && unsyncedBytes === 0;
  return {
    Pair: entry.pair,
    Disk: disk === 'none' ? 'failed' : disk === 'inconsistent' ? 'partial' : usable,
    Link: link === 'off' || link === 'connecting' ? link : isPeerEqual(device) ? 'equal' : 'lagging',
    Role: !isPrimary ? 'idle' : isFrozen ? 'frozen' : isMounted ? 'serving' : 'changing',
    ...sizes,
    Percent: isSyncing ? Math.floor(100 * (1 - unsyncedBytes / bytes)) : undefined,
    Key: key,
    Tick: tick,
    IsStale: entry.isStale || undefined,
    IsVerified: isVerified || undefined,
  };
}

export function firstSize({ dataBytes, headroom }: MirrorNeeds): number {
  const free = 1.25 * Math.max(headroom, dataBytes * 2 * leastFreeShare);
  return wholeMebibytes((dataBytes + free) * (1 + overheadShare) + journalBytes);
}

/** Returns the size that a file system of `bytes` needs. */
export function neededSize(bytes: number, headroom: number, use: FileSystemUse): number {
  const isTight =
    use.freeBytes < Math.max(headroom, bytes * leastFreeShare) || use.freeInodeShare < leastFreeShare;
  return isTight ? wholeMebibytes(bytes + Math.max(headroom, bytes * growthShare)) : bytes;
}

function wholeMebibytes(bytes: number): number {
  return Math.ceil(bytes / mebibyte) * mebibyte;
}
