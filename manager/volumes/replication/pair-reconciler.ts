/**
 * Keeps the records of replicated volumes. In: records, labels, and the mirrors that nodes report. Out: new and changed pairs, and conversions that
 * labels ask for. Each key is a volume's name. Pure.
 */

import type { NewId } from '../../../proto/objects/ids.ts';
import type { Volume } from '../../../proto/objects/objects.ts';
import { membersOf, type Pair } from '../../../proto/objects/pair.ts';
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
import { headroomOf, mirrorOn, wantsTwoCopies, withPair } from '../../model/volumes/pairs.ts';
import { newVolume } from '../../model/volumes/records.ts';
import { mayHaveLostEntries } from '../../model/volumes/recovery.ts';
import { liveTasksOf, namesPlacedWith, volumesPlacedWith } from '../../model/volumes/users.ts';
import { conversionOf } from './conversion.ts';
import { escapeDeadline, namesAffectedByTask, withNextEscape } from './escape.ts';
import { nextPair, reconnectMs, recoveredPair } from './next-pair.ts';
import {
  mirrorNames,
  namesAffectedBy,
  nextDeadline,
  pairFacts,
  storedEpochs,
  upkeepOf,
} from './pair-facts.ts';

/** A conversion that has failed or was cancelled is started again after this time. */
const conversionRetryMs = 600_000;

/** `decide` and `recover` are parameters so that the simulator can plant bugs. */
export function pairReconciler(decide = nextPair, recover = recoveredPair): Reconciler {
  function nextRecord(view: View, volume: Volume, now: number, newId: NewId): Volume | undefined {
    const { Pair: pair } = volume;
    if (!pair) return firstPair(view, volume, now, newId);
    if (pair.Inquiry !== undefined) return afterInquiry(view, volume, pair, now, recover);
    const facts = pairFacts(view, volume, pair, now);
    const update = decide(facts) ?? upkeepOf(view, volume, facts);
    if (!update) return withNextEscape(view, volume, now);
    return withPair(view, volume, pair, { ...update, StoredEpochs: storedEpochs(facts) }, now);
  }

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
      const object = nextRecord(view, volume, now, newId);
      if (object) return { changes: [{ op: 'update', kind: 'volume', object }] };
      const conversion = conversionStep(view, volume, now, newId);
      const deadline = earlier(nextDeadline(view, volume, now), escapeDeadline(volume, now));
      return reconciliation(conversion.changes, earlier(deadline, conversion.wakeAt));
    },
  };
}

function keysFor(event: StoreEvent, view: View): readonly string[] {
  if (event.kind === 'node') return namesAffectedBy(view, event);
  if (event.kind === 'task') return namesAffectedByTask(view, event);
  if (event.kind === 'volume') return namesPlacedWith(view, event.object.Spec.Name);
  if (event.kind !== 'service' || event.object.Spec === event.previous?.Spec) return [];
  const slots = new Set(view.find('task', 'service', event.object.ID).map(({ Slot = 1 }) => Slot));
  const hasMounts = event.object.Spec.TaskTemplate.ContainerSpec.Mounts?.length;
  return hasMounts ? [...new Set([1, ...slots])].flatMap((slot) => possibleClaims(event.object, slot)) : [];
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
    // A machine may bring a pair from a former cluster. That affects no volume or node of this cluster.
    const isForeign = !volume && membersOf(Pair).every((id) => id === node.ID || !view.get('node', id));
    if (!isForeign && !mayHaveLostEntries(view, now)) continue;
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
  // A higher headroom than the last pair's follows once the nodes are known to have room for it.
  const Headroom = Math.min(headroomOf(view, volume), volume.Headroom ?? Number.POSITIVE_INFINITY);
  const pair: Pair = {
    ID: newId(),
    Epoch: 0,
    Primary: volume.NodeID,
    State: 'outdated',
    Bytes: status.Bytes,
    Headroom,
    ChangedAt: now,
  };
  return withPair(view, volume, pair, {}, now);
}

/** Ends an inquiry once enough nodes have answered. */
function afterInquiry(view: View, volume: Volume, pair: Pair, now: number, recover: typeof recoveredPair) {
  const answers = nodesWithData(view, volume.Spec.Name).flatMap(({ ID }) => {
    const status = mirrorOn(view, ID, volume);
    return status?.Inquiry === pair.Inquiry ? [[ID, status?.Pair] as const] : [];
  });
  const recovered = recover(pair, new Map(answers), now);
  return recovered && withPair(view, volume, recovered, { Epoch: recovered.Epoch }, now);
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
