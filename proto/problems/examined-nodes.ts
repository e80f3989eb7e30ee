/** Nodes as the rules for problems take them: from the store, or from the API of a daemon of 0.2.0. Pure. */
import type { ListedNode } from '../api/docker.ts';
import { nodeName } from '../objects/node.ts';
import { engineIdLabel } from '../objects/node-labels.ts';
import type { ClusterNode } from '../objects/objects.ts';
import { groupBy } from '../runtime/grouping.ts';

export type ExaminedNode = ListedNode & Partial<Pick<ClusterNode, 'Private'>>;

export interface NamedNode {
  readonly node: ExaminedNode;
  /** For texts. */
  readonly name: string;
  /** For commands. */
  readonly reference: string;
}

/** A host that has joined again has two nodes of its name. */
export function namedNodes(nodes: readonly ExaminedNode[]): NamedNode[] {
  const byName = groupBy(nodes, nodeName);
  return nodes.map((node) => {
    const name = nodeName(node);
    if (byName.get(name)!.length === 1) return { node, name, reference: isPlainWord(name) ? name : node.ID };
    return { node, name: `${name} (${node.ID})`, reference: node.ID };
  });
}

/** A node chooses its own name, and users paste commands into a shell. */
function isPlainWord(name: string): boolean {
  return /^\w[\w.-]*$/.test(name);
}

/** Whether it runs shoald, and is no stock engine. */
export function isOurs({ Description }: ExaminedNode): boolean {
  return Description.Engine.Labels?.[engineIdLabel] !== undefined;
}
