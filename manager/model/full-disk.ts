/** Reads from a node's reports whether its disk is too full to start containers. Pure. */

import type { Remedy } from '../../proto/api/problems.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { engineDiskFullLabel, leastFreeBytes } from '../../proto/objects/node-labels.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import { readOnly } from '../../proto/problems/remedies.ts';

/** The label also covers inodes and the disk of the images. */
export function hasFullDisk({ Description, FreeBytes }: ClusterNode): boolean {
  return (
    Description.Engine.Labels[engineDiskFullLabel] === 'true' ||
    (FreeBytes ?? leastFreeBytes) < leastFreeBytes
  );
}

export function refusalOfDisk(node: ClusterNode): string | undefined {
  return hasFullDisk(node) ? `the disk of node ${nodeName(node)} is full` : undefined;
}

/** `docker system df` alone would miss the copies of replicated volumes, logs, and all files that are not Docker's. */
export const diskUseCommand = `docker system df; du -xah -d 4 "$(stat -c %m "$(docker info -f '{{.DockerRootDir}}')")" | sort -h | tail`;

export function fullDiskRemedy(node: ClusterNode): Remedy {
  return readOnly('free some space; to see what uses the disk', diskUseCommand, nodeName(node));
}
