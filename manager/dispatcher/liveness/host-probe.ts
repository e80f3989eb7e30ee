/**
 * Tests whether a host is up without a program of ours on it, by a TCP connection to its cluster port. A refused
 * connection counts as up, because the host's kernel sent the refusal.
 */
import { connect } from 'node:net';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import { withoutBrackets } from '../../../proto/syntax/host-port.ts';
import type { View } from '../../model/view.ts';

const usualClusterPort = 2377;
const hostCheckTimeoutMs = 5_000;

/** What a probe looks for: the host, or a daemon that listens on it, in which case a refusal does not count. */
export type Probed = 'host' | 'daemon';

/** Resolves with whether `host` responded at `port` within `timeoutMs`. Rejects for an invalid port. */
export type ProbeHost = (host: string, port: number, timeoutMs: number, probed?: Probed) => Promise<boolean>;

export function tcpProbe(clock: Clock): ProbeHost {
  return (host, port, timeoutMs, probed = 'host') =>
    new Promise((resolve) => {
      const socket = connect({ host, port });
      const end = (isUp: boolean): void => {
        timer.cancel();
        socket.destroy();
        resolve(isUp);
      };
      let timer = clock.after(timeoutMs, () => {
        // A response may have arrived while this process was busy. It is read before the next timer fires.
        timer = clock.after(0, () => end(false));
      });
      socket.on('connect', () => end(true));
      socket.on('error', (error: NodeJS.ErrnoException) =>
        end(probed === 'host' && error.code === 'ECONNREFUSED'),
      );
    });
}

/**
 * A node's address, empty when it is unknown, and the port on which its daemon listens when it is a manager. On a
 * worker the port is closed, and the kernel refuses the connection, which is enough.
 */
export function probeTargetOf(
  view: View,
  nodeId: NodeId,
  selfNodeId: string,
): { host: string; port: number } {
  const [node, self] = [view.get('node', nodeId), view.get('node', selfNodeId as NodeId)];
  const address = node?.ManagerStatus?.Addr ?? self?.ManagerStatus?.Addr ?? '';
  return {
    host: withoutBrackets(node?.Status.Addr ?? ''),
    port: Number(/:(\d+)$/.exec(address)?.[1] ?? usualClusterPort),
  };
}

/** Returns a test of whether a node's host is up. One that can't be probed counts as up. */
export function hostCheck(
  probe: ProbeHost,
  view: View,
  selfNodeId: string,
): (nodeId: NodeId, probed?: Probed) => Promise<boolean> {
  return async (nodeId, probed) => {
    const { host, port } = probeTargetOf(view, nodeId, selfNodeId);
    return host === '' || probe(host, port, hostCheckTimeoutMs, probed).catch(() => true);
  };
}
