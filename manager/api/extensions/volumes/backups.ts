/** Starts backups and restores of volumes, and lists their snapshots. The leader runs the operations; clients poll. */
import type { Request, Router } from 'express';
import * as z from 'zod';
import type {
  ListedSnapshot,
  RestoreVolumeRequest,
  RestoreVolumeResponse,
} from '../../../../proto/api/backups.ts';
import { retryOnConflict } from '../../../../proto/api/conflict-retry.ts';
import { volumeRepository } from '../../../../proto/backup/restic.ts';
import type { Snapshot } from '../../../../proto/backup/snapshot-tags.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import { type ClusterNode, stackLabel } from '../../../../proto/objects/objects.ts';
import { isS3Target } from '../../../../proto/options/backup-options.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import type { StartedOperation } from '../../../../proto/volumes/operations.ts';
import { hasStack, outsideOfStacks, stackOfName, stackOfVolume } from '../../../model/access/ownership.ts';
import { backupCredentials, backupSettings } from '../../../model/volumes/backup-credentials.ts';
import {
  idleVolumesWith,
  requestedCheck,
  startBackup,
  volumesSavedWith,
} from '../../../model/volumes/backup-policy.ts';
import { refusalOfHost, refusalOfSource } from '../../../model/volumes/operations.ts';
import type { ApiHost, ManagedCluster } from '../../api-host.ts';
import { lookupNode } from '../../http/lookup.ts';
import { actionPlan, requireShownPlan } from '../../http/plans.ts';
import {
  commit,
  idMaker,
  jsonBody,
  managedCluster,
  pathParameter,
  query,
  scopeOf,
  strictFlag,
  unrestrictedCluster,
} from '../../http/request.ts';
import { volumeRestore } from './intents.ts';
import { requireSources } from './moves.ts';
import {
  chosenSnapshot,
  defaultTarget,
  namesOfDump,
  namesRestoredWith,
  nodeForSnapshots,
  type Restored,
  requireLastBackup,
  requireObviousChoice,
  restoreChanges,
  snapshotOfRun,
} from './restore-plan.ts';
import {
  lookupVolume,
  parseBody,
  refuse,
  requireNamedDirectories,
  requireNoOperation,
  visibleStore,
  volumeNameOf,
} from './volume-lookup.ts';

export function addVolumeBackupHandlers(router: Router, host: ApiHost): void {
  router.post('/swarm/volumes/:name/backup', async (request, response) => {
    const cluster = await managedCluster(host, request);
    response.json(await retryOnConflict(() => backUp(host, cluster, request)));
  });
  router.get('/swarm/volumes/:name/snapshots', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const name = volumeNameOf(cluster.store, pathParameter(request, 'name'));
    const wanted = query(request, 'node');
    const node = wanted
      ? lookupNode(cluster, wanted)
      : nodeForSnapshots(cluster.store, [name], cluster.nodeId);
    const snapshots = await snapshotsOf(host, request, name, node);
    response.json(snapshots.map(listedSnapshot));
  });
  router.post('/swarm/volumes/:name/restore', async (request, response) => {
    response.json(await restore(host, request));
  });
  router.post('/swarm/volumes/:name/restore/plan', async (request, response) => {
    const { intent, start } = await prepareRestore(host, request);
    response.json(actionPlan(intent(), start));
  });
}

async function backUp(host: ApiHost, cluster: ManagedCluster, request: Request): Promise<StartedOperation> {
  const { store } = cluster;
  const volume = lookupVolume(store, pathParameter(request, 'name'));
  volumeRepository(volume.Spec.Name);
  backupSettings(store);
  const { caller } = scopeOf(request);
  const idle = idleVolumesWith(store, volume, query(request, 'with').split(','));
  const volumes = [...volumesSavedWith(store, volume), ...idle].filter(
    ({ ID, Spec }) => ID === volume.ID || hasStack(caller, Spec.Labels[stackLabel]),
  );
  for (const one of volumes) requireNoOperation(one);
  if (volumes.every((other) => refusalOfSource(store, other))) requireSources(store, volumes);
  const check = requestedCheck(query(request, 'check'));
  const ID = idMaker(host)();
  const purpose = {
    ...(check && { Check: check }),
    ...(strictFlag(request, 'deploy') && { IsForDeploy: true as const }),
  };
  await commit(cluster, startBackup(volumes, ID, host.clock.now(), purpose));
  return { ID, Volumes: volumes.map(({ Spec }) => Spec.Name), Node: volume.Hostname };
}

/**
 * Returns the snapshots that were created for the caller's stacks. A volume's name doesn't prove ownership: after the stack `shop_eu` is removed,
 * `shop_eu_db` looks like a volume of the stack `shop`.
 */
async function snapshotsOf(
  host: ApiHost,
  request: Request,
  name: string,
  node: ClusterNode,
): Promise<Snapshot[]> {
  volumeRepository(name);
  // The unrestricted store is needed because the caller may use the backup credentials but not see them.
  const { store, volumeHosts } = await unrestrictedCluster(host);
  const { access } = backupCredentials(store);
  const refusal = refusalOfHost(node);
  if (refusal) refuse(refusal);
  const { snapshots } = await volumeHosts
    .request(node.ID, 'snapshots', { access, name })
    .catch((cause: ShoalError) => {
      throw new ShoalError(cause.code, `on node ${nodeName(node)}: ${cause.message}`, { cause });
    });
  return snapshots.filter(({ stack }) => hasStack(scopeOf(request).caller, stack || undefined));
}

/** Finds the snapshots and the node for a restore. The returned `intent` and `start` read the store each time they are called. */
async function prepareRestore(host: ApiHost, request: Request) {
  const wanted = readRestoreRequest(jsonBody(request));
  const cluster = await managedCluster(host, request);
  const { store } = cluster;
  const from = volumeNameOf(store, pathParameter(request, 'name'));
  const to = wanted.As || from;
  volumeRepository(to);
  const { caller } = scopeOf(request);
  if (!hasStack(caller, stackOfVolume(store, to)))
    throw new ShoalError(
      'permission-denied',
      outsideOfStacks(caller, `volume ${to}`, stackOfName(store, to)),
    );
  const target = wanted.Node
    ? lookupNode(cluster, wanted.Node)
    : defaultTarget(store, from, to, cluster.nodeId);
  const location = backupSettings(store).target;
  const where = isS3Target(location) ? `in ${location}` : `in ${location} on node ${nodeName(target)}`;
  const saved = new Map([[from, await snapshotsOf(host, request, from, target)]]);
  if (wanted.Snapshot === 'latest') requireLastBackup(store, from, saved.get(from)!);
  const snapshot = chosenSnapshot(from, saved.get(from)!, wanted.Snapshot, where);
  const restored: Restored[] = [{ from, to, snapshot }];
  const others = namesRestoredWith(store, from, snapshot, { target, named: wanted.With });
  const dumped = namesOfDump(store, to, wanted.With);
  for (const name of wanted.Alone || to !== from ? [] : others) {
    saved.set(name, await snapshotsOf(host, request, name, target));
    const own = snapshotOfRun(name, saved.get(name)!, snapshot);
    // A volume with uploads may have a dump in its repository, from a time when each volume of a service got one.
    if (own.mode !== 'dump' || dumped.includes(name)) restored.push({ from: name, to: name, snapshot: own });
  }
  if (snapshot.mode === 'dump' && to !== from && !wanted.Alone)
    restored.push(...dumped.filter((name) => name !== to).map((name) => ({ from, to: name, snapshot })));
  const names = restored.map((one) => one.to);
  const otherwise = `, or add --alone to restore only ${to}`;
  requireNamedDirectories(store, request, { names, named: [to, ...wanted.With] }, otherwise);
  const options = { target, isForced: wanted.Force, newId: idMaker(host) };
  const start = () => {
    const now = host.clock.now();
    const started = restoreChanges(store, restored, { ...options, now });
    // This check comes last, because its error suggests commands, and those commands must not fail an earlier check.
    for (const one of wanted.Snapshot === 'latest' ? restored : [])
      requireObviousChoice(store, one, saved.get(one.from)!, wanted, now);
    return started;
  };
  const intent = () => volumeRestore(visibleStore(cluster, request), restored, target);
  return { cluster, target, snapshot, restored, start, intent };
}

async function restore(host: ApiHost, request: Request): Promise<RestoreVolumeResponse> {
  const { cluster, target, snapshot, restored, start, intent } = await prepareRestore(host, request);
  const { ID, Load } = await retryOnConflict(async () => {
    requireShownPlan(request, intent);
    const { operation, changes } = start();
    await commit(cluster, changes);
    return operation;
  });
  return {
    ID,
    Node: nodeName(target),
    Volumes: restored.map((one) => one.to),
    Snapshot: listedSnapshot(snapshot),
    ...(Load && { IsLoaded: true }),
    LeftOut: snapshot.together.filter((name) => !restored.some((one) => one.from === name)),
  };
}

const restoreRequest = z.strictObject({
  Snapshot: z.string().default('latest'),
  Node: z.string().default(''),
  As: z.string().default(''),
  Force: z.boolean().default(false),
  Alone: z.boolean().default(false),
  With: z.array(z.string()).default([]),
});

function readRestoreRequest(body: unknown): Required<RestoreVolumeRequest> {
  return parseBody(
    restoreRequest,
    body,
    'the body may have the strings Snapshot, Node and As, the booleans Force and Alone, and the list With',
  );
}

function listedSnapshot({ id, time, bytes, mode, node, together }: Snapshot): ListedSnapshot {
  return { ID: id, Time: time, Size: bytes, Mode: mode, Node: node, Together: together };
}
