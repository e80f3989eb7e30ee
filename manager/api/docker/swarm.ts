/** /swarm: the cluster's settings, and this node's membership in it. */

import type { Request, Router } from 'express';
import { swarmError } from '../../../proto/api/http-errors.ts';
import { requireEncryptingNodes } from '../../../proto/networks/cluster-encryption.ts';
import { requireUsableEntryAddress } from '../../../proto/networks/entry-address.ts';
import type { Cluster, Labels, SwarmSpec } from '../../../proto/objects/objects.ts';
import {
  checkClusterSettings,
  encryptLabel,
  encryptsTraffic,
} from '../../../proto/options/cluster-settings.ts';
import { checkLimits } from '../../../proto/options/limits.ts';
import { allowLabel, readGrants } from '../../../proto/options/privilege-grants.ts';
import { checkRaisedLimits, raisedLimitsLabel } from '../../../proto/options/raised-limits.ts';
import { formatUnlockKey, lockedMessage, parseUnlockKey } from '../../../proto/pki/credentials.ts';
import { entryAddressesOf, withoutEmptyRouteSettings } from '../../../proto/routes/settings.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Random } from '../../../proto/runtime/runtime.ts';
import { docker, plainShoal, shoal } from '../../../proto/syntax/recommended-commands.ts';
import { readReturnWithinMs } from '../../ca/re-enrolment.ts';
import { beginRotation } from '../../ca/rotation.ts';
import { withRotated } from '../../ca/tokens.ts';
import { chosenRouteServers } from '../../model/routes/route-servers.ts';
import { clusterUpdate } from '../../model/volumes/backup-target.ts';
import type { ApiHost, SwarmInitRequest } from '../api-host.ts';
import { initForVersion } from '../http/api-versions.ts';
import { clusterObject } from '../http/lookup.ts';
import { clusterResponse } from '../http/object-responses.ts';
import {
  apiVersion,
  commit,
  jsonBody,
  looseFlag,
  managedCluster,
  query,
  specBody,
  strictFlag,
  versionParameter,
  warningInLog,
} from '../http/request.ts';
import { checkBackupLabels } from '../validation/backup-settings.ts';
import {
  readInit,
  readJoin,
  readSwarmSpec,
  readUnlock,
  type SwarmSpecChange,
} from '../validation/cluster-schema.ts';
import { isZero } from '../validation/fields.ts';
import { checkPool, largestSubnet } from '../validation/network-validation.ts';

const alreadyInSwarm = `This node is already part of a swarm. Use "${docker} swarm leave" to leave this swarm and join another one.`;
const notInSwarm = 'This node is not part of a swarm';
const minimumHeartbeatNs = 10e6;
const minimumCertificateExpiryNs = 3600e9;
const defaultSubnetSize = 24;

export function addSwarmHandlers(router: Router, host: ApiHost): void {
  router.get('/swarm', async (request, response) => {
    const cluster = await managedCluster(host, request);
    response.json(clusterResponse(clusterObject(cluster.store), { tokens: true }));
  });
  router.get('/swarm/unlockkey', async (request, response) => {
    const { store } = await managedCluster(host, request);
    const cluster = clusterObject(store);
    const isLocking = cluster.Spec.EncryptionConfig.AutoLockManagers;
    response.json({ UnlockKey: isLocking ? (cluster.Private.UnlockKey ?? '') : '' });
  });
  router.post('/swarm/init', async (request, response) => {
    const init = initForVersion(jsonBody(request), apiVersion(request));
    const body = readInit(init.body, warningInLog(host, request));
    for (const ignored of init.ignored) host.log.warn({}, `swarm init: ${ignored}`);
    checkInit(body);
    refuseInSwarm(host, body.ForceNewCluster === true);
    response.json(await host.init(body));
  });
  router.post('/swarm/join', async (request, response) => {
    const body = readJoin(jsonBody(request), warningInLog(host, request));
    // A worker that has lost contact with all managers may join again to learn their new addresses. The daemon refuses other
    // cases.
    if (host.membership().kind !== 'worker') refuseInSwarm(host, false);
    if (body.RemoteAddrs.length === 0) {
      throw new ShoalError('invalid-argument', 'at least 1 RemoteAddr is required to join');
    }
    if (body.JoinToken === '') {
      throw new ShoalError(
        'invalid-argument',
        `invalid join token: a token is needed to join; "${shoal} swarm join-token" prints it on a manager`,
      );
    }
    const Warnings = await host.join(body);
    if (Warnings.length > 0) response.status(200).json({ Warnings });
    else response.status(200).end();
  });
  router.post('/swarm/leave', async (request, response) => {
    const force = looseFlag(request, 'force');
    if (host.membership().kind === 'none') throw new ShoalError('not-a-manager', notInSwarm);
    if (!force) refuseUnsafeLeave(host);
    const { warnings: Warnings, note: Note } = await host.leave(force);
    // Docker sends no body here, but its clients ignore a body, so warnings can be added safely.
    if (Warnings.length > 0 || Note) response.status(200).json({ Warnings, Note });
    else response.status(200).end();
  });
  router.post('/swarm/leave/undo', async (request, response) => {
    refuseInSwarm(host, false);
    await host.undoLeave(query(request, 'name'));
    response.status(200).end();
  });
  router.post('/swarm/unlock', async (request, response) => {
    const { UnlockKey } = readUnlock(jsonBody(request), warningInLog(host, request));
    const { kind } = host.membership();
    if (kind === 'none') throw new ShoalError('not-a-manager', notInSwarm);
    if (kind !== 'locked') throw new ShoalError('conflict', 'swarm is not locked');
    await host.unlock(UnlockKey);
    response.status(200).end();
  });
  router.post('/swarm/update', async (request, response) => {
    await updateSwarm(host, request);
    response.status(200).end();
  });
}

function refuseInSwarm(host: ApiHost, forceNewCluster: boolean): void {
  const { kind } = host.membership();
  if (kind === 'none' || kind === 'error') return;
  if (kind === 'locked') throw new ShoalError('locked', lockedMessage);
  if (forceNewCluster && kind !== 'worker') return;
  throw new ShoalError('already-in-swarm', alreadyInSwarm);
}

function checkInit(body: SwarmInitRequest): void {
  checkHeartbeat(body.Spec?.Dispatcher?.HeartbeatPeriod);
  checkClusterSettings(body.Spec?.Labels ?? {});
  if (body.UnlockKey && !(body.AutoLockManagers || body.Spec?.EncryptionConfig?.AutoLockManagers))
    throw new ShoalError('invalid-argument', 'UnlockKey needs autolock: also set AutoLockManagers');
  if (body.UnlockKey) body.UnlockKey = formatUnlockKey(parseUnlockKey(body.UnlockKey));
  const port = body.DataPathPort ?? 0;
  if (port !== 0 && (port < 1024 || port > 49_151)) {
    throw new ShoalError('invalid-argument', 'Datapath port number is not in valid range (1024-49151)');
  }
  const size = body.SubnetSize ?? 0;
  if (size !== 0 && (size < largestSubnet || size > 29)) {
    throw new ShoalError(
      'invalid-argument',
      `invalid value for subnet size: ${size}; it must be from ${largestSubnet} to 29`,
    );
  }
  for (const pool of body.DefaultAddrPool ?? []) checkPool(pool, size || defaultSubnetSize);
}

/** As in Docker, a manager can leave only with `force`. The error says what leaving would do to the cluster. */
function refuseUnsafeLeave(host: ApiHost): void {
  const membership = host.membership();
  if (membership.kind === 'locked') {
    throw new ShoalError(
      'locked',
      'Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.',
    );
  }
  if (membership.kind !== 'manager') return;
  const managers = membership.cluster.store.list('node').filter((node) => node.ManagerStatus);
  const reachable = managers.filter((node) => node.ManagerStatus?.Reachability === 'reachable').length;
  throw new ShoalError(
    'unavailable',
    `You are attempting to leave the swarm on a node that is participating as a manager. ${leaveWarning(reachable, managers.length)}`,
  );
}

function leaveWarning(reachable: number, all: number): string {
  if (all <= 1) {
    return 'Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message. ';
  }
  const remaining = Math.max(0, reachable - 1);
  // Whether the reachable managers would no longer be a majority after this manager has left.
  const losesQuorum = reachable - 2 <= all - reachable;
  const loss = `Removing this node leaves ${remaining} managers out of ${all}. Without a Raft quorum your swarm will be inaccessible. `;
  return `${losesQuorum ? loss : ''}Demote this node first, with \`${plainShoal} node demote\` on another manager, and it can leave as a worker. Use \`--force\` to suppress this message.`;
}

async function updateSwarm(host: ApiHost, request: Request): Promise<void> {
  const change = readSwarmSpec(specBody(request), warningInLog(host, request));
  const version = versionParameter(request, 'swarm');
  const rotation = {
    worker: strictFlag(request, 'rotateWorkerToken'),
    manager: strictFlag(request, 'rotateManagerToken'),
    unlockKey: strictFlag(request, 'rotateManagerUnlockKey'),
  };
  const managed = await managedCluster(host, request);
  const cluster = clusterObject(managed.store);
  checkLimits(change, 'Spec', () => [cluster.Spec]);
  const Spec = mergedSpec(cluster.Spec, change);
  checkSwarmSpec(cluster.Spec, Spec);
  await checkBackupLabels(managed, host.clock, {
    before: cluster.Spec.Labels,
    after: Spec.Labels,
    isForced: strictFlag(request, 'force'),
  });
  if (encryptsTraffic({ Spec }) && !encryptsTraffic(cluster)) {
    requireEncryptingNodes(managed.store.list('node'));
  }
  for (const address of entryAddressesOf({ Spec })) {
    if (entryAddressesOf(cluster).includes(address)) continue;
    requireUsableEntryAddress(address, managed.store.list('node'), chosenRouteServers(managed.store));
  }
  const changed = withLockKey({ ...cluster, Spec, Version: { Index: version } }, rotation, host.random);
  const object = rotatesRoot(cluster.Spec, Spec)
    ? await beginRotation(changed, { now: host.clock.now(), random: host.random })
    : changed;
  await commit(managed, clusterUpdate(managed.store, object));
}

/** `docker swarm ca --rotate` increments ForceRotate. */
function rotatesRoot(before: SwarmSpec, after: SwarmSpec): boolean {
  return (after.CAConfig.ForceRotate ?? 0) !== (before.CAConfig.ForceRotate ?? 0);
}

/**
 * Returns the cluster with the requested tokens or keys rotated. The cluster has an unlock key exactly while autolock is on. The
 * setting and the key change in one log entry, so that managers never lock without a key.
 */
function withLockKey(
  cluster: Cluster,
  rotation: { worker: boolean; manager: boolean; unlockKey: boolean },
  random: Random,
): Cluster {
  const { UnlockKey, ...Private } = cluster.Private;
  if (!cluster.Spec.EncryptionConfig.AutoLockManagers) {
    return withRotated({ ...cluster, Private }, { ...rotation, unlockKey: false }, random);
  }
  return withRotated(cluster, { ...rotation, unlockKey: rotation.unlockKey || !UnlockKey }, random);
}

/** Merges as Docker does: a field that is missing or zero keeps the cluster's value. */
function mergedSpec(spec: SwarmSpec, change: SwarmSpecChange): SwarmSpec {
  const Labels = change.Labels ?? {};
  const { Orchestration, Raft, Dispatcher, CAConfig, TaskDefaults, EncryptionConfig } = change;
  // A tool that replaces the labels with its own must not end the encryption.
  const encrypt = spec.Labels[encryptLabel];
  const kept = encrypt === undefined ? {} : { [encryptLabel]: encrypt };
  return {
    Name: change.Name || spec.Name,
    Labels:
      Object.keys(Labels).length === 0 ? spec.Labels : { ...kept, ...withoutEmptyRouteSettings(Labels) },
    Orchestration: { ...spec.Orchestration, ...Orchestration },
    Raft: {
      ...spec.Raft,
      ...nonZero(Raft),
      ...(Raft?.KeepOldSnapshots === undefined ? {} : { KeepOldSnapshots: Raft.KeepOldSnapshots }),
    },
    Dispatcher: { ...spec.Dispatcher, ...nonZero(Dispatcher) },
    CAConfig: { ...spec.CAConfig, ...nonZero(CAConfig) },
    TaskDefaults: TaskDefaults?.LogDriver ? { LogDriver: TaskDefaults.LogDriver } : spec.TaskDefaults,
    EncryptionConfig: { ...spec.EncryptionConfig, ...EncryptionConfig },
  };
}

function nonZero<T extends object>(value: T | undefined): Partial<T> {
  return Object.fromEntries(Object.entries(value ?? {}).filter(([, field]) => !isZero(field))) as Partial<T>;
}

/** Returns the labels that are new or have a different value than in `before`. */
function newLabels(after: Labels, before: Labels): Labels {
  return Object.fromEntries(Object.entries(after).filter(([label, value]) => before[label] !== value));
}

/** Checks the heartbeat period; 0 selects the default. An unchanged period is always accepted, so that it can't block other changes. */
function checkHeartbeat(periodNs: number | undefined, storedNs?: number): void {
  if (!periodNs || periodNs === storedNs || periodNs >= minimumHeartbeatNs) return;
  throw new ShoalError(
    'invalid-argument',
    `Spec.Dispatcher.HeartbeatPeriod must be at least 10ms, not ${periodNs}ns: a node is marked as down after three periods without a heartbeat`,
  );
}

function checkSwarmSpec(before: SwarmSpec, after: SwarmSpec): void {
  const expiry = after.CAConfig.NodeCertExpiry;
  if (expiry !== undefined && expiry < minimumCertificateExpiryNs) {
    throw swarmError('invalid-argument', 'minimum certificate expiry time is: 1h0m0s');
  }
  if ((after.Dispatcher.HeartbeatPeriod ?? 0) < 0) {
    throw swarmError('invalid-argument', 'heartbeat time period cannot be a negative duration');
  }
  readGrants(after.Labels[allowLabel] ?? '');
  readReturnWithinMs(after.Labels);
  checkHeartbeat(after.Dispatcher.HeartbeatPeriod, before.Dispatcher.HeartbeatPeriod);
  // Labels that are already stored are not checked, because an invalid stored label would block all other changes.
  const labels = newLabels(after.Labels, before.Labels);
  checkClusterSettings(labels);
  checkRaisedLimits(labels[raisedLimitsLabel]);
  if (after.Name !== before.Name) {
    throw swarmError('invalid-argument', 'modification of cluster name is not allowed');
  }
  if (
    after.Raft.ElectionTick !== before.Raft.ElectionTick ||
    after.Raft.HeartbeatTick !== before.Raft.HeartbeatTick
  ) {
    throw new ShoalError(
      'not-supported',
      'Spec.Raft: ElectionTick and HeartbeatTick can not be changed while the cluster runs',
    );
  }
}
