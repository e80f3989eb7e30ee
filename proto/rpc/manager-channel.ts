/** Connections from a node of the cluster to a manager's port. */
import { createChannel, type NodeIdentity, type RpcChannel } from './grpc.ts';
import type { Keepalive } from './keepalive.ts';

/** Presents the node's certificate, and accepts only a manager of the same cluster. */
export function managerChannel(address: string, identity: NodeIdentity, keepalive?: Keepalive): RpcChannel {
  return createChannel(address, {
    identity,
    roots: identity.rootsPem,
    serverName: 'swarm-manager',
    keepalive,
  });
}

/** Runs `call` on a new connection, which is closed afterwards. */
export async function withManagerChannel<T>(
  address: string,
  identity: NodeIdentity,
  call: (channel: RpcChannel) => Promise<T>,
): Promise<T> {
  const channel = managerChannel(address, identity);
  try {
    return await call(channel);
  } finally {
    channel.close();
  }
}
