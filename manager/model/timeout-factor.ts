import type { View } from './view.ts';

const nodesPerStep = 1_000;
/** With this factor, two Raft heartbeats still fit into the election timeout of a manager that uses the default timeouts. */
const maxFactor = 5;

/**
 * Returns the factor by which managers and agents extend their timeouts. In a large cluster, one operation on the leader can take a second. A needless
 * election or reconnection then adds load, which causes more timeouts.
 */
export function timeoutFactorOf(view: Pick<View, 'count'>): number {
  return Math.max(1, Math.min(maxFactor, Math.floor(view.count('node') / nodesPerStep)));
}
