/**
 * Places tasks that use volumes. In: tasks that claim volumes, and their chosen nodes. Out: the nodes that such a task may or
 * should use, and the records of new volumes. A record is stored in the log entry that assigns the volume's first task.
 */

import type { NewId, NodeId } from '../../proto/objects/ids.ts';
import { nodeName, runsShoald } from '../../proto/objects/node.ts';
import type { ClusterNode, Service, ServiceSpec, Task } from '../../proto/objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../proto/options/placement-constraint.ts';
import { serviceOption } from '../../proto/options/service-options.ts';
import { volumeMountsOf } from '../../proto/options/volume-mounts.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { writtenVolumesOf } from '../../proto/volumes/sent-files.ts';
import { stackOfVolume } from '../model/access/ownership.ts';
import type { Change } from '../model/change.ts';
import { claimsOfServices } from '../model/network-groups.ts';
import type { View } from '../model/view.ts';
import { volumeNamed } from '../model/volumes/claims.ts';
import { copyOn, isRemovedCopy, isStoredOnNodes, nodesWithData } from '../model/volumes/copies.ts';
import { lastStartedTask } from '../model/volumes/last-use.ts';
import { candidatesFor, locate, type VolumeLocation } from '../model/volumes/location.ts';
import { labelledCopies, refusalOfMirrors } from '../model/volumes/pairs.ts';
import { newVolume } from '../model/volumes/records.ts';
import { isSingle } from '../model/volumes/rules.ts';
import { placedWith } from '../model/volumes/users.ts';
import { type NodeFilter, obstacleFilter, type PlacementRequest } from './filter-types.ts';
import type { NodeEntry } from './node-table.ts';

export class VolumePlacement {
  /** The changes that create the records of new volumes. */
  readonly changes: Change[] = [];
  readonly #view: View;
  readonly #newId: NewId;
  readonly #reservations = new Map<string, NodeId>();

  constructor(view: View, newId: NewId) {
    this.#view = view;
    this.#newId = newId;
  }

  locate(volumes: readonly string[], task: Task): VolumeLocation {
    return locate(this.#view, task, volumes, this.#reservations);
  }

  /**
   * Returns the nodes to try first for a task that could run anywhere: nodes that can also run the other services that use its
   * volumes, and the `sharers` of its files. Undefined when the task has no preference.
   */
  preferred(
    volumes: readonly string[],
    task: Task,
    entries: readonly NodeEntry[],
    sharers: readonly Service[],
  ): NodeEntry[] | undefined {
    const view = this.#view;
    const { names = [], services = [] } = volumes.length > 0 ? placedWith(view, volumes[0]!) : {};
    const ownerOf = (all: readonly string[]) =>
      all.flatMap((name) => this.#reservations.get(name) ?? candidatesFor(view, name))[0];
    const nodeId = ownerOf(names) ?? task.Private.PreferredNode ?? ownerOf(claimsOfServices(view, sharers));
    if (nodeId) return entries.filter(({ id }) => id === nodeId);
    const used = entries.filter((entry) => sharers.some(({ ID }) => entry.activeByService.get(ID)));
    const expressions = [...services, ...sharers]
      .filter(({ ID }) => ID !== task.ServiceID)
      .flatMap(({ Spec }) => Spec.TaskTemplate.Placement?.Constraints ?? []);
    const needsMirror = names.length > 0 && labelledCopies(view, names[0]!)?.copies === 2;
    if (expressions.length + used.length === 0 && !needsMirror) return undefined;
    const constraints = parseConstraints([...new Set(expressions)]);
    const fitting = entries.filter(
      ({ node }) => matchesConstraints(constraints, node) && !(needsMirror && refusalOfMirrors(node)),
    );
    const both = fitting.filter((entry) => used.includes(entry));
    return both.length > 0 ? both : fitting;
  }

  /** Must be called after a task of the group was placed. */
  reserve(volumes: readonly string[], node: ClusterNode): void {
    const view = this.#view;
    for (const name of volumes) {
      if (this.#reservations.has(name) || volumeNamed(view, name)) continue;
      // When several copies of the volume exist, only the user may choose between them.
      if (candidatesFor(view, name).length > 1) continue;
      this.#reservations.set(name, node.ID);
      const volume = newVolume(this.#newId(), name, stackOfVolume(view, name), node);
      this.changes.push({ op: 'create', kind: 'volume', object: { ...volume, IsReserved: true } });
    }
  }
}

/**
 * Returns the other services that mount one of the task's files, if any of them all has data or constraints. That one couldn't follow a write on another
 * node. Replicas without data stay spread, because few of them ever write.
 */
export function boundSharersOf(
  view: View,
  task: Task,
  spec: ServiceSpec,
  volumes: readonly string[],
): Service[] {
  if (volumes.length === 0 && !isSingle(spec)) return [];
  const users = writtenVolumesOf(spec).flatMap((name) => view.find('service', 'volume', name));
  const sharers = [...new Set(users)].filter(({ ID }) => ID !== task.ServiceID);
  const hasConstraints = sharers.some(({ Spec }) => Spec.TaskTemplate.Placement?.Constraints?.length);
  return hasConstraints || volumes.length + claimsOfServices(view, sharers).length > 0 ? sharers : [];
}

/** If a task mounts a volume with the name of a removed volume, keeps the task off nodes that still have the removed data. */
export function removedData({ view, task, spec }: PlacementRequest): NodeFilter | undefined {
  const mounts = volumeMountsOf(spec, task.ServiceID);
  if (mounts.length === 0 || view.count('removedVolume') === 0) return undefined;
  if (serviceOption(spec.Labels, 'volume.sticky') === false) return undefined;
  const obstacles = ({ node }: NodeEntry) =>
    mounts.flatMap(({ nameIn }) => removedDataOn(view, node, nameIn(task.Slot ?? node.ID)) ?? []);
  return {
    // The filter is not static, because it depends on volume names, which staticFilterKey does not include.
    isStatic: false,
    passes: (entry) => obstacles(entry).length === 0,
    explain: (failed) => failed.flatMap(obstacles),
  };
}

function removedDataOn(view: View, node: ClusterNode, name: string): string | undefined {
  const host = nodeName(node);
  if (isRemovedCopy(view, node, name))
    return `node ${host} still has data of the removed volume ${name}: delete it with "${shoal} volume rm --node ${host} ${name}", or use it again with "${shoal} volume assign ${name} ${host}"`;
  if (node.Volumes || !runsShoald(node)) return undefined;
  // A machine that rejoins as a new node may hold the removed volume, and becomes ready before it reports its volumes.
  const isNew = view.find('removedVolume', 'name', name).some(({ CreatedAt }) => CreatedAt < node.CreatedAt);
  return isNew ? `node ${host} has not reported yet whether it has the removed volume ${name}` : undefined;
}

/**
 * Some nodes may have a volume without the options that the spec names, and tasks there see other data. A service that has used those copies stays on
 * their nodes, and a service that has used the options avoids them.
 */
export function sameStorage({ view, task, spec }: PlacementRequest): NodeFilter | undefined {
  if (task.Slot === undefined) return undefined;
  const rules = volumeMountsOf(spec, task.ServiceID).flatMap(({ isLocal, isBind, path, scope, nameIn }) => {
    if (isLocal || isBind || path || scope !== 'service') return [];
    const name = nameIn(1);
    const plainIds = nodesWithData(view, name).flatMap((node) =>
      copyOn(node, name)?.IsExternal ? [] : node.ID,
    );
    if (plainIds.length === 0 || (volumeNamed(view, name) && isStoredOnNodes(view, name))) return [];
    const slots = Map.groupBy(view.find('task', 'service', task.ServiceID), ({ Slot }) => Slot);
    const usedIds = [...slots.values()].flatMap((tasks) => lastStartedTask(tasks)?.NodeID ?? []);
    const usesPlain = isStoredOnNodes(view, name) || usedIds.some((id) => plainIds.includes(id));
    return [{ name, plainIds, usesPlain }];
  });
  if (rules.length === 0) return undefined;
  return obstacleFilter(
    'dynamic',
    ({ id }) => rules.find(({ plainIds, usesPlain }) => plainIds.includes(id) !== usesPlain)?.name,
    (name) =>
      `volume ${name} lacks its options on some nodes, so its data is not the same everywhere: "${shoal} doctor" shows how to move it`,
  );
}
