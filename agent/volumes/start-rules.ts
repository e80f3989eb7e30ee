/** Decides whether a task may start on this node's volumes, and which containers the task must wait for. Pure. */

import {
  nodeIdLabel,
  serviceIdLabel,
  taskIdLabel,
  taskNameLabel,
} from '../../proto/objects/container-labels.ts';
import { isSameData, type VolumeMarker } from '../../proto/objects/volume.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { type TaskVolume, taskVolumesLabel } from '../../proto/volumes/task-volumes.ts';
import type { EngineVolume, VolumeContainer } from '../engine/engine-volumes.ts';
import type { WireTask } from '../message-conversion.ts';

type Labels = VolumeContainer['labels'];

/** Returns an empty list for a task without the label, such as one from Docker's managers. */
export function recordedVolumes(task: WireTask): readonly TaskVolume[] {
  return JSON.parse(task.annotations?.labels?.[taskVolumesLabel] ?? '[]');
}

/** `used` is the volume's marker from when an earlier task started on this node. The volume must still have that marker. */
export function withEarlierUse(record: TaskVolume, used: VolumeMarker | undefined): TaskVolume {
  const isSame = isSameData(used, { ID: record.id, Generation: record.generation });
  return isSame ? { ...record, expected: 'marker' } : record;
}

/** Whether the leader's marker may replace the stored one. The volume may have changed since the inventory that the leader has. */
export function mayMark(marker: VolumeMarker, stored?: VolumeMarker, used?: VolumeMarker): boolean {
  // A volume that has lost the marker of its earlier use was recreated.
  if (isSameData(used, marker)) return false;
  if (!stored) return true;
  return stored.Generation > 0 && (stored.ID !== marker.ID || stored.Generation <= marker.Generation);
}

/** Returns why a task must not start on this node's copy of a volume, or undefined when the task may start. */
export function startRefusal(
  record: TaskVolume,
  found: EngineVolume | undefined,
  node: string,
): string | undefined {
  if (record.refusal) return record.refusal;
  const { name, id, generation, expected } = record;
  const marker = found?.marker;
  const inspect = `See its copies with "${shoal} volume inspect --pretty ${name}"`;
  const choose = `${inspect}, and choose one with "${shoal} volume assign ${name} NODE [--empty]"`;
  if (marker?.ID === id && marker.Generation > generation) {
    return `volume ${name} on node ${node} is newer than the managers expected when they assigned this task (generation ${marker.Generation}, not ${generation}). ${choose}`;
  }
  if (found?.hostPath && !found.directory) {
    return `the directory ${found.hostPath} is missing on node ${node}, or its disk is not mounted. Put the directory back, restore it with "${shoal} volume restore ${name} --force", or start without data with "${shoal} volume assign ${name} ${node} --empty"`;
  }
  if (!expected) return undefined;
  if (!found || marker?.Generation === 0) {
    return `volume ${name} is missing on node ${node}, which had its data. ${choose}`;
  }
  if (expected === 'volume' || (marker?.ID === id && marker.Generation === generation)) return undefined;
  const problem = marker?.ID === id ? 'is an outdated copy' : 'is not the one that had the data';
  return `volume ${name} on node ${node} ${problem}. ${choose}`;
}

/** Whether the container belongs to one of this node's tasks, and that task has ended, is stopping, or is no longer assigned. */
export function isRetired(
  { labels }: VolumeContainer,
  nodeId: string,
  isWanted: (taskId: string) => boolean,
): boolean {
  return labels[nodeIdLabel] === nodeId && !isWanted(labels[taskIdLabel] ?? '');
}

/**
 * Whether a container is an earlier task for the same slot. It may belong to an earlier service of the same name, or to another node id on this engine
 * (from a Docker Swarm or an earlier membership). `own` are the labels of the new task's container.
 */
export function isPredecessor({ labels }: VolumeContainer, own: Labels): boolean {
  const [other, mine] = [slotOf(labels), slotOf(own)];
  if (!other || other.service !== mine?.service) return false;
  if (labels[serviceIdLabel] !== own[serviceIdLabel]) return other.slot === mine.slot;
  // Global tasks are excluded, because nodes that share an engine each have their own task of a global service.
  return labels[nodeIdLabel] !== own[nodeIdLabel] && other.slot === mine.slot && mine.slot !== 'global';
}

function slotOf(labels: Labels): { service: string; slot: string } | undefined {
  const [, service, slot] = /^(.+)\.([^.]+)\.[^.]+$/.exec(labels[taskNameLabel] ?? '') ?? [];
  if (service === undefined || slot === undefined) return undefined;
  return { service, slot: slot === labels[nodeIdLabel] ? 'global' : slot };
}

export function waitMessage(container: VolumeContainer, volume: string, nodeId: string): string {
  const waiting = `waiting for container ${container.name} to stop, because it writes to volume ${volume}`;
  return container.labels[nodeIdLabel] === nodeId
    ? waiting
    : `${waiting}. It belongs to another cluster or node on the same engine: stop it there`;
}
