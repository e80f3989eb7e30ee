/** Chooses the node names that appear in problems and their remedies. Pure. */
import type { Remedy } from '../../proto/api/problems.ts';
import { nodeName, nodeReference, runsShoald } from '../../proto/objects/node.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';

export interface NamedNode {
  readonly node: ClusterNode;
  /** The name to show in a sentence. */
  readonly name: string;
  /** The name or ID to put into a command. */
  readonly reference: string;
}

/** Adds the id to names that several nodes share, which happens when a host joins again. */
export function namedNodes(nodes: readonly ClusterNode[]): NamedNode[] {
  const byName = Map.groupBy(nodes, nodeName);
  return nodes.map((node) => {
    const name = nodeName(node);
    if (byName.get(name)!.length === 1) return { node, name, reference: nodeReference(node) };
    return { node, name: `${name} (${node.ID})`, reference: node.ID };
  });
}

export function startRemedy(node: ClusterNode): Remedy {
  const Host = nodeName(node);
  const needed = node.Private.Certificate?.NeededReturnWithin;
  if (needed)
    return {
      Text: `unless ${Host} was stolen, allow its late return, and then restart its shoald`,
      Command: `${shoal} swarm update --return-within ${needed}`,
    };
  return {
    Text: `start the host ${Host} or, if only its daemon is stopped`,
    Command: `systemctl start ${node.ManagerStatus || runsShoald(node) ? 'shoald' : 'docker'}`,
    Host,
  };
}
