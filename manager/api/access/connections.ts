/** Tracks the client of each connection. Listeners register the client, and requests on unregistered connections are refused. */
import type { Duplex } from 'node:stream';

export type Peer = { readonly name: string; readonly address: string } & (
  | {
      /** A client of a local socket, or a client that --tlscacert accepts. Both have full access. */
      readonly kind: 'trusted';
      /** Returns a more exact client name for the audit log. It is asynchronous because finding a local uid takes milliseconds. */
      readonly identify?: () => Promise<string> | undefined;
    }
  | { readonly kind: 'user'; readonly fingerprint: string }
);

const peers = new WeakMap<Duplex, Peer>();

export function registerPeer(connection: Duplex, peer: Peer): void {
  peers.set(connection, peer);
}

export function peerOf(connection: Duplex): Peer | undefined {
  return peers.get(connection);
}
