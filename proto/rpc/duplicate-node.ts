/** The error for a host that has the same identity as another running node, such as a cloned virtual machine. */
import { isShoalError, ShoalError } from '../runtime/errors.ts';

const reason = 'duplicate-node';

/** `address` is the host that already runs as this node. */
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
