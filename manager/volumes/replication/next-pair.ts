/**
 * Decides the next change of a pair. In: the pair, and what its nodes have reported. Pure.
 *
 * A mirror acknowledges writes alone only in the state `outdated`. That state is reached in two changes: the leader names a survivor, and the survivor
 * reports that it has disconnected and is complete. Its peer then can't complete a write, whether or not it knows. No clock is involved.
 */
import type { NodeId } from '../../../proto/objects/ids.ts';
import { type LinkEnd, type MirrorStatus, membersOf, type Pair } from '../../../proto/objects/pair.ts';
import { isRecent } from '../../model/stored-time.ts';

/** Mirrors that can't connect get a new term only this often. */
export const reconnectMs = 3_000;
/** Mirrors that still look for each other after this time get a new term, because DRBD's handshake has no time limit. */
export const handshakeMs = 30_000;
/** Catching up is interrupted for growth only after this time, so that it makes progress even if the growth fails. */
export const growthWaitMs = 5_000;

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
  /** The node for a new secondary, if the pair has none or it has been unfit for too long. */
  readonly spare: NodeId | undefined;
  readonly now: number;
}

type Update = Partial<Pair> | undefined;

/** The pair's nodes. `report` is absent unless the node is up and has reported on the pair's epoch. */
interface Member extends PairNode {
  readonly report: MirrorStatus | undefined;
}

export function nextPair(facts: PairFacts): Update {
  const { pair } = facts;
  const member = (id: NodeId | undefined): Member => {
    const node = facts.node(id);
    const { ID, Epoch } = node.status?.Pair ?? {};
    return { ...node, report: node.isUp && ID === pair.ID && Epoch === pair.Epoch ? node.status : undefined };
  };
  const [primary, secondary] = [member(pair.Primary), member(pair.Secondary)];
  if (pair.Survivor) return withSurvivor(pair, pair.Survivor === pair.Primary ? primary : secondary);
  const Bytes = primary.report?.WantedBytes ?? 0;
  if (Bytes > pair.Bytes) return { Bytes };
  return { current, behind, outdated }[pair.State](facts, primary, secondary);
}

function withSurvivor(pair: Pair, { isUp, status, report }: Member): Update {
  const { Survivor: Primary = pair.Primary } = pair;
  if (!isUp || !status || (report && report.Disk !== 'complete')) return { Survivor: undefined };
  if (report?.Link !== 'off') return undefined;
  const Secondary = membersOf(pair).find((id) => id !== Primary);
  return { Primary, Secondary, State: 'outdated', Survivor: undefined, IsHandover: undefined };
}

function current(facts: PairFacts, primary: Member, secondary: Member): Update {
  const { pair, mayFailOver, wantsHandover, spare } = facts;
  const [first, second] = [primary.report, secondary.report];
  const isLost = !primary.isUp || !primary.status || (first && first.Disk !== 'complete');
  if (isLost && mayFailOver && second?.Disk === 'complete') return { Survivor: pair.Secondary };
  if (!first) return undefined;
  if (first.Link !== 'equal')
    return first.Disk === 'complete' ? { Survivor: pair.Primary } : newTerm(facts, primary, secondary);
  if (spare && first.Disk === 'complete') return { Survivor: pair.Primary };
  if (!pair.IsHandover) return wantsHandover && mayFailOver ? { IsHandover: true } : undefined;
  if (!mayFailOver || !wantsHandover) return { IsHandover: undefined };
  if (first.Role !== 'idle' || second?.Disk !== 'complete') return undefined;
  return { Primary: pair.Secondary!, Secondary: pair.Primary, IsHandover: undefined };
}

function behind(facts: PairFacts, primary: Member, secondary: Member): Update {
  const [first, second] = [primary.report, secondary.report];
  if (!first) return undefined;
  if (first.Link === 'equal' && second?.Disk === 'complete') return { State: 'current', AddedIn: undefined };
  const cantWrite =
    first.Role === 'frozen' || (first.Role === 'idle' && ['off', 'connecting'].includes(first.Link));
  const hasNoPeer = !secondary.isUp || !secondary.status || second?.Disk === 'failed' || facts.spare;
  // DRBD can't resize a device while it catches up.
  const isSmall = first.Link !== 'equal' && first.DeviceBytes < first.Bytes && first.Role === 'serving';
  const mustGrow = isSmall && !isRecent(facts.pair.ChangedAt, growthWaitMs, facts.now);
  if (first.Disk === 'complete' && (cantWrite || hasNoPeer || mustGrow))
    return { Survivor: facts.pair.Primary };
  const hasMoved =
    JSON.stringify(endsOf(facts.pair, primary, secondary)) !== JSON.stringify(facts.pair.Link?.Ends);
  const isOver = first.Link === 'off' || second?.Link === 'off' || hasMoved;
  const isWaiting = first.Link === 'connecting' || second?.Link === 'connecting';
  const mayRetry = !isRecent(facts.pair.ChangedAt, isOver ? reconnectMs : handshakeMs, facts.now);
  return (isOver || isWaiting) && mayRetry ? newTerm(facts, primary, secondary) : undefined;
}

function outdated(facts: PairFacts, primary: Member, secondary: Member): Update {
  const { pair, spare } = facts;
  // A serving primary has marked its data as newer than the secondary's, which tells DRBD in which direction to copy.
  if (primary.report?.Role !== 'serving' || primary.report.Disk !== 'complete') return undefined;
  if (spare) return { Secondary: spare, AddedIn: pair.Epoch + 1, UnfitSince: undefined };
  const second = secondary.report;
  return second?.Role === 'idle' && second.Bytes >= pair.Bytes
    ? newTerm(facts, primary, secondary)
    : undefined;
}

/** Lets the mirrors connect. If neither is complete, as after a power cut of both, DRBD finds out which one is newer. */
function newTerm({ pair }: PairFacts, primary: Member, secondary: Member): Update {
  if (![primary, secondary].every(({ report }) => report?.Key && report.Disk !== 'failed')) return undefined;
  const Link = { Term: pair.Epoch + 1, Ends: endsOf(pair, primary, secondary) };
  return { State: 'behind', Link, IsHandover: undefined };
}

function endsOf(pair: Pair, ...nodes: Member[]): LinkEnd[] {
  return membersOf(pair).map((NodeID, at) => ({
    NodeID,
    Address: nodes[at]!.address,
    Key: nodes[at]!.status?.Key ?? '',
  }));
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
