/**
 * Chooses nodes for the tasks of one revision. It balances by the nested placement preferences, then by each node's number of tasks of this service,
 * then by each node's total number of tasks. As in SwarmKit, nodes with many recent failures of the revision come last.
 */
import type { Placement } from '../../proto/objects/objects.ts';
import { groupBy } from '../../proto/runtime/grouping.ts';
import type { NodeEntry } from './node-table.ts';

/** The number of failures within five minutes that makes the scheduler avoid a node. */
export const failuresToAvoid = 5;

/** The criteria that rank a node. The first criterion that differs decides. */
interface Candidate {
  readonly entry: NodeEntry;
  readonly failures: number;
  replicas: number;
  tasks: number;
  /** The node's position in the list. It breaks ties, so that equal input gives equal output. */
  readonly order: number;
}

interface Leaf {
  readonly kind: 'leaf';
  /** A binary heap with the best node first. */
  readonly heap: Candidate[];
  replicas: number;
}

interface Branch {
  readonly kind: 'branch';
  readonly children: (Leaf | Branch)[];
  replicas: number;
}

export interface SpreadInput {
  /** All nodes of the cluster. Nodes that accept no more tasks are included, because their tasks count for the balance. */
  readonly entries: readonly NodeEntry[];
  readonly preferences: NonNullable<Placement['Preferences']>;
  /** Whether the node can run tasks of this revision at all. Called once per node. */
  readonly isEligible: (entry: NodeEntry) => boolean;
  /** Whether the node has resources for one more task. Called again after each placement. */
  readonly fits: (entry: NodeEntry) => boolean;
  readonly replicasOn: (entry: NodeEntry) => number;
  readonly failuresOn: (entry: NodeEntry) => number;
}

/** Chooses the best node for each task in turn. */
export class Spread {
  readonly #input: SpreadInput;
  readonly #root: Leaf | Branch;

  constructor(input: SpreadInput) {
    this.#input = input;
    const labels = input.preferences.map((preference) => labelReader(preference.Spread.SpreadDescriptor));
    this.#root = buildTree(input, input.entries, labels);
  }

  /**
   * Chooses the best node for one more task. `place` must count the task before it returns, so that `fits` takes it into account.
   * Returns undefined when no node is suitable; later calls then find no node either.
   */
  next(place: (entry: NodeEntry) => void): NodeEntry | undefined {
    return this.#take(this.#root, place);
  }

  #take(tree: Leaf | Branch, place: (entry: NodeEntry) => void): NodeEntry | undefined {
    if (tree.kind === 'leaf') return this.#takeFromLeaf(tree, place);
    while (tree.children.length > 0) {
      const index = leastLoaded(tree.children);
      const taken = this.#take(tree.children[index]!, place);
      if (taken) {
        tree.replicas += 1;
        return taken;
      }
      tree.children.splice(index, 1);
    }
    return undefined;
  }

  #takeFromLeaf(leaf: Leaf, place: (entry: NodeEntry) => void): NodeEntry | undefined {
    const { heap } = leaf;
    while (heap.length > 0) {
      const best = heap[0]!;
      if (!this.#input.fits(best.entry)) {
        dropFirst(heap);
        continue;
      }
      place(best.entry);
      leaf.replicas += 1;
      best.replicas += 1;
      best.tasks += 1;
      siftDown(heap, 0);
      return best.entry;
    }
    return undefined;
  }
}

/** Builds the tree for `entries`. Their order breaks ties between nodes. */
function buildTree(
  input: SpreadInput,
  entries: readonly NodeEntry[],
  labels: readonly LabelReader[],
): Leaf | Branch {
  const [labelOf, ...rest] = labels;
  if (labelOf === undefined) return buildLeaf(input, entries);
  const groups = groupBy(entries, labelOf);
  const values = [...groups.keys()].sort();
  const children = values.map((value) => buildTree(input, groups.get(value)!, rest));
  return { kind: 'branch', children, replicas: children.reduce((sum, child) => sum + child.replicas, 0) };
}

function buildLeaf(input: SpreadInput, entries: readonly NodeEntry[]): Leaf {
  const heap: Candidate[] = [];
  let total = 0;
  for (let order = 0; order < entries.length; order += 1) {
    const entry = entries[order]!;
    const replicas = input.replicasOn(entry);
    total += replicas;
    if (!input.isEligible(entry) || !input.fits(entry)) continue;
    heap.push({ entry, failures: input.failuresOn(entry), replicas, tasks: entry.activeTasks, order });
  }
  for (let index = (heap.length >> 1) - 1; index >= 0; index -= 1) siftDown(heap, index);
  return { kind: 'leaf', heap, replicas: total };
}

type LabelReader = (entry: NodeEntry) => string;

/** A function that reads `node.labels.x` or `engine.labels.x` of a node. Nodes without the label form one group. */
export function labelReader(descriptor: string): LabelReader {
  const [, scope, name] = /^(node|engine)\.labels\.(.+)$/i.exec(descriptor) ?? [];
  if (scope === undefined || name === undefined) return () => '';
  const isNodeLabel = scope.toLowerCase() === 'node';
  return ({ node }) => {
    const labels = isNodeLabel ? node.Spec.Labels : node.Description.Engine.Labels;
    return Object.hasOwn(labels, name) ? labels[name]! : '';
  };
}

function leastLoaded(children: readonly (Leaf | Branch)[]): number {
  let least = 0;
  for (let index = 1; index < children.length; index += 1) {
    if (children[index]!.replicas < children[least]!.replicas) least = index;
  }
  return least;
}

/** Whether node `a` is a better choice than node `b`. */
function isBetter(a: Candidate, b: Candidate): boolean {
  const avoidA = a.failures >= failuresToAvoid ? a.failures : 0;
  const avoidB = b.failures >= failuresToAvoid ? b.failures : 0;
  if (avoidA !== avoidB) return avoidA < avoidB;
  if (a.replicas !== b.replicas) return a.replicas < b.replicas;
  if (a.tasks !== b.tasks) return a.tasks < b.tasks;
  return a.order < b.order;
}

function dropFirst(heap: Candidate[]): void {
  const last = heap.pop()!;
  if (heap.length === 0) return;
  heap[0] = last;
  siftDown(heap, 0);
}

function siftDown(heap: Candidate[], start: number): void {
  let index = start;
  for (;;) {
    let best = index;
    for (const child of [2 * index + 1, 2 * index + 2]) {
      if (child < heap.length && isBetter(heap[child]!, heap[best]!)) best = child;
    }
    if (best === index) return;
    const moved = heap[index]!;
    heap[index] = heap[best]!;
    heap[best] = moved;
    index = best;
  }
}
