/**
 * Brings a service to the node that already has files at a host path, when the service begins to write to that path. In: the changes of a deploy.
 * Out: those changes with slot pins for these nodes, or a refusal. A pin lasts until the directory has its record.
 */
import type { Request } from 'express';
import type { NewId, NodeId } from '../../../proto/objects/ids.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import { type ClusterNode, type Service, stackLabel } from '../../../proto/objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { slotPinName, volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import {
  type AskedHost,
  distinctHolders,
  findHolders,
  hasData,
  hostNames,
} from '../../../proto/volumes/path-holders.ts';
import type { Change } from '../../model/change.ts';
import { nodeNameById, type View } from '../../model/view.ts';
import { claimsOfSlot, volumeNamed } from '../../model/volumes/claims.ts';
import { isExternal } from '../../model/volumes/copies.ts';
import { writtenPaths } from '../../model/volumes/directories.ts';
import { candidatesFor } from '../../model/volumes/location.ts';
import { newVolume } from '../../model/volumes/records.ts';
import { keepsData, pathTieOf } from '../../model/volumes/rules.ts';
import { placedWith } from '../../model/volumes/users.ts';
import { SpeculativeView } from '../../store/speculative-view.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { idMaker, scopeOf } from '../http/request.ts';
import { mayQueryPaths, reportOf } from './host-reports.ts';

/** A host path that a service begins to write to, and that has no record. */
interface NewPath {
  readonly service: Service;
  readonly path: string;
  /** The pin that holds the first replica. */
  readonly pin: string;
}

interface Host extends AskedHost {
  readonly node: ClusterNode;
}

export async function withPinsAtData(
  host: ApiHost,
  cluster: ManagedCluster,
  request: Request,
  changes: readonly Change[],
): Promise<Change[]> {
  const { store } = cluster;
  const { caller } = scopeOf(request);
  // Without the grant, a new path is refused later.
  const searched = mayQueryPaths(caller) ? newPaths(store, changes) : [];
  const nodes = new Set(searched.flatMap(({ service }) => allowedNodes(store, service)));
  const asked = { Project: '', Paths: [...new Set(searched.map(({ path }) => path))], Volumes: [] };
  const hosts = [...nodes].map(async (node) => ({
    node,
    name: nodeName(node),
    report: await reportOf(cluster, caller, node, asked),
  }));
  return [...changes, ...pinsAtData(store, changes, await Promise.all(hosts), idMaker(host))];
}

/** Returns the records that pin the services of `changes` to the nodes with their data. Pure. */
export function pinsAtData(
  before: View,
  changes: readonly Change[],
  hosts: readonly Host[],
  newId: NewId,
): Change[] {
  if (hosts.length === 0) return [];
  const after = new SpeculativeView(before);
  // Changes that can't be applied are refused later, with their own error.
  if (!after.apply({ now: 0, changes }).ok) return [];
  return newPaths(before, changes).flatMap((newPath) => {
    const { service, path } = newPath;
    try {
      const pins = [...choosePins(after, newPath, hosts)].map(([name, { node }]): Change => {
        const object = newVolume(newId(), name, service.Spec.Labels[stackLabel], node);
        return { op: 'create', kind: 'volume', object };
      });
      // Later paths must be on the same nodes.
      after.apply({ now: 0, changes: pins });
      return pins;
    } catch (cause) {
      const message = `service ${service.Spec.Name}: ${path} ${messageOf(cause)}`;
      throw new ShoalError('failed-precondition', message, { cause });
    }
  });
}

/** A service that may run on only one node needs no search, because the user has chosen. */
function newPaths(before: View, changes: readonly Change[]): NewPath[] {
  return changes.flatMap((change) => {
    if (change.kind !== 'service' || !('object' in change) || !keepsData(change.object)) return [];
    const service = change.object;
    const { ID, Spec } = service;
    const former = before.get('service', ID);
    const used = former ? writtenPaths(before, former.Spec, ID).map(({ path }) => path) : [];
    const ownPin = serviceOption(Spec.Labels, 'volume.sticky') ? slotPinName(Spec.Name, 1) : undefined;
    const found = volumeMountsOf(Spec, ID).flatMap(({ path, pin, isWritable, nameIn }) => {
      if (!path || !pin || !isWritable || used.includes(path) || path.includes('{{')) return [];
      const isKnown = volumeNamed(before, nameIn(1)) || isExternal(before, nameIn(1));
      return isKnown ? [] : { service, path, pin: ownPin ?? pin };
    });
    const isFree = found.length > 0 && allowedNodes(before, service).length > 1;
    return isFree && pathTieOf(service) !== 'none' ? found : [];
  });
}

function allowedNodes(view: View, { Spec }: Service): ClusterNode[] {
  const constraints = parseConstraints(Spec.TaskTemplate.Placement?.Constraints);
  return view.list('node').filter((node) => matchesConstraints(constraints, node));
}

/** Returns the node for each new pin. Replicas that run apart get one copy each. */
function choosePins(view: View, { service, path, pin }: NewPath, hosts: readonly Host[]): Map<string, Host> {
  const { Spec } = service;
  const pins = new Map<string, Host>();
  const allowedIds = allowedNodes(view, service).map((node) => node.ID);
  const allowed = hosts.filter(({ node }) => allowedIds.includes(node.ID));
  if (allowed.some(({ report }) => report.Paths[path]?.IsShared)) return pins;
  const earlier = earlierPlace(view, service);
  if (earlier) {
    requireNoOtherHolder(view, allowed, path, earlier);
    return pins;
  }
  const maxCopies = pathTieOf(service) === 'apart' ? Spec.Mode.Replicated?.Replicas || 1 : 1;
  const holders = findHolders(allowed, { path, maxCopies, isDeployed: false });
  const copies = distinctHolders(holders, path);
  if (holders.length === allowed.length && copies.length === 1) return pins;
  for (const [at, holder] of copies.entries()) {
    const name = at === 0 ? pin : slotPinName(Spec.Name, at + 1);
    if (!volumeNamed(view, name)) pins.set(name, holder);
  }
  return pins;
}

interface Place {
  /** The name of a volume or a pin. */
  readonly name: string;
  readonly nodeId: NodeId;
}

/** Returns the node to which other data already ties the service's first replica. */
function earlierPlace(view: View, { ID, Spec }: Service): Place | undefined {
  const [claim] = claimsOfSlot(view, { ServiceID: ID, Slot: 1 }, Spec);
  const names = claim ? placedWith(view, claim).names : [];
  return names.flatMap((name) => candidatesFor(view, name).map((nodeId) => ({ name, nodeId })))[0];
}

function requireNoOtherHolder(view: View, allowed: readonly Host[], path: string, { name, nodeId }: Place) {
  const state = allowed.find(({ node }) => node.ID === nodeId)?.report.Paths[path];
  if (!state || hasData(state)) return;
  const holders = findHolders(allowed, { path, maxCopies: allowed.length, isDeployed: false });
  if (holders.length === 0) return;
  const node = nodeNameById(view, nodeId);
  throw new ShoalError(
    'failed-precondition',
    `holds data on ${hostNames(holders)}, but the service has other data on node ${node} (${name}). Put all the data on one node, or start without these files with the placement constraint node.hostname==${node}`,
  );
}
