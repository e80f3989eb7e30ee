/** Which ports of the nodes that serve routes are tested, and which of them count as closed. Pure. */
import type { HostCheck, PortPath } from '../../proto/objects/host-checks.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import { httpPort, httpsPort, trustedProxiesOf } from '../../proto/routes/settings.ts';
import type { View } from '../model/view.ts';
import { tcpPath } from './port-paths.ts';

/** From one other node, so that the work grows linearly with the cluster. */
export function routePaths(testers: readonly ClusterNode[]): PortPath[] {
  if (testers.length < 2) return [];
  return testers.flatMap((to, at) =>
    to.RouteServer?.IsServing
      ? [httpPort, httpsPort].map((port) => tcpPath(testers.at(at - 1)!, to, to.Status.Addr, port, 'routes'))
      : [],
  );
}

/**
 * `paths` were probed, and `blocked` of them failed. The firewall's rules count too: they may let only the other nodes
 * in. Behind trusted proxies, either can be on purpose.
 */
export function closedRoutePorts(
  view: View,
  { NodeID, Firewall }: Pick<HostCheck, 'NodeID' | 'Firewall'>,
  paths: readonly PortPath[],
  blocked: readonly PortPath[],
): HostCheck['ClosedRoutePorts'] {
  if (!view.get('node', NodeID)?.RouteServer?.IsServing) return undefined;
  const hasProxies = trustedProxiesOf(view.cluster()?.Spec.Labels ?? {}).length > 0;
  return [httpPort, httpsPort].filter((port) => {
    const hasNoRule = Firewall?.PortsWithoutRule?.includes(port) ?? false;
    const isBlocked = blocked.some(({ To, Port }) => To === NodeID && Port === port);
    return hasProxies ? hasNoRule && (isBlocked || paths.length === 0) : hasNoRule || isBlocked;
  });
}
