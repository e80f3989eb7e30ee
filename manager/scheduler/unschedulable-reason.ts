/** Explains for users why tasks wait. Each node is counted under the first filter that it fails. */

import { nodeName } from '../../proto/objects/node.ts';
import { engineIdLabel } from '../../proto/objects/node-labels.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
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
  return `no suitable node (${explain([...failures], entries.length)})`;
}

/** Returns why a task's preassigned node can't run it, or undefined when the node can. */
export function rejectionReason(entry: NodeEntry, filters: readonly NodeFilter[]): string | undefined {
  const refusal = refusalOf(entry, filters);
  return refusal && `${nameOf(entry)} cannot take it (${refusal})`;
}

/** Returns the explanation of the first filter that a node fails, or undefined if the node passes all filters. */
export function refusalOf(entry: NodeEntry, filters: readonly NodeFilter[]): string | undefined {
  const failed = filters.find((filter) => !filter.passes(entry));
  return failed && explain([[failed, [entry]]], 1);
}

function explain(failures: readonly (readonly [NodeFilter, readonly NodeEntry[]])[], total: number): string {
  return failures
    .filter(([, entries]) => entries.length > 0)
    .flatMap(([filter, entries]) => filter.explain(entries, total))
    .join('; ');
}

function nameOf(entry: NodeEntry): string {
  return `node ${nodeName(entry.node)}`;
}

export function nodes(count: number): string {
  return counted(count, 'node');
}

/** Returns "has" or "have" for this number of nodes. */
export function hasOrHave(count: number): string {
  return plural(count, 'has', 'have');
}

/** Describes why a node's agent lacks a capability, as a phrase that follows "has" or "have". */
export function whyUnable({ Description }: ClusterNode): string {
  return Description.Engine.Labels[engineIdLabel] === undefined
    ? "Docker's own agent"
    : 'an older shoald without this feature: upgrade shoald there';
}
