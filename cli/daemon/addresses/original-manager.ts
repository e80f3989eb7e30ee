/**
 * Finds out whether this host is a copy of a manager that still runs. The copy must not start its manager: it would vote
 * under the original's name, or lead a second cluster with the same services.
 */
import { connect } from 'node:tls';
import type { HeldIdentity } from '../../../agent/identity/identity-options.ts';
import { duplicateNode } from '../../../proto/rpc/duplicate-node.ts';
import { clientContext } from '../../../proto/rpc/tls-context.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import { splitHostPort } from '../../../proto/syntax/host-port.ts';
import { hostOf } from '../host-addresses.ts';

/** The start of a manager whose address has changed is delayed by this time at most. */
const answerTimeoutMs = 2_000;

/**
 * Throws when a manager with this node's id answers at `address`. To be called before this node listens, so that it does
 * not reach itself through a forwarded address.
 */
export async function refuseCopiedManager(address: string, held: HeldIdentity, clock: Clock): Promise<void> {
  const { identity, certificate } = held;
  const isOriginalThere = await new Promise<boolean>((resolve) => {
    const socket = connect({
      ...splitHostPort(address),
      // A node's certificate has its id as a DNS name.
      servername: certificate.nodeId,
      ALPNProtocols: ['h2'],
      secureContext: clientContext(identity.rootsPem, identity),
    });
    const finish = (isVerified: boolean): void => {
      timer.cancel();
      socket.destroy();
      resolve(isVerified);
    };
    const timer = clock.after(answerTimeoutMs, () => finish(false));
    socket.on('error', () => finish(false));
    socket.on('secureConnect', () => finish(true));
  });
  if (isOriginalThere) throw duplicateNode(certificate.nodeId, hostOf(address), 'manager');
}
