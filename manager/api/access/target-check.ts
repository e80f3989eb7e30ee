/**
 * Checks the caller's access to the object in a request's path. Pure. Without this check, another stack's object would be reported as missing, and a
 * caller could use plans to test guesses of that object's spec.
 */

import type { Caller } from '../../../proto/objects/access.ts';
import { asId, type VolumeId } from '../../../proto/objects/ids.ts';
import { missingGrant } from '../../model/access/change-rights.ts';
import {
  grantFor,
  hasStack,
  outsideOfStacks,
  stackOf,
  stackOfName,
  stackOfVolume,
} from '../../model/access/ownership.ts';
import { seesVolume, visibleObject } from '../../model/access/visibility.ts';
import { directoryNeeds } from '../../model/access/volume-rights.ts';
import { type Kind, nameOf } from '../../model/tables.ts';
import type { View } from '../../model/view.ts';
import { search } from '../http/lookup.ts';

const kindOfResource: Readonly<Record<string, Kind>> = {
  services: 'service',
  tasks: 'task',
  containers: 'task',
  networks: 'network',
  secrets: 'secret',
  configs: 'config',
};

/** Returns why the caller may not access the object `name`. `resource` is the first segment of the request path. */
export function refusalOfTarget(
  view: View,
  caller: Caller,
  { resource, name, isRead }: { resource: string; name: string; isRead: boolean },
): string | undefined {
  if (resource === 'stacks')
    return hasStack(caller, name) ? undefined : outsideOfStacks(caller, `stack ${name}`, name);
  if (resource === 'volumes') return refusalOfVolume(view, caller, name, isRead);
  const kind = kindOfResource[resource];
  const [object, another] = kind ? search(view, kind, name) : [];
  // The handler reports names that are unknown or ambiguous.
  if (!kind || !object || another) return undefined;
  const stack = stackOf(view, kind, object);
  if (isRead ? visibleObject(view, caller, kind, object) : hasStack(caller, stack)) return undefined;
  const found = nameOf(kind, object as never) ?? object.ID;
  // The docker CLI needs to read a stack's external objects before it deploys the stack.
  const canShare = isRead && caller.Role === 'deploy' && kind !== 'service' && kind !== 'task';
  return outsideOfStacks(caller, `${kind} ${found}`, stack, canShare ? grantFor(kind, found) : undefined);
}

/** Volume names without a record are checked too, because nodes may have data under those names. */
function refusalOfVolume(view: View, caller: Caller, input: string, isRead: boolean): string | undefined {
  const name = view.get('volume', asId<VolumeId>(input))?.Spec.Name ?? input;
  if (isRead ? seesVolume(view, caller, name) : hasStack(caller, stackOfVolume(view, name)))
    return isRead ? undefined : missingGrant(caller, `volume ${name}`, directoryNeeds(name));
  // If the name belongs to another stack, the refusal must not reveal whether the volume exists.
  const named = stackOfName(view, input);
  return outsideOfStacks(
    caller,
    `volume ${input}`,
    hasStack(caller, named) ? stackOfVolume(view, name) : named,
  );
}
