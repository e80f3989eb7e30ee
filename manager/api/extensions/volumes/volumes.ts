/**
 * /swarm/volumes: the volumes that the cluster records. In: requests of `shoal volume` and the dashboard. Out: the types of
 * proto/api/volumes.ts, and changes of records. Each operation has its own router in this folder.
 */

import type { Router } from 'express';
import * as z from 'zod';
import { type AssignRequest, type ListedVolume, volumeStates } from '../../../../proto/api/volumes.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { inspectedVolume, listedVolumes } from '../../../model/volume-descriptions.ts';
import { volumeNamed } from '../../../model/volumes/claims.ts';
import { evictionsFromMissing } from '../../../model/volumes/directories.ts';
import { refusalOfHost } from '../../../model/volumes/operations.ts';
import type { ApiHost, ManagedCluster } from '../../api-host.ts';
import {
  checkFilters,
  type Filters,
  filterByPattern,
  filterValues,
  filterWords,
  matchesExactly,
  readFilters,
} from '../../http/filters.ts';
import { lookupNode } from '../../http/lookup.ts';
import { commit, idMaker, jsonBody, managedCluster, pathParameter, strictFlag } from '../../http/request.ts';
import { streamList } from '../../http/response-stream.ts';
import { routerOf } from '../../http/router.ts';
import { type Assignment, assignmentChanges, assignmentResponse } from './assignment.ts';
import { addBackupUploadHandlers } from './backup-upload.ts';
import { addVolumeBackupHandlers } from './backups.ts';
import { addConversionHandlers } from './conversions.ts';
import { addCopyHandlers } from './copies.ts';
import { addCopyingHandlers } from './copying.ts';
import { addHostPathHandlers } from './host-paths.ts';
import { addImageVolumeHandlers } from './image-volumes.ts';
import { addMoveHandlers } from './moves.ts';
import { addRemovalHandlers } from './removal.ts';
import { addSentFileHandlers } from './sent-files.ts';
import { parseBody, refuse, visibleStore, volumeNameOf } from './volume-lookup.ts';
import { copiesLimitMs, listLimitMs, withSizes } from './volume-sizes.ts';

const groups = [
  addReadingHandlers,
  addAssignHandlers,
  addRemovalHandlers,
  addCopyHandlers,
  addMoveHandlers,
  addCopyingHandlers,
  addConversionHandlers,
  addVolumeBackupHandlers,
  addBackupUploadHandlers,
  addHostPathHandlers,
  addImageVolumeHandlers,
  addSentFileHandlers,
];

export function addVolumeHandlers(router: Router, host: ApiHost): void {
  router.use(groups.map((add) => routerOf(add, host)));
}

function addReadingHandlers(router: Router, host: ApiHost): void {
  router.get('/swarm/volumes', async (request, response) => {
    const filters = readFilters(request);
    const cluster = await managedCluster(host, request);
    const passing = listedVolumes(cluster.store).filter(volumeFilter(cluster, filters));
    const listed = filterByPattern(filters, 'name', passing, ({ Name }) => Name);
    const volumes = withAdvice(cluster, listed).map((one) => withProtection(cluster, one));
    const hasSizes = strictFlag(request, 'size');
    await streamList(
      response,
      hasSizes ? await withSizes(cluster, host.clock, volumes, ({ Name }) => Name, listLimitMs) : volumes,
    );
  });
  router.get('/swarm/volumes/:name', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const name = volumeNameOf(cluster.store, pathParameter(request, 'name'));
    const found = inspectedVolume(cluster.store, name);
    if (!found) throw new ShoalError('not-found', `volume ${name} not found`);
    const volume = withProtection(cluster, withAdvice(cluster, [found])[0]!);
    if (!strictFlag(request, 'size')) {
      response.json(volume);
      return;
    }
    const [Copies, OldCopies] = await Promise.all([
      withSizes(cluster, host.clock, volume.Copies, () => name, copiesLimitMs),
      withSizes(cluster, host.clock, volume.OldCopies, ({ Name }) => Name, copiesLimitMs),
    ]);
    const { Size, ChangedAt } = Copies.find(({ Status }) => Status === 'current') ?? {};
    response.json({ ...volume, Size, ChangedAt, Copies, OldCopies });
  });
}

function withProtection<V extends Pick<ListedVolume, 'Name' | 'Mirrors'>>(
  cluster: ManagedCluster,
  listed: V,
): V {
  const volume = listed.Mirrors && volumeNamed(cluster.store, listed.Name);
  const Unprotected = volume && cluster.volumeTransfers.lackOfProtection(volume);
  return Unprotected ? { ...listed, Unprotected } : listed;
}

function withAdvice<V extends Pick<ListedVolume, 'Name' | 'Problem'>>(
  cluster: ManagedCluster,
  volumes: V[],
): V[] {
  if (!volumes.some(({ Problem }) => Problem)) return volumes;
  const listed = cluster.problems().filter(({ Kind }) => Kind === 'volume');
  const advice = new Map(
    listed.map(({ Object: { Name }, Advice, Remedies }) => [Name, { Advice, Remedies }]),
  );
  return volumes.map((one) =>
    one.Problem ? { ...one, Problem: { ...one.Problem, ...advice.get(one.Name) } } : one,
  );
}

function addAssignHandlers(router: Router, host: ApiHost): void {
  router.post('/swarm/volumes/:name/assign', async (request, response) => {
    const { Node, Empty } = readAssignRequest(jsonBody(request));
    const cluster = await managedCluster(host, request);
    const { store } = cluster;
    const assignment: Assignment = {
      name: volumeNameOf(store, pathParameter(request, 'name')),
      node: lookupNode(cluster, Node),
      isEmpty: Empty === true,
      newId: idMaker(host)(),
      now: host.clock.now(),
    };
    const changes = [
      ...assignmentChanges(store, assignment),
      ...evictionsFromMissing(store, assignment.name),
    ];
    await requireDirectory(cluster, assignment);
    const answer = assignmentResponse(visibleStore(cluster, request), assignment, changes);
    if (changes.length > 0) await commit(cluster, changes);
    const GivenUp = await withSizes(cluster, host.clock, answer.GivenUp, () => answer.Name, copiesLimitMs);
    response.json({ ...answer, GivenUp });
  });
}

/** Registers a host directory with its node, because nodes report only registered directories. --empty creates a missing directory. */
async function requireDirectory({ store, volumeHosts }: ManagedCluster, { name, node, isEmpty }: Assignment) {
  const volume = volumeNamed(store, name);
  if (!volume?.Path) return;
  const refusal = refusalOfHost(node);
  if (refusal) refuse(refusal);
  const directory = { name, path: volume.Path, labels: volume.Spec.Labels };
  await volumeHosts
    .request(node.ID, 'add-directory', { ...directory, contents: isEmpty ? 'none' : 'data', mayBeFile: true })
    .catch((cause: ShoalError) => {
      throw new ShoalError(cause.code, `on node ${nodeName(node)}: ${cause.message}`, { cause });
    });
}

const assignRequest = z.strictObject({
  Node: z.string().min(1),
  Empty: z.boolean().default(false),
});

function readAssignRequest(body: unknown): AssignRequest {
  return parseBody(assignRequest, body, 'the body must be {"Node": NAME or ID, "Empty": true or false}');
}

function volumeFilter(cluster: ManagedCluster, filters: Filters): (volume: ListedVolume) => boolean {
  checkFilters(filters, ['name', 'node', 'service', 'stack', 'state', 'dangling']);
  const states = filterWords(filters, 'state', volumeStates);
  const dangling = filterWords(filters, 'dangling', ['true', '1', 'false', '0']).map((word) =>
    /true|1/.test(word),
  );
  // A removed node can't be looked up, but its volumes still record its name and id.
  const nodes = filterValues(filters, 'node').map((one) => (one === 'self' ? cluster.nodeId : one));
  const services = filterValues(filters, 'service');
  const allows = <T>(wanted: readonly T[], ...values: T[]) =>
    wanted.length === 0 || values.some((value) => wanted.includes(value));
  return ({ NodeID, Node, Stack, State, Users }) =>
    matchesExactly(filters, 'stack', Stack) &&
    allows(nodes, NodeID, Node) &&
    allows(services, ...Users.flatMap(({ Service, ServiceID }) => [Service, ServiceID])) &&
    allows(states, State) &&
    allows(dangling, Users.length === 0);
}
