/** Decides which headroom a replicated volume has, and whether nodes have room for its copies. Pure. */

import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode, Volume } from '../../../proto/objects/objects.ts';
import { membersOf } from '../../../proto/objects/pair.ts';
import { mirrorSpareBytes } from '../../../proto/volumes/mirror-requests.ts';
import type { View } from '../view.ts';
import { headroomOf, isMember, mirrorOn } from './pairs.ts';

/** Returns how much of the node's free space the copies of these volumes would take. A volume that is not converted yet needs at least its headroom. */
export function bytesNeededOn(view: View, node: ClusterNode, volumes: readonly Volume[]): number {
  const neededFor = (volume: Volume) => {
    const { Bytes = 0, Error: error } = mirrorOn(view, node.ID, volume) ?? {};
    // A member that reports no error may have reserved the space already.
    if (volume.Path || (isMember(volume, node.ID) && !error)) return 0;
    return Math.max(0, (volume.Pair?.Bytes ?? headroomOf(view, volume)) - Bytes);
  };
  return volumes.reduce((sum, volume) => sum + neededFor(volume), 0);
}

/** Returns a refusal unless the node can reserve `bytes` more. A node that doesn't report its free space may try. */
export function refusalOfSpace(node: ClusterNode, bytes: number): string | undefined {
  const free = node.FreeBytes ?? Number.POSITIVE_INFINITY;
  const needed = bytes + mirrorSpareBytes;
  if (bytes === 0 || free >= needed) return undefined;
  const mebibytes = (amount: number) => `${Math.round(amount / 2 ** 20)} MiB`;
  return `node ${nodeName(node)} has ${mebibytes(free)} free, and ${mebibytes(needed)} are needed`;
}

/** A volume grows by its headroom and never shrinks, so it takes a higher headroom only if both nodes have room for that. */
export function refusalOfHeadroom(view: View, volume: Volume): string | undefined {
  const { Pair: pair } = volume;
  const headroom = headroomOf(view, volume);
  if (!pair || headroom <= pair.Headroom) return undefined;
  return membersOf(pair)
    .flatMap((id) => view.get('node', id) ?? [])
    .map((node) => refusalOfSpace(node, headroom))
    .find(Boolean);
}
