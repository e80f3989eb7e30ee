/** Decides what a node does when the leader sends it a volume's record. In: the request, and the node's mirror of that name. Pure. */
import type { NodeId } from '../../../proto/objects/ids.ts';
import { isSameData } from '../../../proto/objects/volume.ts';
import type { VolumeRequestOf } from '../../../proto/volumes/requests.ts';
import type { MirrorEntry } from './devices.ts';

/**
 * - `release`: the mirror stops serving, and keeps its data.
 * - `answer`: the next status answers the pair's inquiry.
 * - `adopt`: the node stores the pair, unless it has a later epoch.
 * - `create`: the node creates a blank mirror.
 * - `replace`: the node deletes its mirror first. No other response deletes data.
 */
export interface PairResponse {
  readonly action: 'ignore' | 'release' | 'answer' | 'adopt' | 'create' | 'replace';
  readonly reason: string;
}

export function pairResponse(
  { marker, pair }: Pick<VolumeRequestOf<'follow-pair'>, 'marker' | 'pair'>,
  stored: MirrorEntry | undefined,
  self: NodeId,
): PairResponse {
  // Generation 0 means that no task has used the volume.
  const isUnused = stored?.marker?.Generation === 0;
  if (stored && !isUnused && !isSameData(stored.marker, marker)) {
    return stored.marker?.ID === marker.ID && stored.marker.Generation < marker.Generation
      ? { action: 'release', reason: 'the volume has continued with other data' }
      : { action: 'ignore', reason: 'the copy has data that the record does not know' };
  }
  if (!pair) return { action: 'ignore', reason: 'the volume has no pair' };
  if (pair.Inquiry !== undefined)
    return { action: 'answer', reason: 'the managers may have lost later changes of the pair' };
  // Only then does the primary have all acknowledged writes without this node.
  const isOutdatedSecondary = pair.Secondary === self && pair.State === 'outdated';
  if (!stored) {
    return isOutdatedSecondary
      ? { action: 'create', reason: 'the node is the new secondary' }
      : { action: 'ignore', reason: 'a blank copy must not stand in for a copy that the pair relies on' };
  }
  if (isOutdatedSecondary && isUnused) return { action: 'replace', reason: 'no task has used the copy' };
  const isOfEarlierEpoch = stored.pair?.ID === pair.ID && stored.pair.Epoch < pair.Epoch;
  const wasChosenAgain = pair.AddedIn !== undefined && pair.AddedIn !== stored.addedIn;
  if (isOutdatedSecondary && isOfEarlierEpoch && wasChosenAgain)
    return { action: 'replace', reason: 'the copy may be too old for DRBD to relate it to the primary' };
  return isSameData(stored.marker, marker)
    ? { action: 'adopt', reason: 'the copy has the data of the record' }
    : { action: 'ignore', reason: 'the unused copy is not part of the pair' };
}
