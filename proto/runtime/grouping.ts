/** Puts items into groups, by key or by size. Node 20 has no Map.groupBy. */

/** Groups items by key. The groups are ordered by the first appearance of their key. */
export function groupBy<Item, Key>(items: Iterable<Item>, keyOf: (item: Item) => Key): Map<Key, Item[]> {
  const groups = new Map<Key, Item[]>();
  for (const item of items) addTo(groups, keyOf(item), item);
  return groups;
}

export function addTo<Key, Item>(groups: Map<Key, Item[]>, key: Key, item: Item): void {
  const group = groups.get(key);
  if (group) group.push(item);
  else groups.set(key, [item]);
}

/**
 * Splits `items` into consecutive groups that each stay within `limit`, unless a single item exceeds it. The first group begins
 * with `first`.
 */
export function groupBySize<Item>(
  items: readonly Item[],
  sizeOf: (item: Item) => number,
  limit: number,
  first: readonly Item[] = [],
): Item[][] {
  const groups = [[...first]];
  let size = first.reduce((sum, item) => sum + sizeOf(item), 0);
  for (const item of items) {
    const added = sizeOf(item);
    if (size + added > limit && groups.at(-1)!.length > 0) {
      groups.push([]);
      size = 0;
    }
    groups.at(-1)!.push(item);
    size += added;
  }
  return groups;
}
