/** Finds the stack that an object or a name belongs to, and whether that stack is one of a user's stacks. */

import type { Caller } from '../../../proto/objects/access.ts';
import { stackLabel } from '../../../proto/objects/objects.ts';
import {
  entriesForStack,
  exampleStack,
  includesStack,
  longestStackName,
  patternsOfStack,
} from '../../../proto/objects/stack-patterns.ts';
import { plainShoal } from '../../../proto/syntax/recommended-commands.ts';
import { nounWithNames } from '../../../proto/syntax/wording.ts';
import { withoutOldCopySuffix } from '../../../proto/volumes/copy-names.ts';
import { withoutNumber } from '../services/config-secret-versions.ts';
import { type Kind, nameOf, type ObjectOf, tables } from '../tables.ts';
import type { View } from '../view.ts';
import { volumeNamed } from '../volumes/claims.ts';
import { copyOn } from '../volumes/copies.ts';
import { usersOf } from '../volumes/users.ts';
import { clusterUseOfSecret, clusterUseOfStack } from './cluster-secrets.ts';
import { findUser } from './users.ts';

/** The stack of an object; undefined outside of stacks. */
export function stackOf<K extends Kind>(view: View, kind: K, object: ObjectOf[K]): string | undefined {
  const use = kind === 'secret' && clusterUseOfSecret(view, nameOf(kind, object) ?? '');
  if (use) return use.stack;
  const { access } = tables[kind];
  return access.stackOf ? access.stackOf(object, view) : undefined;
}

export function hasStack({ Role, Stacks }: Caller, stack: string | undefined): boolean {
  if (clusterUseOfStack(stack)) return Role === 'admin';
  return includesStack(Stacks, stack);
}

/** Returns the grant that gives access to all versions of an object. */
export function grantFor(kind: string, name: string): string {
  return `${kind}:${withoutNumber(name)}`;
}

/**
 * Returns the stack for which a name such as `shop_db` is reserved. Only stacks that exist or are assigned to a user count.
 * `shop_eu_db` belongs to `shop_eu` if there is such a stack, and otherwise to `shop`.
 */
export function stackOfName(view: View, name: string): string | undefined {
  for (let end = name.lastIndexOf('_', longestStackName); end > 0; end = name.lastIndexOf('_', end - 1)) {
    const stack = name.slice(0, end);
    const isKnown =
      entriesForStack(stack).some((entry) => findUser(view, 'stack', entry)) ||
      view.find('service', 'stack', stack).length > 0;
    if (isKnown) return stack;
  }
  return undefined;
}

/**
 * Returns the stack that owns the named volume. Without a volume record, the first match wins: the stack that a node created the volume for, the stack
 * that reserves the name, or the stack of the first service that mounts the volume.
 */
export function stackOfVolume(view: View, name: string): string | undefined {
  const volume = volumeNamed(view, name) ?? volumeNamed(view, withoutOldCopySuffix(name));
  if (volume) return stackOf(view, 'volume', volume);
  const copy = copyOn(view.find('node', 'volume', name)[0], name);
  if (copy?.Stack !== undefined) return copy.Stack;
  const named = stackOfName(view, name);
  const mounting = usersOf(view, name).map(({ service }) => stackOf(view, 'service', service));
  if (named === undefined) return mounting[0];
  // A pattern reserves names that no admin has chosen, so it must not take a volume from the stack that mounts it.
  const isOfPattern = patternsOfStack(named).some((pattern) => findUser(view, 'stack', pattern));
  return isOfPattern && mounting.length > 0 && !mounting.includes(named) ? mounting[0] : named;
}

/** Returns the error for a caller who accesses `what` in another `stack`. `grant` names a grant that would allow the access. */
export function outsideOfStacks(
  { Name, Stacks }: Caller,
  what: string,
  stack: string | undefined,
  grant?: string,
): string {
  const use = clusterUseOfStack(stack);
  if (use) return `user ${Name} has no access to ${what}, because ${use.purpose} needs the role admin`;
  const where =
    what === `stack ${stack}` ? '' : ` (${stack === undefined ? 'in no stack' : `stack ${stack}`})`;
  const own = nounWithNames('stack', Stacks);
  const flag = grant ? `--grant-add ${grant}` : stack && `--stack-add ${stack}`;
  const remedy = flag
    ? `An admin can allow it: ${plainShoal} user update ${Name} ${flag}`
    : `Objects belong to a stack by a label: create yours with --label ${stackLabel}=${exampleStack(Stacks[0]!)}`;
  return `user ${Name} has no access to ${what}${where}, only to ${own}. ${remedy}`;
}
