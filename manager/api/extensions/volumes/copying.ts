/** Starts a copy of one volume's data into another volume. The leader runs it; clients poll the volume that gets the data. */

import type { Router } from 'express';
import * as z from 'zod';
import { retryOnConflict } from '../../../../proto/api/conflict-retry.ts';
import type { VolumeId } from '../../../../proto/objects/ids.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import { parseMaxPause } from '../../../../proto/options/option-values.ts';
import { messageOf, ShoalError } from '../../../../proto/runtime/errors.ts';
import type { CopyRequest, StartedOperation } from '../../../../proto/volumes/operations.ts';
import { refusalOfTarget } from '../../access/target-check.ts';
import type { ApiHost } from '../../api-host.ts';
import { lookupNode } from '../../http/lookup.ts';
import { commit, idMaker, jsonBody, managedCluster, pathParameter, scopeOf } from '../../http/request.ts';
import { copyChange } from './archive-plan.ts';
import { lookupVolume, parseBody, volumeNameOf } from './volume-lookup.ts';

const copyRequest = z.strictObject({
  To: z.string().min(1),
  Node: z.string().optional(),
  Force: z.boolean().optional(),
  MaxPause: z.string().optional(),
}) satisfies z.ZodType<CopyRequest>;

/** The caller's right to the volume in the path is checked before any handler. The other volume needs the same right. */
export function addCopyingHandlers(router: Router, host: ApiHost): void {
  router.post('/swarm/volumes/:name/copy', async (request, response) => {
    const usage =
      'the body must have the string To, and may have the strings Node and MaxPause, and the boolean Force';
    const { To, Node, Force = false, MaxPause } = parseBody(copyRequest, jsonBody(request), usage);
    const maxPauseMs = MaxPause === undefined ? undefined : readMaxPause(MaxPause);
    const cluster = await managedCluster(host, request);
    const { store } = cluster;
    const scope = scopeOf(request);
    const newId = idMaker(host);
    const start = async (): Promise<StartedOperation> => {
      const from = lookupVolume(store, pathParameter(request, 'name'));
      const name = volumeNameOf(store, To);
      if (scope.caller.Role !== 'admin')
        scope.require(refusalOfTarget(store, scope.caller, { resource: 'volumes', name: To, isRead: false }));
      const node = Node ? lookupNode(cluster, Node) : undefined;
      const ID = newId();
      const options = { node, isForced: Force, maxPauseMs, newId: newId<VolumeId>() };
      const { change, target } = copyChange(store, from, { name, id: ID, now: host.clock.now() }, options);
      await commit(cluster, [change]);
      return { ID, Volumes: [name], Node: nodeName(target) };
    };
    response.json(await retryOnConflict(start));
  });
}

function readMaxPause(text: string): number {
  try {
    return parseMaxPause(text);
  } catch (cause) {
    throw new ShoalError('invalid-argument', `--max-pause ${messageOf(cause)}`, { cause });
  }
}
