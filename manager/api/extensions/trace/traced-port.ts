/** Finds the service that receives connections to a node's published port. Pure. */
import { hasAddress } from '../../../../proto/networks/node-addresses.ts';
import { addressedPorts, isLoopback } from '../../../../proto/networks/port-addresses.ts';
import { isIngressPort } from '../../../../proto/networks/published-ports.ts';
import { runsShoald } from '../../../../proto/objects/node.ts';
import type { ClusterNode, Service } from '../../../../proto/objects/objects.ts';
import { isIpv6 } from '../../../../proto/syntax/ip-address.ts';
import type { AddressedPort } from '../../../../proto/syntax/port-syntax.ts';
import type { View } from '../../../model/view.ts';

export interface Destination {
  readonly port: number;
  readonly protocol: 'tcp' | 'udp';
  readonly isIpv6: boolean;
}

/** Returns the matching ingress port, or why there is none. If the port has several addresses, picks the best one for `node`. */
export function tracedPort(
  view: View,
  node: ClusterNode,
  to: Destination,
): { readonly service: Service; readonly port: AddressedPort } | { readonly fault: string } {
  const name = `port ${to.port}/${to.protocol}`;
  const publishing = view
    .list('service')
    .flatMap((service) => addressedPorts(service).map((port) => ({ service, port })))
    .filter(({ port }) => port.PublishedPort === to.port && port.Protocol === to.protocol);
  const [first] = publishing;
  if (first === undefined) return { fault: `no service publishes ${name}` };
  const { service } = first;
  const addresses = publishing.flatMap((one) => (one.service === service && one.port.HostIP) || []);
  const only = addresses.length === 0 ? '' : ` only on ${addresses.join(' and ')}`;
  const what = `service ${service.Spec.Name} publishes ${name}${only}`;
  if (!isIngressPort(first.port)) {
    return {
      fault: `${what} in mode=host: only nodes that run one of its tasks answer on it, and their engine forwards the connection`,
    };
  }
  if (addresses.length === 0) return first;
  if (!runsShoald(node))
    return {
      fault: `${what}, but the node keeps the port closed: ports on specific addresses need shoald`,
    };
  const ofFamily = addresses.filter((address) => isIpv6(address) === to.isIpv6);
  const own = ofFamily.filter((address) => hasAddress(node, address));
  const HostIP = own.find((address) => !isLoopback(address)) ?? own[0] ?? ofFamily[0];
  if (HostIP === undefined) return { fault: `${what}: trace it ${to.isIpv6 ? 'without' : 'with'} --ipv6` };
  return { service, port: { ...first.port, HostIP } };
}
