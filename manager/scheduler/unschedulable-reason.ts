import { counted, plural } from '../../proto/syntax/wording.ts';
import type { NodeFilter } from './filter-types.ts';
import type { NodeEntry } from './node-table.ts';

/** Returns why no node is suitable for the task, or undefined when a node is suitable. */
export function unschedulableReason(
  entries: readonly NodeEntry[],
  filters: readonly NodeFilter[],
): string | undefined {
  if (entries.length === 0) return 'no suitable node (the cluster has no nodes)';
  const failures = new Map<NodeFilter, NodeEntry[]>(filters.map((filter) => [filter, []]));
  for (const entry of entries) {
    const failed = filters.find((filter) => !filter.passes(entry));
    if (!failed) return undefined;
    failures.get(failed)!.push(entry);
  }
  const reasons = [...failures]
    .filter(([, failed]) => failed.length > 0)
    .flatMap(([filter, failed]) => filter.explain(failed, entries.length));
  return `no suitable node (${reasons.join('; ')})`;
}

/** Returns the explanation of the first filter that a node fails, or undefined if the node passes all filters. */
export function refusalOf(entry: NodeEntry, filters: readonly NodeFilter[]): string | undefined {
  const failed = filters.find((filter) => !filter.passes(entry));
  return failed?.explain([entry], 1).join('; ');
}

export function nodes(count: number): string {
  return counted(count, 'node');
}

/** Returns "1 node has" or "3 nodes have". */
export function nodesHave({ length }: readonly NodeEntry[]): string {
  return `${nodes(length)} ${plural(length, 'has', 'have')}`;
}

/** What a node without shoald "has". */
export const stockAgent = "Docker's own agent";
