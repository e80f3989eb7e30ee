import type { View } from './view.ts';

const nodesPerStep = 1_000;
/** At this maximum, two Raft heartbeats still fit into the election timeout of a manager that doesn't use the factor. */
const maxFactor = 5;

/**
 * Returns the factor by which managers and agents extend their timeouts. In a large cluster, a single step of the leader can take
 * a second, and each needless election or reconnection adds load that causes the next.
 */
export function timeoutFactorOf(view: Pick<View, 'count'>): number {
  return Math.max(1, Math.min(maxFactor, Math.floor(view.count('node') / nodesPerStep)));
}
