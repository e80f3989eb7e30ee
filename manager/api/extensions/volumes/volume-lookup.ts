/** Finds the volume that a request names. Beginnings of ids are not accepted, because they could be new names. */
import type { Request } from 'express';
import { asId, type VolumeId } from '../../../../proto/objects/ids.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import type { Volume } from '../../../../proto/objects/objects.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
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
