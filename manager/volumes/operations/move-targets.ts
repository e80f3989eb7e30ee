/** Decides to which nodes volumes can be moved, by the scheduler's filters for the services that follow them. Pure. */

import type { NodeId } from '../../../proto/objects/ids.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode, Service, Task, Volume } from '../../../proto/objects/objects.ts';
import { hasCapability } from '../../../proto/options/agent-capabilities.ts';
import type { View } from '../../model/view.ts';
import { placedSpec, refusalOfNewDirectories } from '../../model/volumes/directories.ts';
import { hasData, refusalOfHost, refusalOfOverwrite } from '../../model/volumes/operations.ts';
import { boundUsersOf, liveTasksOf } from '../../model/volumes/users.ts';
import type { NodeFilter } from '../../scheduler/filter-types.ts';
import { type NodeEntry, NodeTable } from '../../scheduler/node-table.ts';
import { filtersFor, isAvailable } from '../../scheduler/placement-filters.ts';

/** A node, and why the volumes can't be moved there; undefined when they can. */
export interface MoveTarget {
  readonly node: ClusterNode;
  readonly refusal: string | undefined;
}

/** All nodes but the owner, those with the fewest tasks and volumes first. */
export function moveTargets(
  view: View,
  volumes: readonly Volume[],
  isForced: boolean,
  table = NodeTable.build(view),
): MoveTarget[] {
  const filters = filtersOf(view, table, volumes);
  const load = ({ id, activeTasks }: NodeEntry) => activeTasks + view.find('volume', 'node', id).length;
  const refusalOfData = (node: ClusterNode) =>
    volumes
      .filter(hasData)
      .map((volume) => refusalOfHost(node) ?? refusalOfOverwrite(volume, node, isForced))
      .find(Boolean) ?? refusalOfVerification(view, volumes, node.ID);
  return [...table.nodes.values()]
    .filter(({ id }) => id !== volumes[0]?.NodeID)
    .sort((a, b) => load(a) - load(b))
    .map((entry) => ({
      node: entry.node,
      refusal:
        refusalOfEntry(entry, filters) ??
        refusalOfData(entry.node) ??
        refusalOfNewDirectories(view, volumes, entry.id),
    }));
}

/** The nodes, the owner included, on which the services of the volumes could start now. */
export function nodesForServices(view: View, volumes: readonly Volume[], table: NodeTable): ClusterNode[] {
  const filters = filtersOf(view, table, volumes);
  return [...table.nodes.values()].filter((entry) => !refusalOfEntry(entry, filters)).map(({ node }) => node);
}

/** Agents of 0.3.0 can't compare a copy with its source, and with rsync before 3.3.0 they write wrong data. */
export function refusalOfVerification(
  view: View,
  volumes: readonly Volume[],
  target: NodeId,
): string | undefined {
  const source = volumes.find(hasData)?.NodeID;
  const older = (source ? [source, target] : [])
    .map((id) => view.get('node', id))
    .find((node) => node && !hasCapability(node.Description.Engine.Labels, 'verified-copies'));
  return (
    older &&
    `shoald on node ${nodeName(older)} can't verify the copy: upgrade it to Shoal 0.4.0 or newer (docs/upgrade.md)`
  );
}

/**
 * Why the services of a running move could not start on its target. A target that is not ready passes, because the
 * move's requests wait for it for a while.
 */
export function refusalOfPlacement(
  view: View,
  volumes: readonly Volume[],
  target: NodeId,
): string | undefined {
  const table = NodeTable.build(view);
  const entry = table.nodes.get(target);
  if (entry?.node.Spec.Availability === 'active' && !isAvailable(entry)) return undefined;
  return entry && refusalOfEntry(entry, filtersOf(view, table, volumes));
}

/**
 * Why new data on `target` would stop a service that runs, and not start it again. Without a running service nothing is
 * refused, so that data can be brought back before the constraints are adapted to other nodes.
 */
export function refusalOfNewOwner(view: View, volume: Volume, target: NodeId): string | undefined {
  const isOwnerUp = view.get('node', volume.NodeID)?.Status.State === 'ready';
  if (target === volume.NodeID || !isOwnerUp || liveTasksOf(view, volume).length === 0) return undefined;
  const refusal = refusalOfPlacement(view, [volume], target);
  return refusal && `${refusal}. Choose another node with --node, or change that first`;
}

type ServiceFilters = readonly (readonly [Service, NodeFilter[]])[];

function filtersOf(view: View, table: NodeTable, volumes: readonly Volume[]): ServiceFilters {
  const services = new Set(
    volumes.flatMap(({ Spec }) => boundUsersOf(view, Spec.Name).map(({ service }) => service)),
  );
  return [...services].map((service) => {
    // Filters read nothing else of the task, and a service may have none at present.
    const task = { ServiceID: service.ID } as Task;
    return [service, filtersFor({ view, table, task, spec: placedSpec(view, service.ID, service.Spec) })];
  });
}

function refusalOfEntry(entry: NodeEntry, services: ServiceFilters): string | undefined {
  const { Spec, Status } = entry.node;
  const node = `node ${nodeName(entry.node)}`;
  if (Spec.Availability !== 'active')
    return `${node} is ${Spec.Availability === 'drain' ? 'drained' : 'paused'}`;
  if (!isAvailable(entry)) return `${node} is ${Status.State === 'down' ? 'down' : 'not ready'}`;
  for (const [service, filters] of services) {
    const failed = filters.find((filter) => !filter.passes(entry));
    if (failed)
      return `${node} can't run service ${service.Spec.Name}: ${failed.explain([entry], 1).join('; ')}`;
  }
  return undefined;
}
