/**
 * Describes a lost quorum from the view of a manager that has no leader. That manager knows which managers are unreachable, but not whether they are
 * running. Pure.
 */
import type { Problem, Remedy } from '../../proto/api/problems.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import { problemOf } from '../model/problem.ts';
import { nodeNameById, type View } from '../model/view.ts';

/** The part of Raft's status that says whether this manager is in a quorum. */
export interface QuorumStatus {
  readonly role: string;
  readonly leader: object | undefined;
  readonly members: readonly {
    readonly nodeId: string;
    readonly address: string;
    readonly isLearner: boolean;
    readonly isActive: boolean;
  }[];
}

export function lostQuorum(view: View, self: NodeId, { members }: QuorumStatus, sinceMs: number): Problem {
  const voters = members.filter(({ isLearner }) => !isLearner);
  const missing = voters.filter(({ isActive }) => !isActive);
  const names = missing.map(({ nodeId, address }) => `${nodeNameById(view, nodeId)} (${address})`).join(', ');
  const reached = voters.length - missing.length;
  const needed = Math.floor(voters.length / 2) + 1;
  const Name = nodeNameById(view, self);
  const problem = (Cause: string, Advice: Remedy[]) =>
    problemOf({ Type: 'node', ID: self, Name }, 'no-quorum', { Cause, Advice, sinceMs });
  if (reached >= needed) {
    return problem(
      `this manager knows no leader, although it reaches ${reached} of ${voters.length} managers${names && ` (not ${names})`}`,
      [{ Text: 'run "shoal info" and "journalctl -u shoald" on each manager' }],
    );
  }
  const unlock = view.cluster()?.Private.UnlockKey ? ', and run "shoal swarm unlock"' : '';
  return problem(
    `this manager has no quorum: it can't reach ${names}, and ${needed} of ${voters.length} managers are needed. Unless the other managers have their own quorum, the cluster accepts no changes and replaces no tasks`,
    [
      {
        Text: `run "shoal info" on the managers that it can't reach. If they answer, repair their connection to ${Name}; otherwise start shoald there${unlock}`,
      },
      {
        Text: 'only if they are permanently lost',
        Command: 'shoal swarm init --force-new-cluster',
        Host: Name,
      },
    ],
  );
}
