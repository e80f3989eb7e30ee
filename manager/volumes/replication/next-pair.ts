/**
 * Decides the next change of a pair. In: the pair, and what its nodes have reported. Pure.
 *
 * A mirror acknowledges writes alone only in the state `outdated`. That state is reached in two changes: the leader names a survivor, and the survivor
 * reports that it has disconnected and is complete. Its peer then can't complete a write, whether or not it knows. No clock is involved.
 */
import type { NodeId } from '../../../proto/objects/ids.ts';
import { type LinkEnd, type MirrorStatus, membersOf, type Pair } from '../../../proto/objects/pair.ts';
import { isRecent } from '../../model/stored-time.ts';
import { hasGoneBack, isBeforeTick } from '../../model/volumes/pairs.ts';

/** Mirrors that can't connect get a new term only this often. */
export const reconnectMs = 3_000;
/** Mirrors that still look for each other after this time get a new term, because DRBD's handshake has no time limit. */
export const handshakeMs = 30_000;
/** Catching up is interrupted for growth only after this time, so that it makes progress even if the growth fails. */
export const growthWaitMs = 5_000;
/** The primary waits this long for a secondary that neither grows nor reports an error. */
export const growthLimitMs = 30_000;
/** A handover without the engine gets only this long, because a container may hang in the kernel. */
export const handoverLimitMs = 30_000;
/** The pair is part of every report, so its list of replaced nodes is limited. */
const rememberedNodes = 16;
/** DRBD compares a volume of this size in 100 s at its lowest rate. Ticks must vouch for a larger one, which would be unprotected for too long. */
export const quicklyVerifiedBytes = 2 * 2 ** 30;

export interface PairNode {
  readonly isUp: boolean;
  /** The node's last report about its mirror, of any epoch. Absent when the node has no mirror. */
  readonly status: MirrorStatus | undefined;
  readonly address: string;
}

export interface PairFacts {
  readonly pair: Pair;
  readonly node: (id: NodeId | undefined) => PairNode;
  /** Whether the volume's services could run on the secondary. */
  readonly mayFailOver: boolean;
  readonly wantsHandover: boolean;
  /** Whether the primary's engine has been silent for too long, and the tasks could start elsewhere without it. */
  readonly mustLeaveEngine: boolean;
  /** Whether the primary's node went down so recently that its daemon may be restarting after a crash. */
  readonly mayDaemonReturn: boolean;
  /** The node for a new secondary, if the pair has none or it has been unfit for too long. */
  readonly spare: NodeId | undefined;
  readonly now: number;
}

type Update = Partial<Pair> | undefined;

/** The pair's nodes. `report` is absent unless the node is up and has reported on the pair's epoch. */
interface Member extends PairNode {
  readonly report: MirrorStatus | undefined;
}

interface Scene extends PairFacts {
  readonly primary: Member;
  readonly secondary: Member;
}

/** Returns its change if its condition holds. */
type Transition = (scene: Scene) => Update;

/** The transitions of each state. The first that applies is taken. */
const transitions: Readonly<Record<Pair['State'] | 'withSurvivor', readonly Transition[]>> = {
  withSurvivor: [dropSurvivor, confirmSurvivor],
  current: [
    resize,
    failOver,
    continueWithoutLink,
    keepAttachedCopy,
    leaveRestoredCopy,
    compareCopies,
    endVerification,
    releaseSecondary,
    growAlone,
    beginOrCancelHandover,
    swapRoles,
  ],
  behind: [
    resize,
    leaveRestoredCopy,
    endVerification,
    becomeCurrent,
    stopCatchingUp,
    interruptForGrowth,
    leaveSmallSecondary,
    connectAgain,
  ],
  outdated: [resize, replaceSecondary, refillSecondary, beginCatchingUp],
};

export function nextPair(facts: PairFacts): Update {
  const { pair } = facts;
  const member = (id: NodeId | undefined): Member => {
    const node = facts.node(id);
    const { ID, Epoch } = node.status?.Pair ?? {};
    return { ...node, report: node.isUp && ID === pair.ID && Epoch === pair.Epoch ? node.status : undefined };
  };
  const scene = { ...facts, primary: member(pair.Primary), secondary: member(pair.Secondary) };
  return transitions[pair.Survivor ? 'withSurvivor' : pair.State]
    .map((transition) => transition(scene))
    .find(Boolean);
}

/** Only the primary sees how full the file system is. A size that it has not reached and no longer needs is given up. */
function resize({ pair, primary: { report } }: Scene): Update {
  if (!report) return undefined;
  const Bytes = Math.max(report.WantedBytes, reachedBytes(report));
  const isGivenUp = Bytes < pair.Bytes && report.Role === 'serving';
  return Bytes > pair.Bytes || isGivenUp ? { Bytes } : undefined;
}

// ---------------------------------------------------------------- with a survivor

/** A survivor that has failed or rebooted meanwhile may lack writes. */
function dropSurvivor(scene: Scene): Update {
  return isLost(survivorOf(scene)) ? { Survivor: undefined } : undefined;
}

/** The survivor is complete and has disconnected, so its peer can't complete another write. */
function confirmSurvivor(scene: Scene): Update {
  const { report } = survivorOf(scene);
  return report?.Link === 'off' ? writeAlone(scene.pair, scene.pair.Survivor!, report) : undefined;
}

// ---------------------------------------------------------------- current

/** Only in this state does a complete secondary have all acknowledged writes. */
function failOver(scene: Scene): Update {
  const { pair, primary, secondary, mayFailOver, mayDaemonReturn, mustLeaveEngine, now } = scene;
  // A primary that still replicates has working containers, and a failover would lose what they have not flushed.
  if (mayDaemonReturn && isLinked(secondary)) return undefined;
  const isStuck =
    mustLeaveEngine &&
    pair.IsHandover === 'without-engine' &&
    !isRecent(pair.ChangedAt, handoverLimitMs, now);
  const isDue = isLost(primary) || isStuck;
  return isDue && mayFailOver && isComplete(secondary) ? { Survivor: pair.Secondary } : undefined;
}

/** The primary's writes wait until the secondary is recorded as outdated. */
function continueWithoutLink(scene: Scene): Update {
  return isLinked(scene.primary) ? undefined : continueAlone(scene);
}

/** DRBD would copy from a primary that has rebooted, although only the secondary is known to have all writes. */
function keepAttachedCopy(scene: Scene): Update {
  const { pair, primary, secondary } = scene;
  const isDue = primary.report?.Disk === 'unproven' && !isLinked(primary) && isComplete(secondary);
  return isDue ? { Survivor: pair.Secondary, ...returnOfRole(scene) } : undefined;
}

/** The primary may have missed writes, as after a power cut of both nodes. DRBD finds out which copy is newer. */
function compareCopies(scene: Scene): Update {
  return isLinked(scene.primary) ? undefined : newTerm(scene);
}

/** Only an outdated secondary can be replaced. */
function releaseSecondary(scene: Scene): Update {
  return scene.spare ? continueAlone(scene) : undefined;
}

/** The device of a connected pair grows only when the secondary resizes it, and the application must not run out of space because that node can't. */
function growAlone(scene: Scene): Update {
  const { pair, primary, secondary, now } = scene;
  const hasFailed = !secondary.isUp || secondary.status?.Error !== undefined;
  const isStuck =
    hasFailed || pair.Verification !== undefined || !isRecent(pair.ChangedAt, growthLimitMs, now);
  return awaitsGrowth(primary) && isStuck ? continueAlone(scene) : undefined;
}

/** The tasks stop only if they can start on the other node. When the handover is cancelled, they start again on the primary. */
function beginOrCancelHandover({
  pair,
  primary,
  wantsHandover,
  mustLeaveEngine,
  mayFailOver,
}: Scene): Update {
  const kind = mustLeaveEngine ? 'without-engine' : true;
  const IsHandover = mayFailOver && (wantsHandover || mustLeaveEngine) ? kind : undefined;
  return IsHandover !== pair.IsHandover && isLinked(primary) ? { IsHandover } : undefined;
}

/** The primary has unmounted the volume while it was connected, so the secondary also has the writes that the tasks had not flushed. */
function swapRoles({ pair, primary, secondary }: Scene): Update {
  const isReleased = pair.IsHandover && isLinked(primary) && primary.report?.Role === 'idle';
  if (!isReleased || !isComplete(secondary)) return undefined;
  return { Primary: pair.Secondary!, Secondary: pair.Primary, IsHandover: undefined };
}

// ---------------------------------------------------------------- behind

/** Both nodes must confirm the end of the copying, because a primary that hasn't noticed it would not freeze when it loses its peer. */
function becomeCurrent({ pair, primary, secondary }: Scene): Update {
  return isLinked(primary) && isComplete(secondary) && pair.Verification !== 'first'
    ? { State: 'current', AddedIn: undefined, Replaced: undefined }
    : undefined;
}

/** The primary must not wait for a secondary that is gone, or that it can't reach. */
function stopCatchingUp(scene: Scene): Update {
  const { primary, secondary, spare } = scene;
  const { Role, Link } = primary.report ?? {};
  const cantWrite = Role === 'frozen' || (Role === 'idle' && (Link === 'off' || Link === 'connecting'));
  const hasNoPeer = !secondary.isUp || !secondary.status || secondary.report?.Disk === 'failed';
  return cantWrite || hasNoPeer || spare ? continueAlone(scene) : undefined;
}

/** DRBD can't resize a device while it catches up or verifies. */
function interruptForGrowth(scene: Scene): Update {
  const { pair, primary, now } = scene;
  const isBusy = !isLinked(primary) || pair.Verification !== undefined;
  const mustGrow = awaitsGrowth(primary) && isBusy && !isRecent(pair.ChangedAt, growthWaitMs, now);
  return mustGrow ? continueAlone(scene) : undefined;
}

/** The primary may have grown just before the term began. DRBD then refuses the connection. */
function leaveSmallSecondary(scene: Scene): Update {
  const { primary, secondary } = scene;
  const isTooSmall = secondary.report && secondary.report.Bytes < (primary.report?.DeviceBytes ?? 0);
  return isTooSmall ? continueAlone(scene) : undefined;
}

/** Each mirror tries to connect only once in a term, and only to the address and key that the term names. */
function connectAgain(scene: Scene): Update {
  const { pair, primary, secondary, now } = scene;
  const links = [primary.report?.Link, secondary.report?.Link];
  const hasMoved = JSON.stringify(endsOf(scene)) !== JSON.stringify(pair.Link?.Ends);
  const isOver = links.includes('off') || hasMoved;
  const mayRetry = !isRecent(pair.ChangedAt, isOver ? reconnectMs : handshakeMs, now);
  return (isOver || links.includes('connecting')) && mayRetry ? newTerm(scene) : undefined;
}

// ---------------------------------------------------------------- outdated

/** The former secondary is given up only while the primary is known to work. */
function replaceSecondary({ pair, primary, spare }: Scene): Update {
  if (!spare || !servesAlone(primary)) return undefined;
  const earlier = (pair.Replaced ?? []).filter((id) => id !== spare);
  const Replaced = pair.Secondary && [...earlier, pair.Secondary].slice(-rememberedNodes);
  return { Secondary: spare, ...blankSecondary(pair), UnfitSince: undefined, Replaced };
}

/** DRBD would send a restored secondary only what has changed since the mirrors parted, and skip the writes between the snapshot and then. */
function refillSecondary({ pair, primary, secondary }: Scene): Update {
  const { report } = secondary;
  if (!report || !servesAlone(primary)) return undefined;
  const isOld = hasBooted(pair, report) && isBeforeTick(report.Tick, pair.PartedAtTick);
  return report.IsStale || isOld ? blankSecondary(pair) : undefined;
}

function blankSecondary(pair: Pair): Partial<Pair> {
  return { AddedIn: pair.Epoch + 1, Link: undefined, Verification: undefined };
}

/** A former primary must have given up its role, and DRBD refuses a peer that is too small. */
function beginCatchingUp(scene: Scene): Update {
  const { primary, secondary } = scene;
  if (!servesAlone(primary) || secondary.report?.Role !== 'idle') return undefined;
  return secondary.report.Bytes >= reachedBytes(primary.report!) ? newTerm(scene) : undefined;
}

// ---------------------------------------------------------------- after a boot, which may be from a snapshot

/** Continues on the other copy before DRBD can choose a direction. The restored copy can't write, so no survivor has to disconnect first. */
function leaveRestoredCopy(scene: Scene): Update {
  const { pair } = scene;
  const [primary, secondary] = [scene.primary.report, scene.secondary.report];
  if (!primary || !secondary) return undefined;
  const isWhole = ({ Disk, IsStale }: MirrorStatus) =>
    !IsStale && (Disk === 'complete' || Disk === 'unproven');
  // A secondary that has yet to catch up has old ticks too.
  if (
    (secondary.IsStale || hasBooted(pair, secondary)) &&
    hasGoneBack(secondary, primary) &&
    isWhole(primary)
  )
    return continueAlone(scene) ?? writeAlone(pair, pair.Primary, primary);
  // A secondary that is behind has caught up if it has met its peer, or has ticks that the primary wrote in this very epoch.
  const hasCaughtUp = pair.Verification !== 'first' && (secondary.Disk === 'complete' || !primary.IsStale);
  if (
    primary.Role === 'idle' &&
    hasGoneBack(primary, secondary) &&
    isWhole(secondary) &&
    (pair.State === 'current' || hasCaughtUp)
  )
    return { ...writeAlone(pair, pair.Secondary!, secondary), ...returnOfRole(scene) };
  return undefined;
}

/** Ticks miss a snapshot from the last seconds before the mirrors parted, so every boot is followed by a comparison of all blocks. */
function verificationFor(pair: Pair, primary: MirrorStatus, secondary: MirrorStatus): Pair['Verification'] {
  // The secondary runs the verification, which an agent of the previous release can't.
  if (secondary.Tick === undefined) return undefined;
  if (pair.Verification === 'first' || !(hasBooted(pair, primary) || hasBooted(pair, secondary)))
    return pair.Verification;
  const expected = pair.State === 'outdated' ? pair.PartedAtTick : primary.Tick;
  const ticksAgree = secondary.Tick > 0 && expected && Math.abs(secondary.Tick - expected) <= 1;
  return ticksAgree && pair.Bytes > quicklyVerifiedBytes ? 'meanwhile' : 'first';
}

/** A secondary that finds a difference reports itself as stale instead. */
function endVerification({ pair, secondary }: Scene): Update {
  return pair.Verification && secondary.report?.IsVerified ? { Verification: undefined } : undefined;
}

/** Whether a member has booted since the last term began, which has given it another key. */
function hasBooted({ Link }: Pair, report: MirrorStatus): boolean {
  return Link?.Ends.every(({ Key }) => Key !== report.Key) === true;
}

function returnOfRole({ pair, mayFailOver }: Scene): Partial<Pair> {
  return { ReturnsTo: mayFailOver ? undefined : pair.Primary };
}

// ---------------------------------------------------------------- shared changes and conditions

function writeAlone(pair: Pair, Primary: NodeId, { Tick }: MirrorStatus): Partial<Pair> {
  const Secondary = membersOf(pair).find((id) => id !== Primary);
  return {
    Primary,
    Secondary,
    State: 'outdated',
    PartedAtTick: Tick,
    Survivor: undefined,
    IsHandover: undefined,
  };
}

/** Names the primary as the survivor, unless it may lack writes. */
function continueAlone({ pair, primary }: Scene): Update {
  return isComplete(primary) ? { Survivor: pair.Primary } : undefined;
}

/** Lets the mirrors connect. */
function newTerm(scene: Scene): Update {
  const { pair } = scene;
  const [primary, secondary] = [scene.primary.report, scene.secondary.report];
  if (!primary?.Key || !secondary?.Key || primary.Disk === 'failed' || secondary.Disk === 'failed')
    return undefined;
  if (hasGoneBack(primary, secondary) || secondary.IsStale) return undefined;
  const Link = { Term: pair.Epoch + 1, Ends: endsOf(scene) };
  return {
    State: 'behind',
    Link,
    Verification: verificationFor(pair, primary, secondary),
    IsHandover: undefined,
  };
}

function endsOf({ pair, primary, secondary }: Scene): LinkEnd[] {
  return membersOf(pair).map((NodeID) => {
    const { address, status } = NodeID === pair.Primary ? primary : secondary;
    return { NodeID, Address: address, Key: status?.Key ?? '' };
  });
}

function survivorOf({ pair, primary, secondary }: Scene): Member {
  return pair.Survivor === pair.Primary ? primary : secondary;
}

/** A member that has not reported on this epoch yet is neither lost nor complete. */
function isLost({ isUp, status, report }: Member): boolean {
  return !isUp || !status || (report !== undefined && report.Disk !== 'complete');
}

function isComplete({ report }: Member): boolean {
  return report?.Disk === 'complete';
}

function isLinked({ report }: Member): boolean {
  return report?.Link === 'equal';
}

/** A serving primary has marked its data as newer than the secondary's, which tells DRBD in which direction to copy. */
function servesAlone(primary: Member): boolean {
  return primary.report?.Role === 'serving' && isComplete(primary);
}

/** After a crash, the device can be larger than the size that its node has stored for the file. */
function reachedBytes({ Bytes, DeviceBytes }: MirrorStatus): number {
  return Math.max(Bytes, DeviceBytes);
}

/** Whether the primary's file has grown, but not its device. */
function awaitsGrowth({ report }: Member): boolean {
  return report?.Role === 'serving' && report.DeviceBytes < report.Bytes;
}

/**
 * Returns the pair with which to continue after the managers may have lost changes, or undefined while that is not certain. `answers` are the pairs
 * that nodes have returned for the inquiry. A node stores a change before it acts on it, so no change that mattered is unknown to both members.
 */
export function recoveredPair(
  pair: Pair,
  answers: ReadonlyMap<NodeId, Pair | undefined>,
  now: number,
): Pair | undefined {
  const known = [...answers.values()].flatMap((one) => (one?.ID === pair.ID ? [one] : []));
  const newest = known.reduce((best, one) => (one.Epoch >= best.Epoch ? one : best), pair);
  // An outdated secondary can't become current unless the primary has stored a later epoch.
  const isAlone = [newest, answers.get(newest.Primary)].every(
    (one) => one?.ID === pair.ID && one.State === 'outdated' && one.Primary === newest.Primary,
  );
  if (!isAlone && !membersOf(newest).every((id) => answers.has(id))) return undefined;
  // Nodes that have not answered may have stored epochs of the lost changes.
  return { ...newest, Epoch: Math.max(newest.Epoch + 1, now), Inquiry: undefined };
}
