/** Puts items into groups by size. */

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
