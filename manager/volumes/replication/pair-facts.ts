/** Reads from the store what a pair depends on, and when that changes. Pure. */

import { isDeepStrictEqual } from 'node:util';
import { dataPathAddress } from '../../../proto/networks/nat.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { ClusterNode, Volume } from '../../../proto/objects/objects.ts';
import { membersOf, type Pair } from '../../../proto/objects/pair.ts';
import type { StoreEvent } from '../../model/store-event.ts';
import { isRecent } from '../../model/stored-time.ts';
import type { View } from '../../model/view.ts';
import { copyOn } from '../../model/volumes/copies.ts';
import { failedPullOn, startedServices, startsOnlyOn } from '../../model/volumes/member-images.ts';
import { refusalOfHeadroom } from '../../model/volumes/mirror-space.ts';
import { headroomOf, mirrorOn, refusalOfMirrors, replaceAfterMsOf } from '../../model/volumes/pairs.ts';
import { isEscaping } from './escape.ts';
import { growthLimitMs, growthWaitMs, handshakeMs, type PairFacts, reconnectMs } from './next-pair.ts';
import { leadingVolume, refusalOfFailover, spareFor } from './placement.ts';
import { lacksEngine, mayDaemonReturn, mustLeaveEngine, silenceDeadlines } from './silent-hosts.ts';

/** An agent that has never reached its engine reports no mirrors while the engine is silent. It counts as down after this time. */
const reportLimitMs = 10_000;
/** A secondary that has not created its mirror after this time counts as unfit. */
const creationMs = 30_000;
/** No event tells the pair that a service without its image has stopped running. */
const imageLookMs = 10_000;
const reportFields: ReadonlySet<keyof ClusterNode> = new Set(['Volumes', 'Version', 'UpdatedAt']);

export function mirrorNames({ Volumes = [] }: ClusterNode): string[] {
  return Volumes.flatMap(({ Name, Mirror }) => (Mirror ? [Name] : []));
}

/** Returns the volumes whose pair or conversion may depend on the change of a node. */
export function namesAffectedBy(view: View, event: Extract<StoreEvent, { kind: 'node' }>): string[] {
  const { object, previous } = event;
  const hasGotTools = previous && refusalOfMirrors(previous) && !refusalOfMirrors(object);
  const hasGotRoom = (object.FreeBytes ?? 0) > (previous?.FreeBytes ?? Number.POSITIVE_INFINITY);
  if (hasGotTools || hasGotRoom)
    return [...view.list('volume').map(({ Spec }) => Spec.Name), ...mirrorNames(object)];
  const replicated = view.find('volume', 'copies', '2').map(({ Spec }) => Spec.Name);
  const names = [...new Set([...replicated, ...mirrorNames(object)])];
  const keys = Object.keys({ ...object, ...previous }) as (keyof ClusterNode)[];
  const isReport = keys.every((key) => reportFields.has(key) || object[key] === previous?.[key]);
  if (event.op !== 'update' || !isReport) return names;
  // Mirrors report every second while they catch up.
  return names.filter((name) => !isDeepStrictEqual(copyOn(object, name), copyOn(previous, name)));
}

export function pairFacts(view: View, volume: Volume, pair: Pair, now: number): PairFacts {
  const node: PairFacts['node'] = (id) => {
    const found = view.get('node', id);
    const status = mirrorOn(view, id, volume);
    const isLate = status?.Pair?.Epoch !== pair.Epoch && !isRecent(pair.ChangedAt, reportLimitMs, now);
    const isUp =
      found !== undefined && found.Status.State !== 'down' && !(isLate && lacksEngine(view, id, now));
    return { isUp, status, address: found ? dataPathAddress(found) : '' };
  };
  const isOverdue = !isRecent(pair.UnfitSince ?? now, replaceAfterMsOf(view, volume), now);
  return {
    pair,
    node,
    mayFailOver: refusalOfFailover(view, volume) === undefined,
    wantsHandover: wantsHandover(view, volume, pair),
    mustLeaveEngine: mustLeaveEngine(view, volume, now),
    mayDaemonReturn: mayDaemonReturn(view, pair, now),
    spare: spareFor(view, volume, isOverdue || !view.get('node', pair.Secondary)),
    now,
  };
}

function wantsHandover(view: View, volume: Volume, { Primary, Secondary, ReturnsTo }: Pair): boolean {
  const { Operation: operation } = volume;
  if (operation) {
    const isSwap = operation.Kind === 'swap' && (operation as { Target?: NodeId }).Target === Secondary;
    return isSwap && Boolean(operation.StopsUsers);
  }
  if (isEscaping(volume) || (ReturnsTo && ReturnsTo === Secondary)) return true;
  if (isDrained(view, Primary) || startsOnlyOn(view, volume, { other: Secondary, lacking: Primary }))
    return true;
  const leading = leadingVolume(view, volume);
  if (leading.NodeID !== Secondary) return false;
  // A leading volume that can swap its roles comes to the node with the images by itself.
  return (
    leading.Pair?.State !== 'current' || !startsOnlyOn(view, volume, { other: Primary, lacking: Secondary })
  );
}

function isDrained(view: View, nodeId: NodeId | undefined): boolean {
  return view.get('node', nodeId)?.Spec.Availability === 'drain';
}

/** Returns a change of the fields that don't affect the roles: the headroom, and since when the secondary has been unfit. */
export function upkeepOf(
  view: View,
  volume: Volume,
  { pair, node, now }: PairFacts,
): Partial<Pair> | undefined {
  const Headroom = headroomOf(view, volume);
  if (Headroom !== pair.Headroom && !refusalOfHeadroom(view, volume)) return { Headroom };
  if (!pair.Secondary || pair.Survivor) return undefined;
  if (pair.ReturnsTo && pair.ReturnsTo !== pair.Secondary) return { ReturnsTo: undefined };
  const { isUp, status } = node(pair.Secondary);
  const isStuck = pair.State === 'outdated' && !isRecent(pair.ChangedAt, creationMs, now);
  const isUnfit =
    (isStuck && !status) ||
    status?.Error !== undefined ||
    !isUp ||
    lacksEngine(view, pair.Secondary, now) ||
    status?.Disk === 'failed' ||
    isDrained(view, pair.Secondary);
  if (pair.UnfitSince === undefined) return isUnfit ? { UnfitSince: now } : undefined;
  // A failing disk is attached again and again, so the time counts until the copy is in use.
  const isFit = !isUnfit && (pair.State === 'current' || status?.Link === 'lagging');
  return isFit ? { UnfitSince: undefined } : undefined;
}

/** Returns the pair's `StoredEpochs` with the members' last reports. */
export function storedEpochs({ pair, node }: PairFacts): Pair['StoredEpochs'] {
  const epochOf = (id: NodeId) => {
    const reported = node(id).status?.Pair;
    const epoch = reported?.ID === pair.ID ? Math.min(reported.Epoch, pair.Epoch) : 0;
    return Math.max(epoch, pair.StoredEpochs?.[id] ?? 0);
  };
  return Object.fromEntries(membersOf(pair).map((id) => [id, epochOf(id)]));
}

/** Returns the next time at which the pair may change without an event. */
export function nextDeadline(view: View, volume: Volume, now: number): number | undefined {
  const { Pair: pair } = volume;
  if (!pair) return undefined;
  const times = [
    pair.ChangedAt + reconnectMs,
    pair.ChangedAt + growthWaitMs,
    ...(pair.State === 'current' ? [pair.ChangedAt + growthLimitMs] : []),
    ...(pair.State === 'behind' ? [pair.ChangedAt + handshakeMs] : []),
    ...(pair.State === 'outdated' ? [pair.ChangedAt + creationMs] : []),
    (pair.UnfitSince ?? 0) + replaceAfterMsOf(view, volume),
    ...(startedServices(view, volume).some((one) => failedPullOn(view, pair.Primary, one))
      ? [now + imageLookMs]
      : []),
    ...silenceDeadlines(view, pair, now),
  ].filter((time) => time > now);
  return times.length > 0 ? Math.min(...times) : undefined;
}
