/** Describes conflicts of published ports and of subnets. Pure. */

import { overlapWithHost } from '../../../proto/networks/host-overlap.ts';
import { hasPortAddresses } from '../../../proto/networks/port-addresses.ts';
import { isIngressPort, portKey } from '../../../proto/networks/published-ports.ts';
import type { ServiceId } from '../../../proto/objects/ids.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode, NetworkSpec, Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { formatSubnet, overlaps, subnetsOf } from '../../../proto/syntax/ip-address.ts';
import type { View } from '../view.ts';

/**
 * Returns Docker's error message if another service already publishes a port of `spec`, and undefined otherwise. Two services may publish the same host
 * port, because the scheduler places them on different nodes. `self` identifies the service if it already exists.
 */
export function describePortConflict(
  view: Pick<View, 'find' | 'get' | 'claims'>,
  spec: ServiceSpec,
  self?: ServiceId,
): string | undefined {
  for (const port of spec.EndpointSpec?.Ports ?? []) {
    if (!port.PublishedPort) continue;
    const inUse = (service: Service, how: string) => {
      const hint = [spec, service.Spec].some(hasPortAddresses)
        ? "; services can't share it on different addresses either: choose another number"
        : '';
      return `port '${port.PublishedPort}' is already in use by service '${service.Spec.Name}' (${service.ID}) as ${how}${hint}`;
    };
    const holder = view.claims.holderOfPort(portKey(port));
    const other = holder === self ? undefined : view.get('service', holder);
    if (other) return inUse(other, 'an ingress port');
    if (!isIngressPort(port)) continue;
    const onHosts = view.find('service', 'hostPort', portKey(port)).find((service) => service.ID !== self);
    if (onHosts) return inUse(onHosts, 'a host-published port');
  }
  return undefined;
}

/** Returns an error message if a subnet of `spec` overlaps another network's subnet, and undefined otherwise. */
export function describeSubnetConflict(view: View, spec: NetworkSpec): string | undefined {
  const asked = subnetsOf(spec.IPAMOptions?.Configs);
  if (asked.length === 0) return undefined;
  for (const other of view.list('network')) {
    for (const theirs of subnetsOf(other.IPAMOptions.Configs)) {
      const ours = asked.find((subnet) => overlaps(subnet, theirs));
      if (ours) {
        return `subnet ${formatSubnet(ours)} of network ${spec.Name} overlaps ${formatSubnet(theirs)}, which network ${other.Spec.Name} uses: choose another`;
      }
    }
  }
  const nodes = view.list('node').filter(({ Status }) => Status.State !== 'down');
  const refusals = hostOverlaps(nodes, spec).filter(({ isRefused }) => isRefused);
  const isUseless = nodes.length > 0 && refusals.length === nodes.length;
  return isUseless ? `${refusals[0]!.text}: choose another` : undefined;
}

/** Returns a warning if a subnet of `spec` overlaps a network of any node's host, and undefined otherwise. */
export function describeHostOverlap(view: View, spec: NetworkSpec): string | undefined {
  const found = hostOverlaps(view.list('node'), spec);
  const worst = found.find(({ isRefused }) => isRefused) ?? found[0];
  if (worst === undefined) return undefined;
  const effect = worst.isRefused
    ? 'that node will run no tasks on this network'
    : 'that host will not reach other machines in this subnet while it has tasks on this network';
  return `${worst.text}: ${effect}${found.length > 1 ? ` (it overlaps on ${found.length} nodes)` : ''}`;
}

/** Returns an entry for each node whose host has a network that overlaps a subnet of `spec`. */
function hostOverlaps(
  nodes: readonly ClusterNode[],
  spec: NetworkSpec,
): { text: string; isRefused: boolean }[] {
  const subnets = subnetsOf(spec.IPAMOptions?.Configs);
  return nodes.flatMap(({ ID, Description, HostNetworks = [] }) => {
    const found = subnets.flatMap((subnet) => {
      const overlap = overlapWithHost(subnet, HostNetworks);
      if (overlap === undefined) return [];
      const text = `on node ${nodeName({ Description, ID })}, subnet ${formatSubnet(subnet)} of network ${spec.Name} ${overlap.what}`;
      return [{ text, isRefused: overlap.harm !== 'hides' }];
    });
    return found.find(({ isRefused }) => isRefused) ?? found[0] ?? [];
  });
}
