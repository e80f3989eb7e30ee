/** Which stack an object or a name belongs to, and whether that is one of a user's. */

import type { Caller } from '../../../proto/objects/access.ts';
import { stackLabel } from '../../../proto/objects/objects.ts';
import { withoutOldCopySuffix } from '../../../proto/volumes/copy-names.ts';
import { withoutNumber } from '../services/config-secret-versions.ts';
import { type Kind, type ObjectOf, tables } from '../tables.ts';
import type { View } from '../view.ts';
import { volumeNamed } from '../volumes/claims.ts';
import { copyOn } from '../volumes/copies.ts';
import { usersOf } from '../volumes/users.ts';
import { findUser } from './users.ts';

/** The stack of an object; undefined outside of stacks. */
export function stackOf<K extends Kind>(view: View, kind: K, object: ObjectOf[K]): string | undefined {
  const { access } = tables[kind];
  return access.stackOf ? access.stackOf(object, view) : undefined;
}

export function hasStack({ Stacks }: Caller, stack: string | undefined): boolean {
  return Stacks.length === 0 || (stack !== undefined && Stacks.includes(stack));
}

/** The grant that shares an object, with all of its versions. */
export function grantFor(kind: string, name: string): string {
  return `${kind}:${withoutNumber(name)}`;
}

/**
 * The stack that a name such as `shop_db` is reserved for, among those that exist or are some user's. `shop_eu_db`
 * is of `shop_eu` if there is such a stack, else of `shop`.
 */
export function stackOfName(view: View, name: string): string | undefined {
  for (let end = name.lastIndexOf('_'); end > 0; end = name.lastIndexOf('_', end - 1)) {
    const stack = name.slice(0, end);
    const isKnown =
      findUser(view, 'stack', stack) !== undefined || view.find('service', 'stack', stack).length > 0;
    if (isKnown) return stack;
  }
  return undefined;
}

/**
 * The stack of the volume with a name. Without a record, it is the stack that a node created it for, the stack that
 * the name is reserved for, or else that of the first service that mounts it.
 */
export function stackOfVolume(view: View, name: string): string | undefined {
  const volume = volumeNamed(view, name) ?? volumeNamed(view, withoutOldCopySuffix(name));
  if (volume) return stackOf(view, 'volume', volume);
  const [user] = usersOf(view, name);
  const copy = copyOn(view.find('node', 'volume', name)[0], name);
  return copy?.Stack ?? stackOfName(view, name) ?? (user && stackOf(view, 'service', user.service));
}

/** The refusal for `what`, which is of `stack` and not the caller's. `grant` would allow it, if one would. */
export function outsideOfStacks(
  { Name, Stacks }: Caller,
  what: string,
  stack: string | undefined,
  grant?: string,
): string {
  const where =
    what === `stack ${stack}` ? '' : ` (${stack === undefined ? 'in no stack' : `stack ${stack}`})`;
  const own = `${Stacks.length === 1 ? 'stack' : 'stacks'} ${Stacks.join(', ')}`;
  const flag = grant ? `--grant-add ${grant}` : stack && `--stack-add ${stack}`;
  const remedy = flag
    ? `An admin can allow it: shoal user update ${Name} ${flag}`
    : `Objects belong to a stack by a label: create yours with --label ${stackLabel}=${Stacks[0]}`;
  return `user ${Name} has no access to ${what}${where}, only to ${own}. ${remedy}`;
}
