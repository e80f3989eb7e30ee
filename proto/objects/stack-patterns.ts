/**
 * Decides which stacks a user's list of names and patterns includes. Pure.
 *
 * The only pattern is `PREFIX-*`. Neither it nor a stack that it matches has an underscore, because an underscore separates a stack's name from the
 * names of its objects: `shop_pr-*` would reserve the volume `pr-1_data` of the stack `shop`. Nor do they have a dot, as the cluster's own stacks do.
 */

/** A user's list has no longer entry. */
export const longestStackName = 255;
const matchableStack = /^[a-zA-Z0-9][a-zA-Z0-9-]*[a-zA-Z0-9]$/;

/** Whether an entry of a user's list is meant as a pattern, valid or not. */
export function isStackPattern(entry: string): boolean {
  return entry.includes('*');
}

/** Returns the patterns that match a stack, the widest first. */
export function patternsOfStack(stack: string): string[] {
  if (stack.length > longestStackName || !matchableStack.test(stack)) return [];
  return [...stack.matchAll(/-/g)].map(({ index }) => `${stack.slice(0, index)}-*`);
}

/** Returns all entries that give a user the stack. A label can have any value, even that of a pattern. */
export function entriesForStack(stack: string): string[] {
  return isStackPattern(stack) ? [] : [stack, ...patternsOfStack(stack)];
}

/** An empty list includes all stacks, and the objects outside of stacks. */
export function includesStack(entries: readonly string[], stack: string | undefined): boolean {
  if (entries.length === 0) return true;
  return stack !== undefined && entriesForStack(stack).some((entry) => entries.includes(entry));
}

/** Returns a stack that the entry includes, for advice and forms. */
export function exampleStack(entry: string): string {
  return entry.replace('*', '1');
}

export function isValidPattern(entry: string): boolean {
  return patternsOfStack(exampleStack(entry)).includes(entry);
}
