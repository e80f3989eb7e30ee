/** Errors with which the dispatcher refuses agents. */

import type { NodeId } from '../../proto/objects/ids.ts';
import { quorumLost } from '../../proto/options/isolation.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';

/** Returns the error for a call that only the leader handles. Shoal's agents then connect to the address in `leader`. */
export function notLeader(leaderAddress: string | undefined): ShoalError {
  return leaderAddress === undefined
    ? new ShoalError(
        'not-leader',
        'this manager is not the leader, and the cluster has no leader at the moment: try another manager or wait',
      )
    : new ShoalError('not-leader', `this manager is not the leader: ask ${leaderAddress}`, {
        details: { leader: leaderAddress },
      });
}

/** An agent that gets this error from another node keeps the tasks running that it would stop on isolation by default. */
export function noQuorum(): ShoalError {
  return new ShoalError('not-leader', notLeader(undefined).message, { details: { reason: quorumLost } });
}

export function nodeNotFound(nodeId: NodeId): ShoalError {
  return new ShoalError('not-found', `node ${nodeId} not found: it was removed from the cluster`);
}

export function stockManager(nodeId: NodeId): ShoalError {
  return new ShoalError(
    'failed-precondition',
    `node ${nodeId} joined with a manager token, but a Docker Engine can't be a manager of a Shoal cluster: ` +
      'leave with "docker swarm leave --force" and join with the worker token, or run shoald there',
  );
}
