/** What a caller who is no admin sees of objects and events. */
import { type Caller, userRoles } from '../../../proto/objects/access.ts';
import { stackLabel } from '../../../proto/objects/objects.ts';
import type { ClusterEvent } from '../store-event.ts';
import { type Kind, nameOf, type ObjectOf, tables } from '../tables.ts';
import type { View } from '../view.ts';
import { grantFor, hasStack, stackOf } from './ownership.ts';

/** The object as the caller may see it; undefined: not at all. */
export function visibleObject<K extends Kind>(
  view: View,
  caller: Caller,
  kind: K,
  object: ObjectOf[K],
): ObjectOf[K] | undefined {
  const { isShared, redacted } = tables[kind].access;
  if (!isShared?.(object) && !isVisible(caller, kind, nameOf(kind, object), stackOf(view, kind, object)))
    return undefined;
  return redacted ? redacted(object, caller.Role, view) : object;
}

export function isVisibleEvent(caller: Caller, { type, attributes, labels }: ClusterEvent): boolean {
  return isVisible(caller, type, attributes.name, labels[stackLabel]);
}

function isVisible(caller: Caller, kind: Kind, name: string | undefined, stack: string | undefined): boolean {
  const { seenBy, stackOf: hasStacks } = tables[kind].access;
  if (userRoles.indexOf(caller.Role) < userRoles.indexOf(seenBy)) return false;
  return !hasStacks || hasStack(caller, stack) || caller.Grants.includes(grantFor(kind, name ?? ''));
}
