/** The filter for ports that are published on single addresses: a node must keep them off its other addresses. */
import { hasAddress, obeysAddresses } from '../../proto/networks/node-addresses.ts';
import { hasPortAddresses, isLoopback, withAddresses } from '../../proto/networks/port-addresses.ts';
import { isIngressPort } from '../../proto/networks/published-ports.ts';
import { groupBy } from '../../proto/runtime/grouping.ts';
import type { NodeFilter, PlacementRequest } from './filter-types.ts';
import type { NodeEntry } from './node-table.ts';
import { hasOrHave, nodes, whyUnable } from './unschedulable-reason.ts';

/** Earlier engines forward packets that a neighbour addresses to 127.0.0.1. Only a neighbour could probe that. */
const firstGuardingEngine = 28;

export function portAddresses({ spec, table }: PlacementRequest): NodeFilter | undefined {
  if (!hasPortAddresses(spec)) return undefined;
  const ports = withAddresses(spec);
  const addressesOf = (list: typeof ports) => [...new Set(list.flatMap(({ HostIP }) => HostIP ?? []))];
  const all = addressesOf(ports);
  const onHost = addressesOf(ports.filter((port) => !isIngressPort(port)));
  const onMesh = addressesOf(ports.filter(isIngressPort));
  const obstacleOf = ({ node, plane }: NodeEntry): string | undefined => {
    if (!obeysAddresses(node)) return whyUnable(node);
    // A node that does not report its addresses may have one that no other node has.
    const lacks = (address: string) =>
      !hasAddress(node, address) && (node.HostNetworks !== undefined || table.hasNodeWith(address));
    // A proxy reaches only the tasks of its own node, through a port of the engine on 127.0.0.1.
    const isProxied = plane.kind === 'proxy' && onMesh.length > 0;
    const missing = onHost.find(lacks) ?? (isProxied && onMesh.every(lacks) ? onMesh[0] : undefined);
    if (missing !== undefined) return `no address ${missing}`;
    const hasRules = plane.kind === 'vxlan' && (node.Attachments ?? []).length > 0;
    const isOld = Number.parseInt(node.Description.Engine.EngineVersion, 10) < firstGuardingEngine;
    return isOld && !hasRules && (isProxied || onHost.some(isLoopback))
      ? `no overlay networks and a Docker Engine older than ${firstGuardingEngine}, which lets other hosts reach ports on 127.0.0.1: upgrade the engine`
      : undefined;
  };
  return {
    isStatic: false,
    passes: (entry) => obstacleOf(entry) === undefined,
    explain: (failed) =>
      [...groupBy(failed, obstacleOf)].map(
        ([obstacle, { length }]) =>
          `ports are published only on ${all.join(' and ')}, and ${nodes(length)} ${hasOrHave(length)} ${obstacle}`,
      ),
  };
}
