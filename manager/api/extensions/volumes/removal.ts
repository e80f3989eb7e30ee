/**
 * DELETE /swarm/volumes/NAME. The leader removes the data and then the record, and no task starts on the volume meanwhile. A service that is deployed at
 * the same time either prevents the removal or gets a new volume.
 */

import type { Router } from 'express';
import { retryOnConflict } from '../../../../proto/api/conflict-retry.ts';
import { type RemoveResponse, userName, type VolumeRemovalPlan } from '../../../../proto/api/volumes.ts';
import { nodeName, runsShoald } from '../../../../proto/objects/node.ts';
import {
  type ClusterNode,
  stackLabel,
  type Volume,
  type VolumeOperation,
} from '../../../../proto/objects/objects.ts';
import { isSlotPin } from '../../../../proto/options/volume-mounts.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { type Clock, within } from '../../../../proto/runtime/runtime.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';
import type { Change } from '../../../model/change.ts';
import type { View } from '../../../model/view.ts';
import { listedUsers, oldCopiesOf } from '../../../model/volume-descriptions.ts';
import { copyOn, isRemovedCopy, nodesWithData, ownerName } from '../../../model/volumes/copies.ts';
import { hasData, withOperation } from '../../../model/volumes/operations.ts';
import { newRemovedVolume } from '../../../model/volumes/records.ts';
import { liveTasksOf, presentUsersOf } from '../../../model/volumes/users.ts';
import type { ApiHost, ApiStore, ManagedCluster } from '../../api-host.ts';
import { actionPlan, requireShownPlan } from '../../http/plans.ts';
import {
  idMaker,
  managedCluster,
  pathParameter,
  strictFlag,
  unrestrictedCluster,
} from '../../http/request.ts';
import { unusedCopyWarning } from './copies.ts';
import { volumeRemoval } from './intents.ts';
import { lookupVolume, refuse, requireNoOperation, visibleStore } from './volume-lookup.ts';

/** This wait is longer than the default stop grace period, so that `volume rm` can directly follow `stack rm`. */
const stopWaitMs = 20_000;
const removalWaitMs = 300_000;

export function addRemovalHandlers(router: Router, host: ApiHost): void {
  router.post('/swarm/volumes/:name/remove/plan', async (request, response) => {
    const isForced = strictFlag(request, 'force');
    const cluster = await managedCluster(host, request);
    const [store, visible] = [cluster.store, visibleStore(cluster, request)];
    const volume = lookupVolume(store, pathParameter(request, 'name'));
    const obstacle = obstacleOf(store, volume);
    const plan = actionPlan(volumeRemoval(visible, volume, obstacle), () =>
      requireOwner(store, requireUnused(store, visible, volume), isForced),
    );
    response.json({
      ...plan,
      DeletesData: hasData(volume) && !volume.Path && !obstacle,
    } satisfies VolumeRemovalPlan);
  });
  router.delete('/swarm/volumes/:name', async (request, response) => {
    const isForced = strictFlag(request, 'force');
    const cluster = await managedCluster(host, request);
    const [store, visible] = [cluster.store, visibleStore(cluster, request)];
    const unused = () => {
      const found = lookupVolume(store, pathParameter(request, 'name'));
      requireShownPlan(request, () => volumeRemoval(visible, found, obstacleOf(store, found)));
      return requireUnused(store, visible, found);
    };
    const volume = unused();
    // Tasks on a down node never report that they have stopped, so the wait ignores them.
    const isSettled = () =>
      obstacleOf(store, volume) !== undefined || liveTasksOf(store, volume).length === 0;
    if (!isSlotPin(volume.Spec.Name)) await until(store, host.clock, stopWaitMs, isSettled);
    response.json(await retryOnConflict(() => remove(host, cluster, unused(), isForced)));
  });
}

/**
 * Removes the record of a volume that a client has just removed from this manager's engine, so that its name can be used again, as in Docker Swarm.
 * A volume with users or with copies elsewhere keeps its record, and is then `missing`.
 */
export async function forgetEngineVolume(host: ApiHost, name: string): Promise<void> {
  const membership = host.membership();
  if (membership.kind !== 'manager') return;
  const { store, nodeId } = membership.cluster;
  const forgettable = () =>
    store
      .find('volume', 'name', name)
      .find(
        ({ NodeID }) =>
          NodeID === nodeId &&
          presentUsersOf(store, name).length === 0 &&
          nodesWithData(store, name).every(({ ID }) => ID === nodeId),
      );
  // Without a quorum, the read barrier would delay the removal of every other volume.
  if (!forgettable()) return;
  await retryOnConflict(async () => {
    const cluster = await unrestrictedCluster(host);
    const volume = forgettable();
    if (volume && !volume.Operation) await remove(host, cluster, volume, false);
  });
}

/** Throws 'in-use' or 'conflict'. The message names only the services in `visible`. */
function requireUnused(view: View, visible: View, volume: Volume): Volume {
  const { Name } = volume.Spec;
  if (presentUsersOf(view, Name).length > 0) {
    const users = listedUsers(visible, Name).map(userName).join(', ') || 'a service of another stack';
    const remedy = isSlotPin(Name)
      ? `To choose another node, run \`${shoal} volume assign ${Name} NODE\``
      : 'Remove the services or their mounts first';
    throw new ShoalError('in-use', `volume ${Name} is in use by ${users}. ${remedy}`);
  }
  // An operation whose node was removed can never finish, so it doesn't block the removal.
  if (view.get('node', volume.NodeID)) requireNoOperation(volume);
  return volume;
}

/** Returns why the volume's node can't remove the data, or undefined if it can. */
function obstacleOf(view: View, { NodeID }: Volume): string | undefined {
  const node = view.get('node', NodeID);
  if (!node) return 'is not in the cluster';
  if (node.Status.State === 'down') return 'is down';
  return runsShoald(node) ? undefined : 'is a stock engine';
}

/** Throws if the owner can't remove the data. For a forced removal, returns the reason instead of throwing. */
function requireOwner(view: View, volume: Volume, isForced: boolean): string | undefined {
  const obstacle = hasData(volume) ? obstacleOf(view, volume) : undefined;
  if (!obstacle || isForced) return obstacle;
  refuse(
    `the data of volume ${volume.Spec.Name} can't be removed, because its node ${ownerName(view, volume)} ${obstacle}. With --force, the cluster forgets the volume and the data stays there`,
  );
}

async function remove(
  host: ApiHost,
  cluster: ManagedCluster,
  volume: Volume,
  isForced: boolean,
): Promise<RemoveResponse> {
  const { store } = cluster;
  const [name, owner] = [volume.Spec.Name, ownerName(store, volume)];
  const obstacle = requireOwner(store, volume, isForced);
  const holders = nodesWithData(store, name);
  const memo = removalMemo(host, store, volume, holders, obstacle !== undefined);
  if (obstacle || isSlotPin(name)) {
    // The update is refused when the record has changed since it was checked.
    await cluster.propose([
      { op: 'update', kind: 'volume', object: volume },
      { op: 'remove', kind: 'volume', id: volume.ID },
      ...memo,
    ]);
  } else await removeWithData(host, cluster, volume, memo);
  if (volume.Path) {
    const nodes = [...new Set([owner, ...holders.map(nodeName)])].join(', ');
    return {
      Warnings: [
        `the directory ${volume.Path} stays on ${nodes}, because the cluster never deletes host directories`,
      ],
    };
  }
  const others = holders
    .filter(({ ID }) => ID !== volume.NodeID && copyOn(store.get('node', ID), name))
    .sort((a, b) => nodeName(a).localeCompare(nodeName(b)));
  const warningOf = (what: string, node: ClusterNode | undefined) => {
    if (node && isRemovedCopy(store, node, name)) return unusedCopyWarning(what, name, nodeName(node));
    const isKnownByMarker = !node && memo.length > 0 && volume.Seen === 'marker';
    const use = isKnownByMarker ? 'is not used again' : 'a service that mounts this name later may use it';
    return `${what} of volume ${name} stays on node ${node ? nodeName(node) : owner}, and ${use}. To delete it, run \`docker volume rm ${name}\` there`;
  };
  const Warnings = [
    ...(obstacle ? [warningOf('the data', store.get('node', volume.NodeID))] : []),
    ...others.map((node) => warningOf('a copy', node)),
  ];
  const old = oldCopiesOf(store, name).map(
    ({ Name, Node, KeptUntil }) =>
      `the old copy ${Name} stays on node ${Node} until ${KeptUntil.slice(0, 10)}`,
  );
  return { Warnings: [...Warnings, ...old] };
}

/**
 * Records the removal if a copy of the volume may remain. After the volume's first generation, even a machine that has left the cluster may have a copy.
 * Without this record, `compose up` must assume that every node that is down has a copy.
 */
function removalMemo(
  host: ApiHost,
  view: View,
  volume: Volume,
  holders: readonly ClusterNode[],
  keepsData: boolean,
): Change[] {
  const { ID: VolumeID, Spec, NodeID, Generation } = volume;
  const keepers = holders.filter(({ ID }) => keepsData || ID !== NodeID);
  const isNodeDown = view.list('node').some(({ Status }) => Status.State === 'down');
  const mayStay = keepsData || keepers.length > 0 || Generation > 1 || isNodeDown;
  if (!mayStay || !hasData(volume) || volume.Path) return [];
  const removed = newRemovedVolume(idMaker(host)(), Spec.Name, Spec.Labels[stackLabel], keepers);
  return [{ op: 'create', kind: 'removedVolume', object: { ...removed, VolumeID } }];
}

async function removeWithData(
  host: ApiHost,
  cluster: ManagedCluster,
  volume: Volume,
  memo: readonly Change[],
): Promise<void> {
  const { store } = cluster;
  const { Name } = volume.Spec;
  const [task] = liveTasksOf(store, volume);
  if (task) {
    throw new ShoalError(
      'in-use',
      `volume ${Name} is in use by task ${task.ID} on node ${ownerName(store, volume)}, which has not stopped yet. Try again when it has stopped`,
    );
  }
  const Operation: VolumeOperation = {
    ID: idMaker(host)(),
    Kind: 'remove',
    StartedAt: new Date(host.clock.now()).toISOString(),
    Description: 'being removed',
    StopsUsers: true,
  };
  await cluster.propose([...withOperation([volume], Operation), ...memo]);
  const present = () => store.get('volume', volume.ID);
  await until(store, host.clock, removalWaitMs, () => present()?.Operation?.ID !== Operation.ID);
  const left = present();
  if (!left) return;
  if (left.Operation?.ID === Operation.ID)
    throw new ShoalError(
      'timeout',
      `volume ${Name} is still being removed; \`${shoal} volume ls\` shows when the removal has finished`,
    );
  refuse(`volume ${Name} was not removed: ${left.Outcome?.Error}`);
}

/** Resolves when `condition` holds after a commit, or when the timeout expires. */
async function until(
  store: ApiStore,
  clock: Clock,
  limitMs: number,
  condition: () => boolean,
): Promise<void> {
  if (condition()) return;
  let stop = () => {};
  const met = new Promise<void>((resolve) => {
    stop = store.onCommit(() => condition() && resolve());
  });
  await within(clock, limitMs, met);
  stop();
}
