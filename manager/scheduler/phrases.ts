/** Phrases for the scheduler's explanations. */
import { engineIdLabel } from '../../proto/objects/node-labels.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';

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
