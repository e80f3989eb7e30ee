import { namedNodes } from '../../../manager/model/named-nodes.ts';
import { clusterProblems } from '../../../manager/problems/cluster-problems.ts';
import { nodeProblems } from '../../../manager/problems/node-problems.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';

/** The problems that a manager lists for these nodes. */
export function problemsOfNodes(nodes: readonly ClusterNode[], nowMs: number) {
  const named = namedNodes(nodes);
  return [...clusterProblems(named, nowMs), ...named.flatMap((one) => nodeProblems(one, named, nowMs))];
}
