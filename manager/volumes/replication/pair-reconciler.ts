/**
 * Keeps the records of replicated volumes. In: records, labels, and the mirrors that nodes report. Out: new and changed pairs, and conversions that
 * labels ask for. Each key is a volume's name. Pure.
 */

import { dataPathAddress } from '../../../proto/networks/nat.ts';
import type { NewId, NodeId } from '../../../proto/objects/ids.ts';
import type { ClusterNode, Volume } from '../../../proto/objects/objects.ts';
import type { Pair } from '../../../proto/objects/pair.ts';
import { timeOfOldCopy } from '../../../proto/volumes/copy-names.ts';
import { stackOfVolume } from '../../model/access/ownership.ts';
import {
  earlier,
  nothing,
  type Reconciler,
  type Reconciliation,
  reconciliation,
} from '../../model/reconciler-interface.ts';
import type { StoreEvent } from '../../model/store-event.ts';
import { isRecent } from '../../model/stored-time.ts';
import type { View } from '../../model/view.ts';
import { possibleClaims, volumeNamed } from '../../model/volumes/claims.ts';
import { copyOn, nodesWithData } from '../../model/volumes/copies.ts';
import { withOperation } from '../../model/volumes/operations.ts';
import { mirrorOn, replicationOption, wantsTwoCopies, withPair } from '../../model/volumes/pairs.ts';
import { newVolume } from '../../model/volumes/records.ts';
import { liveTasksOf, volumesPlacedWith } from '../../model/volumes/users.ts';
import { conversionOf } from './conversion.ts';
import { growthWaitMs, nextPair, type PairNode, reconnectMs, recoveredPair } from './next-pair.ts';
import { leadingVolume, refusalOfFailover, spareFor } from './placement.ts';

/** A conversion that has failed or was cancelled is started again after this time. */
const conversionRetryMs = 600_000;
/** An engine that restarts causes no failover. */
const engineGraceMs = 20_000;
/** A secondary that has not created or grown its mirror after this time counts as unfit. */
const creationMs = 30_000;

/** `decide` and `recover` are parameters so that the simulator can plant bugs. */
export function pairReconciler(decide = nextPair, recover = recoveredPair): Reconciler {
  return {
    name: 'pairs',
    keysFor,
    allKeys: (view) => [
      ...view.list('volume').map(({ Spec }) => Spec.Name),
      ...view.list('node').flatMap(mirrorNames),
    ],
    reconcile(view, name, now, newId) {
      const volume = volumeNamed(view, name);
      const found = reportedRecord(view, name, volume, now);
      if (found) return { changes: [{ op: volume ? 'update' : 'create', kind: 'volume', object: found }] };
      // A mirror that was removed must not be created again.
      if (!volume || volume.Operation?.Kind === 'remove') return nothing;
      const { object, wakeAt } = volume.Pair
        ? pairStep(view, volume, volume.Pair, now, decide, recover)
        : { object: firstPair(view, volume, now, newId), wakeAt: undefined };
      if (object) return { changes: [{ op: 'update', kind: 'volume', object }] };
      const conversion = conversionStep(view, volume, now, newId);
      return reconciliation(conversion.changes, earlier(wakeAt, conversion.wakeAt));
    },
  };
}

function mirrorNames({ Volumes = [] }: ClusterNode): string[] {
  return Volumes.flatMap(({ Name, Mirror }) => (Mirror ? [Name] : []));
}

function keysFor(event: StoreEvent, view: View): readonly string[] {
  const replicated = () => view.find('volume', 'copies', '2').map(({ Spec }) => Spec.Name);
  if (event.kind === 'volume') return [event.object.Spec.Name, ...replicated()];
  if (event.kind === 'service' && event.object.Spec !== event.previous?.Spec) {
    const slots = new Set(view.find('task', 'service', event.object.ID).map(({ Slot = 1 }) => Slot));
    const hasMounts = event.object.Spec.TaskTemplate.ContainerSpec.Mounts?.length;
    return hasMounts ? [...new Set([1, ...slots])].flatMap((slot) => possibleClaims(event.object, slot)) : [];
  }
  if (event.kind !== 'node') return [];
  const { object, previous } = event;
  // A node may have got DRBD's programs.
  const owned =
    object.Description === previous?.Description ? [] : view.list('volume').map(({ Spec }) => Spec.Name);
  return [...replicated(), ...mirrorNames(object), ...owned];
}

/**
 * Returns the record that follows from a pair or an epoch which the managers don't know. That happens after a backup of the cluster was restored. Its nodes must
 * answer an inquiry before the pair changes.
 */
function reportedRecord(
  view: View,
  name: string,
  volume: Volume | undefined,
  now: number,
): Volume | undefined {
  for (const node of nodesWithData(view, name)) {
    const { Marker, Mirror: { Pair } = {} } = copyOn(node, name) ?? {};
    if (!Marker || !Pair) continue;
    const record = volume ?? newVolume(Marker.ID, name, stackOfVolume(view, name), node);
    const { ID, Epoch = 0, Inquiry } = record.Pair ?? {};
    // A pair that no node has stored was made from a report in the backup.
    const isStored =
      ID && nodesWithData(view, name).some((one) => mirrorOn(view, one.ID, record)?.Pair?.ID === ID);
    const isPaired =
      ID === Pair.ID ? Pair.Epoch <= Epoch || Inquiry !== undefined : isStored && node.ID !== record.NodeID;
    const isKnown =
      Marker.Generation < record.Generation || (Marker.Generation === record.Generation && isPaired);
    if (record.ID !== Marker.ID || isKnown) continue;
    const { Operation: _, IsReserved: __, ...idle } = record;
    const update = { Epoch: Pair.Epoch, Inquiry: now };
    return withPair(view, { ...idle, Generation: Marker.Generation, Seen: 'marker' }, Pair, update, now);
  }
  return undefined;
}

/** Creates the pair once the owner's data is in a mirror. */
function firstPair(view: View, volume: Volume, now: number, newId: NewId): Volume | undefined {
  const status = mirrorOn(view, volume.NodeID, volume);
  if (status?.Role !== 'serving' || status.Pair || volume.IsReserved || volume.Seen !== 'marker')
    return undefined;
  if (timeOfOldCopy(volume.Spec.Name) !== undefined) return undefined;
  const sizes = { Bytes: status.Bytes, Headroom: replicationOption(view, volume, 'volume.headroom') };
  const pair: Pair = {
    ID: newId(),
    Epoch: 0,
    Primary: volume.NodeID,
    State: 'outdated',
    ...sizes,
    ChangedAt: now,
  };
  return withPair(view, volume, pair, {}, now);
}

function pairStep(
  view: View,
  volume: Volume,
  pair: Pair,
  now: number,
  decide: typeof nextPair,
  recover: typeof recoveredPair,
): { object?: Volume | undefined; wakeAt?: number | undefined } {
  const changed = (update: Partial<Pair>) => ({ object: withPair(view, volume, pair, update, now) });
  if (pair.Inquiry !== undefined) {
    const answers = nodesWithData(view, volume.Spec.Name).flatMap(({ ID }) => {
      const status = mirrorOn(view, ID, volume);
      return status?.Inquiry === pair.Inquiry ? [[ID, status?.Pair] as const] : [];
    });
    const recovered = recover(pair, new Map(answers), now);
    return recovered ? { object: withPair(view, volume, recovered, { Epoch: recovered.Epoch }, now) } : {};
  }
  const node = (id: NodeId | undefined): PairNode => {
    const found = view.get('node', id);
    const { EngineDownSince = now } = found?.Private ?? {};
    const isUp =
      found !== undefined && found.Status.State !== 'down' && isRecent(EngineDownSince, engineGraceMs, now);
    return { isUp, status: mirrorOn(view, id, volume), address: found ? dataPathAddress(found) : '' };
  };
  const leading = leadingVolume(view, volume);
  const replaceAfterMs = replicationOption(view, volume, 'volume.replaceAfter');
  const isOverdue = !isRecent(pair.UnfitSince ?? now, replaceAfterMs, now);
  const spare = spareFor(view, volume, isOverdue || !view.get('node', pair.Secondary));
  const isDrained = view.get('node', pair.Primary)?.Spec.Availability === 'drain';
  const isMoving =
    volume.Operation?.Kind === 'swap' &&
    volume.Operation.StopsUsers &&
    (volume.Operation as { Target?: NodeId }).Target === pair.Secondary;
  const update = decide({
    pair,
    node,
    mayFailOver: refusalOfFailover(view, volume) === undefined,
    wantsHandover:
      Boolean(isMoving) || (!volume.Operation && (isDrained || leading.NodeID === pair.Secondary)),
    spare,
    now,
  });
  if (update) return changed(update);
  const Headroom = replicationOption(view, volume, 'volume.headroom');
  if (Headroom > pair.Headroom) return changed({ Headroom });
  // A failing disk is attached again and again, so the time counts until the pair is current.
  const secondary = node(pair.Secondary);
  const isStuck = pair.State === 'outdated' && !isRecent(pair.ChangedAt, creationMs, now);
  const isUnfit =
    (isStuck && (!secondary.status || secondary.status.Error !== undefined)) ||
    !secondary.isUp ||
    secondary.status?.Disk === 'failed' ||
    view.get('node', pair.Secondary)?.Spec.Availability === 'drain';
  const isFit = !isUnfit && (pair.State === 'current' || secondary.status?.Link === 'lagging');
  if (pair.Secondary && !pair.Survivor && (pair.UnfitSince === undefined ? isUnfit : isFit))
    return changed({ UnfitSince: isUnfit ? now : undefined });
  const times = [
    pair.ChangedAt + reconnectMs,
    pair.ChangedAt + growthWaitMs,
    ...(pair.State === 'outdated' ? [pair.ChangedAt + creationMs] : []),
    (pair.UnfitSince ?? 0) + replaceAfterMs,
    ...[pair.Primary, pair.Secondary].map(
      (id) => (view.get('node', id)?.Private.EngineDownSince ?? 0) + engineGraceMs,
    ),
  ].filter((time) => time > now);
  return { wakeAt: times.length > 0 ? Math.min(...times) : undefined };
}

/** Starts the conversion that labels ask for. Only the first volume of a group starts it, because an entry must not update a record twice. */
function conversionStep(view: View, volume: Volume, now: number, newId: NewId): Reconciliation {
  const isTwo = wantsTwoCopies(view, volume);
  if (isTwo ? volume.Pair : !volume.Copies) return nothing;
  const { volumes, operation, refusal } = conversionOf(view, volume, isTwo ? 2 : 1, newId(), now);
  if (volumes[0]?.ID !== volume.ID || refusal) return nothing;
  if (volumesPlacedWith(view, volume).some((one) => one.Operation || one.IsReserved || one.Seen !== 'marker'))
    return nothing;
  const { Kind, Error: error, EndedAt = '' } = volume.Outcome ?? {};
  if (Kind === 'conversion' && error && isRecent(Date.parse(EndedAt), conversionRetryMs, now))
    return { changes: [], wakeAt: Date.parse(EndedAt) + conversionRetryMs };
  // A database that is stopped during its first start may keep half of its initial data.
  if (liveTasksOf(view, volume).some(({ Status }) => Status.State !== 'running'))
    return { changes: [], wakeAt: now + reconnectMs };
  return { changes: withOperation(volumes, operation) };
}
