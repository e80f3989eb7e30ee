/** Starts moves of volumes, and cancels operations. The leader runs them; clients poll the volume. */

import type { Request, Router } from 'express';
import * as z from 'zod';
import { retryOnConflict } from '../../../../proto/api/conflict-retry.ts';
import type { MovePlan } from '../../../../proto/api/volumes.ts';
import { newId } from '../../../../proto/objects/ids.ts';
import { nodeName, nodeReference } from '../../../../proto/objects/node.ts';
import type { ClusterNode, Volume } from '../../../../proto/objects/objects.ts';
import { pinOf } from '../../../../proto/options/placement-constraint.ts';
import { leavingPinnedNode } from '../../../../proto/problems/remedies.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';
import type { MoveOperation, MoveRequest, StartedOperation } from '../../../../proto/volumes/operations.ts';
import type { View } from '../../../model/view.ts';
import { isSingleFile, ownerName } from '../../../model/volumes/copies.ts';
import { placedSpec, reasonToStay } from '../../../model/volumes/directories.ts';
import {
  hasData,
  refusalOfSource,
  volumesMovedWith,
  volumesOfOperation,
  withOperation,
} from '../../../model/volumes/operations.ts';
import { isSwap } from '../../../model/volumes/pairs.ts';
import { usersOf } from '../../../model/volumes/users.ts';
import type { ApiHost, ManagedCluster } from '../../api-host.ts';
import { lookupNode } from '../../http/lookup.ts';
import { actionPlan, requireShownPlan } from '../../http/plans.ts';
import { commit, jsonBody, managedCluster, pathParameter, strictFlag } from '../../http/request.ts';
import { volumeMove } from './intents.ts';
import {
  lookupVolume,
  parseBody,
  refuse,
  requireNamedDirectories,
  requireNoOperation,
  visibleStore,
} from './volume-lookup.ts';

const shownRefusals = 5;

export function addMoveHandlers(router: Router, host: ApiHost): void {
  router.post('/swarm/volumes/:name/move', async (request, response) => {
    const move = readMoveRequest(jsonBody(request));
    const cluster = await managedCluster(host, request);
    response.json(await retryOnConflict(() => startMove(host, cluster, request, move)));
  });
  router.post('/swarm/volumes/:name/move/plan', async (request, response) => {
    const move = readMoveRequest(jsonBody(request));
    response.json(planMove(await managedCluster(host, request), request, move));
  });
  router.post('/swarm/volumes/:name/cancel', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const { Spec, Operation, Hostname } = lookupVolume(cluster.store, pathParameter(request, 'name'));
    if (!Operation)
      throw new ShoalError(
        'conflict',
        `volume ${Spec.Name} has no operation to cancel; it is on node ${Hostname}`,
      );
    const Volumes = volumesOfOperation(cluster.store, Operation.ID).map((volume) => volume.Spec.Name);
    await cancelOperation(cluster, Operation.ID);
    response.json({ ID: Operation.ID, Volumes, Node: Hostname } satisfies StartedOperation);
  });
}

/** Cancels an operation, unless it has already ended. Throws 'conflict' when it is too late to cancel. */
export function cancelOperation(cluster: ManagedCluster, id: string): Promise<void> {
  return retryOnConflict(async () => {
    const volumes = volumesOfOperation(cluster.store, id);
    const [{ Spec, Operation, Hostname } = {}] = volumes;
    if (!Operation || Operation.IsCancelled) return;
    if (Operation.IsCommitted) {
      throw new ShoalError(
        'conflict',
        `it is too late to cancel: the new data of volume ${Spec?.Name} is already on node ${Hostname}, and only needs to be activated. If that node is lost, remove it with \`${shoal} node rm\`, and then use \`${shoal} volume assign\``,
      );
    }
    await commit(cluster, withOperation(volumes, { ...Operation, IsCancelled: true }));
  });
}

const moveRequest = z.strictObject({
  Node: z.string().default(''),
  Force: z.boolean().default(false),
  With: z.array(z.string()).default([]),
});

function readMoveRequest(body: unknown): MoveRequest {
  return parseBody(
    moveRequest,
    body,
    'the body must be {"Node": NAME or ID, "Force": true or false}, and may have a list "With"',
  );
}

/** Throws if the move would include a host directory, or leave one behind, and the request didn't ask for that. */
function requireWanted(
  view: View,
  request: Request,
  volume: Volume,
  { Node, Force, With = [] }: MoveRequest,
): void {
  const { Name } = volume.Spec;
  const volumes = volumesMovedWith(view, volume);
  const reason = reasonToStay(view, volumes);
  const isOfPin = volumes.some((one) => !hasData(one));
  if (reason && (!Node || (isOfPin && !Force)))
    refuse(
      `volume ${Name} stays on node ${ownerName(view, volume)}, because ${reason}${Node ? '. If the other node has that data too, add --force' : ''}`,
    );
  requireNamedDirectories(view, request, {
    names: volumes.map(({ Spec }) => Spec.Name),
    named: [Name, ...With],
  });
}

function planMove(cluster: ManagedCluster, request: Request, move: MoveRequest): MovePlan {
  const { Node, Force = false } = move;
  const volume = lookupVolume(cluster.store, pathParameter(request, 'name'));
  const volumes = volumesMovedWith(cluster.store, volume);
  const targets = strictFlag(request, 'drain')
    ? cluster.volumeTransfers.drainTargets(volumes)
    : cluster.volumeTransfers.targets(volumes, Force);
  const target = Node ? lookupNode(cluster, Node) : targets.find(({ refusal }) => !refusal)?.node;
  if (target?.ID === volume.NodeID)
    throw new ShoalError('conflict', `volume ${volume.Spec.Name} is already on node ${nodeName(target)}`);
  const plan = actionPlan(volumeMove(visibleStore(cluster, request), volumes, target), () => {
    for (const one of volumes) requireNoOperation(one);
    // Treat the planned target as the user's choice, because the dashboard sends that node in the following move request.
    requireWanted(cluster.store, request, volume, { ...move, Node: target?.ID ?? 'any' });
    requireSources(cluster.store, volumes);
    chooseTarget(cluster.store, targets, target, volume);
  });
  const Targets = targets.map(({ node, refusal }) => ({
    ID: node.ID,
    Name: nodeName(node),
    ...(refusal && { Refusal: refusal }),
  }));
  const Reason = reasonToStay(cluster.store, volumes);
  const Volumes = volumes.map(({ Spec }) => Spec.Name);
  const HasFile = Volumes.some((name) => isSingleFile(cluster.store, name));
  const Stays = Reason && { Reason, Volumes, ...(HasFile && { HasFile }) };
  return { ...plan, ...(target && { NodeID: target.ID }), Targets, ...(Stays && { Stays }) };
}

async function startMove(
  host: ApiHost,
  cluster: ManagedCluster,
  request: Request,
  move: MoveRequest,
): Promise<StartedOperation> {
  const { Node, Force = false } = move;
  const volume = lookupVolume(cluster.store, pathParameter(request, 'name'));
  const volumes = volumesMovedWith(cluster.store, volume);
  const Volumes = volumes.map(({ Spec }) => Spec.Name);
  for (const one of volumes) requireNoOperation(one);
  const wanted = Node ? lookupNode(cluster, Node) : undefined;
  if (wanted?.ID === volume.NodeID) return { ID: '', Volumes, Node: nodeName(wanted) };
  requireWanted(cluster.store, request, volume, move);
  requireSources(cluster.store, volumes);
  const target = chooseTarget(cluster.store, cluster.volumeTransfers.targets(volumes, Force), wanted, volume);
  requireShownPlan(request, () => volumeMove(visibleStore(cluster, request), volumes, target));
  const IsSwap = isSwap(volumes, target.ID);
  const operation: MoveOperation = {
    ID: newId(host.random),
    Kind: IsSwap ? 'swap' : 'move',
    StartedAt: new Date(host.clock.now()).toISOString(),
    Description: `being moved to node ${nodeName(target)}`,
    Source: volume.NodeID,
    Target: target.ID,
    Step: 'prepare',
    Progress: { Text: 'checking the nodes' },
    ...(Force && { Force }),
  };
  await commit(cluster, withOperation(volumes, operation));
  const Paths = volumes.flatMap(({ Path }) => Path ?? []);
  return {
    ID: operation.ID,
    Volumes,
    Node: nodeName(target),
    ...(Paths.length > 0 && { Paths }),
    ...(IsSwap && { IsSwap }),
  };
}

/** Throws unless the data of all volumes can be read. */
export function requireSources(view: View, volumes: readonly Volume[]): void {
  for (const volume of volumes.filter(hasData)) {
    const refusal = refusalOfSource(view, volume);
    if (!refusal) continue;
    const wayOut =
      view.get('node', volume.NodeID)?.Status.State === 'down'
        ? `. Start the node, or see "${shoal} volume inspect --pretty ${volume.Spec.Name}" for how to continue without it`
        : '';
    refuse(refusal + wayOut);
  }
}

function chooseTarget(
  view: View,
  targets: ReturnType<ManagedCluster['volumeTransfers']['targets']>,
  wanted: ClusterNode | undefined,
  { Spec }: Volume,
): ClusterNode {
  const candidates = targets.filter(({ node }) => !wanted || node.ID === wanted.ID);
  const suitable = candidates.find(({ refusal }) => refusal === undefined);
  if (suitable) return suitable.node;
  const reasons = [...new Set(candidates.map(({ refusal }) => refusal))].slice(0, shownRefusals);
  const refused = candidates.map(({ node }) => node);
  const inactive = refused.find((node) => node.Spec.Availability !== 'active');
  const down = refused.find((node) => node.Status.State === 'down');
  const other = targets.find(({ refusal }) => refusal === undefined)?.node;
  const isPinned = usersOf(view, Spec.Name).some(({ service }) =>
    pinOf(placedSpec(view, service.ID, service.Spec)),
  );
  const ways = [
    isPinned && leavingPinnedNode,
    other && `choose node ${nodeName(other)}`,
    inactive && `run "${shoal} node update --availability active ${nodeReference(inactive)}"`,
    down && `start node ${nodeName(down)}`,
  ].filter(Boolean);
  const wayOut = ways.length > 0 ? `. To move it, ${ways.join(', or ')}` : '';
  refuse(
    `volume ${Spec.Name} can't be moved: ${reasons.join('; ') || 'the cluster has no other node'}${wayOut}`,
  );
}
