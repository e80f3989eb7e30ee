/** Puts counts and lists of names into the sentences of messages. Pure. */

/** Returns the singular or plural form of a word for `count`, such as `node` or `nodes`. */
export function plural(count: number, one: string, many = `${one}s`): string {
  return count === 1 ? one : many;
}

/** Returns a count with its noun, such as `1 node` or `3 nodes`. */
export function counted(count: number, noun: string): string {
  return `${count} ${plural(count, noun)}`;
}

/** Returns a noun followed by names, such as `node a` or `nodes a, b`. */
export function nounWithNames(noun: string, names: readonly string[]): string {
  return `${plural(names.length, noun)} ${names.join(', ')}`;
}

/** Returns the first `limit` items, followed by an item such as `and 3 more` if there are more. */
export function firstItems(items: readonly string[], limit: number, suffix = ''): string[] {
  if (items.length <= limit) return [...items];
  return [...items.slice(0, limit), `and ${items.length - limit} more${suffix}`];
}

/** Joins names with commas. With more than `limit` names, it lists only the first `shown`, as in `a, b and 5 more`. */
export function shortList(names: readonly string[], shown = 5, limit = shown + 1): string {
  if (names.length <= limit) return names.join(', ');
  return names.slice(0, shown).join(', ') + andMore(names.length - shown);
}

/** Returns a suffix such as ` and 3 more`, or an empty string when `count` is 0. */
export function andMore(count: number): string {
  return count > 0 ? ` and ${count} more` : '';
}

/** Capitalizes the first letter. */
export function capital(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}
