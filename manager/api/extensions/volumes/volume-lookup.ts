/** Reads and checks requests about volumes. */

import type { Request } from 'express';
import type * as z from 'zod';
import { asId, type VolumeId } from '../../../../proto/objects/ids.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import type { Volume } from '../../../../proto/objects/objects.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';
import { missingGrant } from '../../../model/access/change-rights.ts';
import { directoryNeeds } from '../../../model/access/volume-rights.ts';
import type { View } from '../../../model/view.ts';
import { volumeNamed } from '../../../model/volumes/claims.ts';
import { isExternal, nodesWithData } from '../../../model/volumes/copies.ts';
import { filteredStore } from '../../access/filtered-store.ts';
import type { ManagedCluster } from '../../api-host.ts';
import { scopeOf } from '../../http/request.ts';

/** Returns the name of the volume with the id `input`, or `input` itself if no volume has that id. */
export function volumeNameOf(view: View, input: string): string {
  return view.get('volume', asId<VolumeId>(input))?.Spec.Name ?? input;
}

/** Finds a volume record by name or id. Throws 'not-found'. Id prefixes are not accepted, because they could be the names of new volumes. */
export function lookupVolume(view: View, input: string): Volume {
  const volume = volumeNamed(view, volumeNameOf(view, input));
  if (volume) return volume;
  const nodes = nodesWithData(view, input).map(nodeName).sort();
  const remedy = isExternal(view, input)
    ? `Its options put its data elsewhere. \`${shoal} volume ls\` lists a directory of a node under its own name; for the volume itself, use \`docker volume\` there`
    : `Record it with \`${shoal} volume assign ${input} ${nodes.length === 1 ? nodes[0] : 'NODE'}\`, or use \`docker volume\` there`;
  const hint =
    nodes.length === 0
      ? ` (\`${shoal} volume ls\` lists the volumes; a stack’s volumes are named STACK_NAME)`
      : ` in the cluster's records, but it exists on the engine of ${nodes.join(', ')}. ${remedy}`;
  throw new ShoalError('not-found', `volume ${input} not found${hint}`);
}

/** Throws 'conflict' while the volume has an operation. */
export function requireNoOperation({ Spec, Operation }: Volume): void {
  if (!Operation) return;
  const cancel = Operation.IsCommitted ? '' : `, or end it with \`${shoal} volume cancel ${Spec.Name}\``;
  throw new ShoalError(
    'conflict',
    `volume ${Spec.Name} is ${Operation.Description}; try again when the operation has finished (\`${shoal} volume inspect --pretty ${Spec.Name}\`)${cancel}`,
  );
}

/** Returns the store filtered for the caller. Decisions use all objects, but messages must not name other stacks' objects. */
export function visibleStore({ store }: ManagedCluster, request: Request): View {
  return filteredStore(store, scopeOf(request).caller, 'reading');
}

/**
 * Throws unless the caller has named each host directory among `names` and may replace or move it. `otherwise` is an alternative that the error message
 * suggests.
 */
export function requireNamedDirectories(
  view: View,
  request: Request,
  { names, named }: Record<'names' | 'named', readonly string[]>,
  otherwise = '',
): void {
  const scope = scopeOf(request);
  const refusal = names
    .map((name) => missingGrant(scope.caller, `volume ${name}`, directoryNeeds(name)))
    .find(Boolean);
  if (scope.caller.Role !== 'admin') scope.require(refusal);
  const stranger = named.find((name) => !names.includes(name));
  if (stranger !== undefined)
    throw new ShoalError(
      'invalid-argument',
      `volume ${stranger} is not among the affected volumes (${names.join(', ')}): leave out --with ${stranger}`,
    );
  const unnamed = names.filter((name) => volumeNamed(view, name)?.Path && !named.includes(name));
  if (unnamed.length === 0) return;
  const paths = unnamed.map((name) => volumeNamed(view, name)?.Path).join(', ');
  refuse(
    `volume ${named[0]} is used together with ${paths} on its node, and you must name each directory that the command changes. Add ${unnamed.map((name) => `--with ${name}`).join(' ')}${otherwise}`,
  );
}

/** Throws `usage` unless the body fits `schema`. A body without fields, such as `null`, gets the schema's defaults. */
export function parseBody<T>(schema: z.ZodType<T>, body: unknown, usage: string): T {
  const parsed = schema.safeParse({ ...(body as object) });
  if (parsed.success) return parsed.data;
  throw new ShoalError('invalid-argument', usage);
}

export function refuse(message: string): never {
  throw new ShoalError('failed-precondition', message);
}
