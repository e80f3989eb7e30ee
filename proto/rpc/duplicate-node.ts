/** The error for a host that has the identity of a node that runs elsewhere, as a cloned virtual machine does. */
import { isShoalError, ShoalError } from '../runtime/errors.ts';

const reason = 'duplicate-node';

/** `address`: the host that already runs as the node. */
export function duplicateNode(nodeId: string, address: string, role: 'manager' | 'worker'): ShoalError {
  const leave = `shoal swarm leave${role === 'manager' ? ' --force' : ''}`;
  return new ShoalError(
    'failed-precondition',
    `two hosts have the same node id ${nodeId}: this host is refused because ${address} already runs as that node. One of them is a clone, or has a copy of the other's data directory. If this host is the copy, run \`${leave}\` here and join again. If ${address} is the copy, stop shoald there and delete its data directory, then restart shoald here`,
    { details: { reason } },
  );
}

export function isDuplicateNode(error: unknown): error is ShoalError & { code: 'failed-precondition' } {
  return isShoalError(error) && error.details.reason === reason;
}
