/** Explains for users why tasks wait. Each node is counted under the first filter that it fails. */
import { engineIdLabel } from '../../proto/objects/node-labels.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import type { NodeFilter } from './filter-types.ts';
import type { NodeEntry } from './node-table.ts';

/** Why no node is suitable for the task; undefined when one is. */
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

/** Why the given node of a task can't run it; undefined when it can. */
export function rejectionReason(entry: NodeEntry, filters: readonly NodeFilter[]): string | undefined {
  const refusal = refusalOf(entry, filters);
  return refusal && `${nameOf(entry)} cannot take it (${refusal})`;
}

/** The explanation of the first filter that a node fails; undefined when it passes all. */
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
  return `node ${entry.node.Description.Hostname || entry.id}`;
}

export function nodes(count: number): string {
  return count === 1 ? '1 node' : `${count} nodes`;
}

/** The verb for this number of nodes. */
export function hasOrHave(count: number): string {
  return count === 1 ? 'has' : 'have';
}

/** Why a node's agent lacks a capability, as the object of hasOrHave. */
export function whyUnable({ Description }: ClusterNode): string {
  return Description.Engine.Labels[engineIdLabel] === undefined
    ? "Docker's own agent"
    : 'an older shoald without this feature: upgrade shoald there';
}
