/**
 * Lists and removes volume copies other than a recorded volume's current data.
 */
import type { Router } from 'express';
import type { RemoveResponse } from '../../../../proto/api/volumes.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import type { ClusterNode } from '../../../../proto/objects/objects.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';
import { operationOfStaging } from '../../../../proto/volumes/copy-names.ts';
import { stackOfVolume } from '../../../model/access/ownership.ts';
import type { View } from '../../../model/view.ts';
import { volumeNamed } from '../../../model/volumes/claims.ts';
import { copyOn } from '../../../model/volumes/copies.ts';
import { newRemovedVolume } from '../../../model/volumes/records.ts';
import type { ApiHost } from '../../api-host.ts';
import { lookupNode } from '../../http/lookup.ts';
import { commit, idMaker, managedCluster, pathParameter, strictFlag } from '../../http/request.ts';
import { streamList } from '../../http/response-stream.ts';
import { otherCopies, otherCopy } from './copy-listing.ts';
import { requireNoOperation } from './volume-lookup.ts';
import { listLimitMs, withSizes } from './volume-sizes.ts';

const removalWaitMs = 300_000;

export function addCopyHandlers(router: Router, host: ApiHost): void {
  router.get('/swarm/volume-copies', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const copies = otherCopies(cluster.store);
    const hasSizes = strictFlag(request, 'size');
    await streamList(
      response,
      hasSizes ? await withSizes(cluster, host.clock, copies, ({ Name }) => Name, listLimitMs) : copies,
    );
  });
  router.delete('/swarm/volumes/:name/copies/:node', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const { store, volumeHosts } = cluster;
    const name = pathParameter(request, 'name');
    const node = lookupNode(cluster, pathParameter(request, 'node'));
    const { IsNodeDown, Node, Status, Path } = removableCopy(store, node, name, strictFlag(request, 'force'));
    if (!IsNodeDown) await volumeHosts.request(node.ID, 'remove', { name }, { timeoutMs: removalWaitMs });
    else if (Status === 'unused' && !Path) {
      const object = newRemovedVolume(idMaker(host)(), name, stackOfVolume(store, name), [node]);
      await commit(cluster, [{ op: 'create', kind: 'removedVolume', object }]);
    }
    const ofVolume = IsNodeDown ? [unusedCopyWarning('the data', name, Node)] : [];
    const Warnings = Path
      ? [`the directory ${Path} stays on ${Node}, because the cluster never deletes host directories`]
      : ofVolume;
    response.json({ Warnings } satisfies RemoveResponse);
  });
}

export function unusedCopyWarning(what: string, name: string, node: string): string {
  return `${what} of volume ${name} stays on node ${node}, and is not used again. To delete it, run \`${shoal} volume rm --node ${node} ${name}\` while that node is up`;
}

function removableCopy(view: View, node: ClusterNode, name: string, isForced: boolean) {
  const [copy, volume, host] = [copyOn(node, name), volumeNamed(view, name), nodeName(node)];
  if (!copy) throw new ShoalError('not-found', `node ${host} has no copy of volume ${name}`);
  const refuse = (reason: string): never => {
    throw new ShoalError('failed-precondition', `the copy of volume ${name} on node ${host} ${reason}`);
  };
  if (volume?.NodeID === node.ID)
    refuse(`is the volume's current data. To remove the volume, run \`${shoal} volume rm ${name}\``);
  if (volume?.Pair?.Secondary === node.ID)
    refuse(
      `is the volume's second copy. To keep only one, run \`${shoal} volume update ${name} --copies 1\``,
    );
  if (volume) requireNoOperation(volume);
  if (operationOfStaging(name) !== undefined) refuse('is removed when the operation that uses it ends');
  const other = otherCopy(view, node, copy);
  if (other.Status === 'in-use') refuse('is in use. Remove the services or their mounts first');
  if (other.IsNodeDown && !(isForced && ['unused', 'removed'].includes(other.Status)))
    refuse("can't be removed while that node is down");
  if (other.IsLastResort && !isForced)
    refuse(
      "may be the only data left, because the volume's current data is not available. Add --force to remove it anyway",
    );
  return other;
}
