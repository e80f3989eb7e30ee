/** Finds the volume that a request names. Beginnings of ids are not accepted, because they could be new names. */

import type { Request } from 'express';
import { asId, type VolumeId } from '../../../../proto/objects/ids.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import type { Volume } from '../../../../proto/objects/objects.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { missingGrant } from '../../../model/access/change-rights.ts';
import { directoryNeeds } from '../../../model/access/volume-rights.ts';
import type { View } from '../../../model/view.ts';
import { volumeNamed } from '../../../model/volumes/claims.ts';
import { nodesWithData } from '../../../model/volumes/copies.ts';
import { filteredStore } from '../../access/filtered-store.ts';
import type { ManagedCluster } from '../../api-host.ts';
import { scopeOf } from '../../http/request.ts';

/** The name of the record with the id `input`; else `input`. */
export function volumeNameOf(view: View, input: string): string {
  return view.get('volume', asId<VolumeId>(input))?.Spec.Name ?? input;
}

/** The record with a name or an id. Throws 'not-found'. */
export function lookupVolume(view: View, input: string): Volume {
  const volume = volumeNamed(view, volumeNameOf(view, input));
  if (volume) return volume;
  const nodes = nodesWithData(view, input).map(nodeName).sort();
  const hint =
    nodes.length === 0
      ? ' (`shoal volume ls` lists them; those of a stack are named STACK_NAME)'
      : ` in the cluster's records, but on the engine of ${nodes.join(', ')}. Record it with \`shoal volume assign ${input} ${nodes.length === 1 ? nodes[0] : 'NODE'}\`, or use \`docker volume\` there`;
  throw new ShoalError('not-found', `volume ${input} not found${hint}`);
}

/** Throws 'conflict' while the volume has an operation. */
export function requireNoOperation({ Spec, Operation }: Volume): void {
  if (!Operation) return;
  throw new ShoalError(
    'conflict',
    `volume ${Spec.Name} is ${Operation.Description}; try again when that has ended (\`shoal volume inspect --pretty ${Spec.Name}\`)`,
  );
}

/** A request that changes something decides with all objects, but its messages must not name those of other stacks. */
export function visibleStore({ store }: ManagedCluster, request: Request): View {
  return filteredStore(store, scopeOf(request).caller, 'reading');
}

/**
 * Throws unless the caller may replace or move the directories of hosts among `names`, and has named each of them.
 * `otherwise`: another way to go on.
 */
export function requireNamedDirectories(
  view: View,
  request: Request,
  {
    names,
    named,
    otherwise = '',
  }: { names: readonly string[]; named: readonly string[]; otherwise?: string },
): void {
  const scope = scopeOf(request);
  const Reason = names
    .map((name) => missingGrant(scope.caller, `volume ${name}`, directoryNeeds(name)))
    .find(Boolean);
  if (Reason && scope.caller.Role !== 'admin') {
    scope.record({ Result: 'refused', Reason });
    throw new ShoalError('permission-denied', Reason);
  }
  const stranger = named.find((name) => !names.includes(name));
  if (stranger !== undefined)
    throw new ShoalError(
      'invalid-argument',
      `volume ${stranger} is not among the affected volumes (${names.join(', ')}): leave out --with ${stranger}`,
    );
  const unnamed = names.filter((name) => volumeNamed(view, name)?.Path && !named.includes(name));
  if (unnamed.length === 0) return;
  const paths = unnamed.map((name) => volumeNamed(view, name)?.Path).join(', ');
  throw new ShoalError(
    'failed-precondition',
    `volume ${named[0]} is used together with ${paths} of its node, and a command has to name each directory that it changes. Add ${unnamed.map((name) => `--with ${name}`).join(' ')}${otherwise}`,
  );
}

export function isNames(value: unknown): value is string[] {
  return Array.isArray(value) && value.every((name) => typeof name === 'string');
}
