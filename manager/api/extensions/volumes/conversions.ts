/** Starts conversions between one copy and two. The leader runs them; clients poll the volume. */
import type { Router } from 'express';
import { retryOnConflict } from '../../../../proto/api/conflict-retry.ts';
import { newId } from '../../../../proto/objects/ids.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';
import type { StartedOperation } from '../../../../proto/volumes/operations.ts';
import { ownerName } from '../../../model/volumes/copies.ts';
import { withOperation } from '../../../model/volumes/operations.ts';
import { labelledCopies } from '../../../model/volumes/pairs.ts';
import type { ApiHost } from '../../api-host.ts';
import { commit, jsonBody, managedCluster, pathParameter } from '../../http/request.ts';
import { lookupVolume, requireNoOperation, visibleStore } from './volume-lookup.ts';

export function addConversionHandlers(router: Router, host: ApiHost): void {
  router.post('/swarm/volumes/:name/update', async (request, response) => {
    const { Copies, ...unknown } = (jsonBody(request) ?? {}) as Record<string, unknown>;
    if ((Copies !== 1 && Copies !== 2) || Object.keys(unknown).length > 0)
      throw new ShoalError('invalid-argument', 'the body must be {"Copies": 1 or 2}');
    const cluster = await managedCluster(host, request);
    const { store, volumeTransfers } = cluster;
    const start = async (): Promise<StartedOperation> => {
      const volume = lookupVolume(store, pathParameter(request, 'name'));
      const { Name } = volume.Spec;
      const refuse = (reason: string) =>
        new ShoalError('failed-precondition', `volume ${Name} can't be converted: ${reason}`);
      requireNoOperation(volume);
      const label = labelledCopies(store, Name);
      if (label && label.copies !== Copies) {
        const service =
          visibleStore(cluster, request).get('service', label.service.ID)?.Spec.Name ?? 'of another stack';
        throw refuse(
          `service ${service} asks for ${label.copies} with the label shoal.volume.copies. Change or remove that label. If "${shoal} compose up --volume-copies" has set it, repeat that command with ${Copies}`,
        );
      }
      const { volumes, operation, refusal } = volumeTransfers.conversion(
        volume,
        Copies,
        newId(host.random),
        host.clock.now(),
      );
      const Node = ownerName(store, volume);
      if (volumes.length === 0 && !(Copies === 2 && !volume.Copies && refusal))
        return { ID: '', Volumes: [Name], Node };
      if (refusal) throw refuse(refusal);
      for (const one of volumes) requireNoOperation(one);
      await commit(cluster, withOperation(volumes, operation));
      return { ID: operation.ID, Volumes: volumes.map(({ Spec }) => Spec.Name), Node };
    };
    response.json(await retryOnConflict(start));
  });
}
