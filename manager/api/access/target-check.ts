/**
 * Checks the object that a path names. Pure. Without this, another stack's object would be reported as missing, and
 * a plan would say whether a guess equals its spec.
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

/** Why the caller has no access to the object `name` of `resource`, the path's first part. */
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
  // The route reports names that are unknown or ambiguous.
  if (!kind || !object || another) return undefined;
  const stack = stackOf(view, kind, object);
  if (isRead ? visibleObject(view, caller, kind, object) : hasStack(caller, stack)) return undefined;
  const found = nameOf(kind, object as never) ?? object.ID;
  // The docker CLI reads the external objects of a stack before it deploys it.
  const canShare = isRead && caller.Role === 'deploy' && kind !== 'service' && kind !== 'task';
  return outsideOfStacks(caller, `${kind} ${found}`, stack, canShare ? grantFor(kind, found) : undefined);
}

/** Names without a record are checked too, because nodes may have data under them. */
function refusalOfVolume(view: View, caller: Caller, input: string, isRead: boolean): string | undefined {
  const name = view.get('volume', asId<VolumeId>(input))?.Spec.Name ?? input;
  if (isRead ? seesVolume(view, caller, name) : hasStack(caller, stackOfVolume(view, name)))
    return isRead ? undefined : missingGrant(caller, `volume ${name}`, directoryNeeds(name));
  // For another stack's name, the refusal is the same whether or not the volume exists.
  const named = stackOfName(view, input);
  return outsideOfStacks(
    caller,
    `volume ${input}`,
    hasStack(caller, named) ? stackOfVolume(view, name) : named,
  );
}
