/** Queries nodes for the sizes of their volumes. If a node is down, too old or too slow, its sizes are simply unknown. */

import type { VolumeSize } from '../../../../proto/api/volumes.ts';
import { asId, type NodeId } from '../../../../proto/objects/ids.ts';
import { runsShoald } from '../../../../proto/objects/node.ts';
import { isSlotPin } from '../../../../proto/options/volume-mounts.ts';
import { type Clock, within } from '../../../../proto/runtime/runtime.ts';
import type { ManagedCluster } from '../../api-host.ts';

export const listLimitMs = 2_000;
/** Copies get a longer time limit, because users choose between copies by their sizes. */
export const copiesLimitMs = 5_000;
/** A node's volumes are split over several requests, so that a volume with millions of files doesn't delay all other sizes. */
const requestsPerNode = 4;

/** Adds a volume size to each row. `nameOf` returns the name of the volume to measure on the row's node. */
export async function withSizes<T extends VolumeSize & { readonly NodeID: string }>(
  { store, volumeHosts }: ManagedCluster,
  clock: Clock,
  rows: readonly T[],
  nameOf: (row: T) => string,
  timeoutMs: number,
): Promise<T[]> {
  const measurable = rows.filter((row) => {
    const node = store.get('node', asId<NodeId>(row.NodeID));
    return node?.Status.State === 'ready' && runsShoald(node) && !isSlotPin(nameOf(row));
  });
  const batches = [...Map.groupBy(measurable, ({ NodeID }) => NodeID).values()].flatMap((own) =>
    own.slice(0, requestsPerNode).map((_, first) => own.filter((_row, at) => at % requestsPerNode === first)),
  );
  const measured = new Map<T, T>();
  const measure = async (batch: readonly T[]): Promise<void> => {
    const nodeId = asId<NodeId>(batch[0]!.NodeID);
    const { sizes } = await volumeHosts.request(
      nodeId,
      'measure',
      { names: batch.map(nameOf) },
      { timeoutMs },
    );
    for (const row of batch) {
      const size = sizes.find(({ name }) => name === nameOf(row));
      if (size) measured.set(row, { ...row, Size: size.bytes, ChangedAt: size.changedAt });
    }
  };
  // This outer timeout is needed because a request's own timeout excludes the wait for the node's stream or for the leader.
  await within(clock, timeoutMs, Promise.allSettled(batches.map(measure)));
  return rows.map((row) => measured.get(row) ?? row);
}
