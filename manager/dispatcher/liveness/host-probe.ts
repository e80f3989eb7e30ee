/**
 * Tests whether a host is up by opening a TCP connection to its cluster port. This works even when Shoal is not running there: a
 * refused connection counts as up, because the host's kernel sent the refusal.
 */
import { connect } from 'node:net';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import { withoutBrackets } from '../../../proto/syntax/host-port.ts';
import type { View } from '../../model/view.ts';

const usualClusterPort = 2377;
const hostCheckTimeoutMs = 5_000;

/** The target of a probe. A refused connection counts as a response from a 'host', but not from a 'daemon'. */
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
        // A response may have arrived while this process was busy. One more timer lets the event loop read that response first.
        timer = clock.after(0, () => end(false));
      });
      socket.on('connect', () => end(true));
      socket.on('error', (error: NodeJS.ErrnoException) =>
        end(probed === 'host' && error.code === 'ECONNREFUSED'),
      );
    });
}

/**
 * Returns a node's address (empty if unknown) and the port that its daemon listens on as a manager. On a worker that port is
 * closed, but the kernel's refusal is enough to show that the host is up.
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

/** Returns a function that tests whether a node's host is up. A host that can't be probed counts as up. */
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
