/** Tests whether a given node of the cluster answers at an address. */
import { connect } from 'node:tls';
import type { Clock } from '../runtime/runtime.ts';
import { splitHostPort } from '../syntax/host-port.ts';
import { clientContext, type NodeIdentity } from './tls-context.ts';

const failures: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'connection refused',
  EHOSTUNREACH: 'no route to host',
  ENETUNREACH: 'network unreachable',
  ENOTFOUND: 'unknown name',
  EAI_AGAIN: 'unknown name',
};

/** Resolves with undefined if TLS shows that the node `nodeId` listens at `address`, and otherwise with a few words on what happened. */
export function probeNode(
  { address, nodeId }: { readonly address: string; readonly nodeId: string },
  identity: NodeIdentity,
  clock: Clock,
  timeoutMs: number,
): Promise<string | undefined> {
  return new Promise((resolve) => {
    const socket = connect({
      ...splitHostPort(address),
      // A node's certificate has its id as a DNS name.
      servername: nodeId,
      ALPNProtocols: ['h2'],
      secureContext: clientContext(identity.rootsPem, identity),
    });
    const finish = (failure: string | undefined): void => {
      timer.cancel();
      socket.destroy();
      resolve(failure);
    };
    const timer = clock.after(timeoutMs, () => finish('no answer'));
    socket.on('error', ({ code = '' }: NodeJS.ErrnoException) =>
      finish(failures[code] ?? `another host or program answers: ${code}`),
    );
    socket.on('secureConnect', () => finish(undefined));
  });
}
