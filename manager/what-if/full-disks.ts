/** Says what the full disks of the remaining nodes mean for a loss. Pure. */
import type { Obstacle } from '../../proto/api/what-if.ts';
import { nodeName } from '../../proto/objects/node.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import { absentManagers } from '../../proto/options/reboot.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import { fullDiskRemedy, hasFullDisk, refusalOfDisk } from '../model/full-disk.ts';

export function diskObstacle(node: ClusterNode | undefined): Obstacle | undefined {
  const Reason = node && refusalOfDisk(node);
  return node && Reason ? { Cause: 'disk', Reason, Advice: [fullDiskRemedy(node)] } : undefined;
}

/** Returns a note if the quorum would need a manager with a full disk. That is no obstacle, because its log may be on another disk. */
export function doubtOfQuorum(nodes: readonly ClusterNode[], lost: ClusterNode): string | undefined {
  const full = nodes.filter((node) => node.ManagerStatus && node.ID !== lost.ID && hasFullDisk(node));
  if (full.length === 0) return undefined;
  const withoutFull = nodes.map(
    (node): ClusterNode =>
      full.includes(node)
        ? { ...node, ManagerStatus: { ...node.ManagerStatus!, Reachability: 'unreachable' } }
        : node,
  );
  if (!absentManagers(lost, withoutFull)) return undefined;
  return `the managers may have no quorum, because the disk is full on ${shortList(full.map(nodeName))}: free some space there`;
}
