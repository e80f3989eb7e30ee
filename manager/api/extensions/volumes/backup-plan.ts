/** Says which volumes a client must back up before it deploys a stack, or refuses if some data can't be saved. It changes nothing. */
import type { Request } from 'express';
import type { VolumeToSave } from '../../../../proto/api/stacks.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import type { ServiceSpec } from '../../../../proto/objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../../../proto/options/placement-constraint.ts';
import { isWithin } from '../../../../proto/syntax/host-directory.ts';
import { backupSettings } from '../../../model/volumes/backup-credentials.ts';
import { volumeNamed } from '../../../model/volumes/claims.ts';
import { exclusionOf, type WrittenData, writtenData } from '../../../model/volumes/written-data.ts';
import type { ManagedCluster } from '../../api-host.ts';
import { scopeOf } from '../../http/request.ts';
import { reportOf } from '../../validation/host-reports.ts';
import { refuse, visibleStore } from './volume-lookup.ts';

export async function volumesToSave(
  cluster: ManagedCluster,
  request: Request,
  stack: string,
  specs: readonly ServiceSpec[],
): Promise<VolumeToSave[]> {
  const data = writtenData(visibleStore(cluster, request), stack, specs);
  const refusals = [...data.refusals, ...(await refusalsOfPaths(cluster, request, stack, data))];
  if (refusals.length > 0) refuse(refusals.join('\n'));
  if (data.volumes.length > 0) backupSettings(cluster.store);
  return data.volumes;
}

/** A host path gets its record only when a task has used it, so the files that it has before that can't be saved. */
async function refusalsOfPaths(
  cluster: ManagedCluster,
  request: Request,
  Project: string,
  { volumes, unknownPaths }: WrittenData,
): Promise<string[]> {
  const { store } = cluster;
  const saved = volumes.flatMap(({ Name }) => volumeNamed(store, Name) ?? []);
  const ofNodes = store.list('node').map(async (node) => {
    const isSaved = (path: string) =>
      saved.some(({ NodeID, Path }) => NodeID === node.ID && Path && isWithin(Path, path));
    const writes = unknownPaths.filter(
      ({ spec, mount }) =>
        matchesConstraints(parseConstraints(spec.TaskTemplate.Placement?.Constraints), node) &&
        !isSaved(mount.path!),
    );
    if (writes.length === 0 || node.Status.State === 'down') return [];
    const asked = { Project, Paths: writes.map(({ mount }) => mount.path!), Volumes: [] };
    const { Paths, Problem } = await reportOf(cluster, scopeOf(request).caller, node, asked);
    return writes.flatMap(({ spec, mount: { path = '', target } }) => {
      const kind = Paths[path]?.Kind;
      if (kind === 'missing' || kind === 'empty') return [];
      const reason = kind
        ? `has data there, which the cluster records only when a service with one node has used it. For a new service, first deploy the version that wrote the data, with --no-backup-first`
        : Problem;
      return `${path} could not be backed up: node ${nodeName(node)} ${reason}. ${exclusionOf(spec, target)}`;
    });
  });
  return (await Promise.all(ofNodes)).flat();
}
