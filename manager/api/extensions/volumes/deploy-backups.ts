/**
 * Prepares the backups before a deploy. In: the new specs, and what the nodes find. Out: the volumes that the client must back up, and the data that
 * can't be saved. Only recorded data has backups, so other data gets the record that the deploy would give it anyway.
 */
import type { Request } from 'express';
import { retryOnConflict } from '../../../../proto/api/conflict-retry.ts';
import type { DeployBackups } from '../../../../proto/api/stacks.ts';
import { engineImageName } from '../../../../proto/images/cluster-images.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import {
  type ClusterNode,
  type Service,
  type ServiceSpec,
  stackLabel,
  type Volume,
} from '../../../../proto/objects/objects.ts';
import { isShoalError } from '../../../../proto/runtime/errors.ts';
import { hasData } from '../../../../proto/volumes/path-holders.ts';
import { backupSettings } from '../../../model/volumes/backup-credentials.ts';
import { volumeNamed } from '../../../model/volumes/claims.ts';
import { isExternal, isOnOwnDisk, nodesWithData } from '../../../model/volumes/copies.ts';
import { refusalOfHost } from '../../../model/volumes/operations.ts';
import { newVolume } from '../../../model/volumes/records.ts';
import {
  exclusionOf,
  isUnused,
  leftImageVolumes,
  nodesOfPath,
  presentServices,
  refusalOfRecord,
  unrecordableData,
  type Write,
  writesOfDeploy,
} from '../../../model/volumes/written-data.ts';
import { withDataRules } from '../../../stack/data-rules.ts';
import type { ApiHost, ManagedCluster } from '../../api-host.ts';
import { commit, idMaker, scopeOf } from '../../http/request.ts';
import { reportOf } from '../../validation/host-reports.ts';
import { assignmentChanges } from './assignment.ts';
import { refuse, visibleStore } from './volume-lookup.ts';

interface Deploy {
  readonly host: ApiHost;
  readonly cluster: ManagedCluster;
  readonly request: Request;
  readonly stack: string;
}

export async function prepareBackups(deploy: Deploy, given: readonly ServiceSpec[]): Promise<DeployBackups> {
  const { cluster, request, stack } = deploy;
  const view = visibleStore(cluster, request);
  const specs = given.map((spec) => withDataRules(view, spec, given));
  const ofServices = presentServices(view, stack).map(async (service) =>
    unrecordableData(view, service, specs, await imageVolumesOf(cluster, service)),
  );
  const Unsaved = (await Promise.all(ofServices)).flat();
  const volumes = specs.flatMap((spec) => leftImageVolumes(view, spec));
  for (const write of writesOfDeploy(view, stack, specs)) {
    try {
      const volume = await retryOnConflict(() => recordOf(deploy, write, volumes));
      if (volume && !isUnused(view, volume)) volumes.push(volume);
    } catch (error) {
      if (!isShoalError(error, 'failed-precondition')) throw error;
      Unsaved.push(error.message);
    }
  }
  if (volumes.length > 0) backupSettings(cluster.store);
  return { Volumes: [...new Set(volumes.map(({ Spec }) => Spec.Name))], Unsaved };
}

/** An anonymous volume ends with its task, so a service without a running task has no data in one. */
async function imageVolumesOf({ store, volumeHosts }: ManagedCluster, { ID, Spec }: Service) {
  const node = store
    .find('task', 'service', ID)
    .map(({ Status, NodeID }) => (Status.State === 'running' ? store.get('node', NodeID) : undefined))
    .find((running) => running && !refusalOfHost(running));
  if (!node) return [];
  const image = engineImageName(Spec.TaskTemplate.ContainerSpec.Image);
  return (await volumeHosts.request(node.ID, 'image-volumes', { image })).paths ?? [];
}

/** Returns the record of the data; undefined if no node has any. Throws 'failed-precondition' if the data can't have a record. */
async function recordOf(deploy: Deploy, write: Write, saved: readonly Volume[]): Promise<Volume | undefined> {
  const { host, cluster, request, stack } = deploy;
  const { name, spec, mount } = write;
  const view = visibleStore(cluster, request);
  if (volumeNamed(view, name)) return volumeNamed(view, name);
  const exclusion = exclusionOf(spec, mount.target);
  if (mount.isLocal && mount.scope === 'node') refuse(`each node has its own volume ${name}. ${exclusion}`);
  if (!mount.path && isOnOwnDisk(view, name))
    refuse(`volume ${name} has options that mount a directory or a disk of its node. ${exclusion}`);
  if (isExternal(view, name) && !isOnOwnDisk(view, name)) return undefined;
  const holders = mount.path ? await holdersOfPath(deploy, write, saved) : nodesWithData(view, name);
  const [node] = holders;
  if (!node) return undefined;
  const refusal = refusalOfRecord(view, write, holders);
  if (refusal) refuse(refusal);
  const { path } = mount;
  const newId = idMaker(host);
  if (path) {
    const directory = { name, path, labels: { [stackLabel]: stack }, mayBeFile: true };
    await cluster.volumeHosts.request(node.ID, 'add-directory', directory);
    const object = { ...newVolume(newId(), name, stack, node), Path: path };
    await commit(cluster, [{ op: 'create', kind: 'volume', object }]);
  } else {
    const assignment = { name, node, isEmpty: false, now: host.clock.now() };
    await commit(cluster, assignmentChanges(cluster.store, { ...assignment, newId: newId() }));
  }
  return volumeNamed(cluster.store, name);
}

async function holdersOfPath(
  { cluster, request, stack }: Deploy,
  write: Write,
  saved: readonly Volume[],
): Promise<ClusterNode[]> {
  const { path = '', target } = write.mount;
  const allowed = nodesOfPath(cluster.store, write, saved);
  // A task waits for a node that is down only if it can run nowhere else.
  const nodes = allowed.filter(({ Status }) => Status.State !== 'down' || allowed.length === 1);
  const asked = { Project: stack, Paths: [path], Volumes: [] };
  const holders = nodes.map(async (node) => {
    const { Paths, Problem } = await reportOf(cluster, scopeOf(request).caller, node, asked);
    const state =
      Paths[path] ??
      refuse(
        `${path} may have data, but node ${nodeName(node)} ${Problem}. ${exclusionOf(write.spec, target)}`,
      );
    return hasData(state) && !state.IsShared ? node : [];
  });
  return (await Promise.all(holders)).flat();
}
