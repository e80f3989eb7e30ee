/** Explains why a cluster can't publish ports on the addresses that a service requests. Pure. */
import { dataPlaneOf, isProxy } from '../../../proto/networks/data-plane.ts';
import { hasAddress } from '../../../proto/networks/node-addresses.ts';
import {
  addressedPortText,
  hasPortAddresses,
  portAddressesLabel,
  withAddresses,
} from '../../../proto/networks/port-addresses.ts';
import { isIngressPort } from '../../../proto/networks/published-ports.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode, ServiceSpec } from '../../../proto/objects/objects.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { isIpv6 } from '../../../proto/syntax/ip-address.ts';
import type { AddressedPort } from '../../../proto/syntax/port-syntax.ts';
import { andMore } from '../../../proto/syntax/wording.ts';
import type { View } from '../view.ts';
import { ingressNetwork } from './network-attachment.ts';

function boundPorts(spec: ServiceSpec): (AddressedPort & { HostIP: string })[] {
  return withAddresses(spec).flatMap(({ HostIP, ...port }) => (HostIP ? [{ ...port, HostIP }] : []));
}

/** Throws ShoalError if the cluster would open a port on other addresses than requested, or not at all. */
export function requirePortAddresses(view: View, spec: ServiceSpec): void {
  for (const port of boundPorts(spec).filter(isIngressPort)) {
    const fault = ingressFault(view, spec, port);
    if (fault === undefined) continue;
    throw new ShoalError(
      'invalid-argument',
      `port ${addressedPortText(port)} can't be published in ingress mode, because ${fault}: publish it in mode=host`,
    );
  }
}

function ingressFault(
  view: View,
  spec: ServiceSpec,
  { HostIP, Protocol = 'tcp' }: AddressedPort,
): string | undefined {
  if (Protocol === 'sctp') return 'only Docker’s own agent forwards SCTP, and it ignores the address';
  if (HostIP === '::1') return Protocol === 'tcp' ? undefined : 'nodes forward only TCP from ::1';
  if (!isIpv6(HostIP ?? '') || serviceOption(spec.Labels, 'ingress') === 'proxy-protocol') return undefined;
  const subnets = ingressNetwork(view)?.IPAMOptions.Configs ?? [];
  return subnets.some(({ Subnet = '' }) => isIpv6(Subnet)) ? undefined : 'the ingress network has no IPv6';
}

/** Warnings about the nodes on which ports of `spec` stay closed. */
export function portAddressWarnings(view: View, spec: ServiceSpec): string[] {
  const warnings = hasPortAddresses(spec) ? closedPorts(view, spec) : [];
  return warnings.map((warning) => `service ${spec.Name}: ${warning}`);
}

/** Tells a client that can't show addresses why a port stays private. */
export function keptAddressWarnings({ Name }: ServiceSpec, [port]: readonly AddressedPort[]): string[] {
  if (!port) return [];
  const forAll = addressedPortText({ ...port, HostIP: '0.0.0.0' });
  return [
    `service ${Name}: port ${addressedPortText(port)} keeps its address. To publish it on all addresses, set the label ${portAddressesLabel}=${forAll}`,
  ];
}

function closedPorts(view: View, spec: ServiceSpec): string[] {
  const ports = boundPorts(spec);
  const nodes = view.list('node');
  const unknown = [...new Set(ports.map(({ HostIP }) => HostIP))]
    .filter((address) => !nodes.some((node) => hasAddress(node, address)))
    .map(
      (address) => `no node has reported the address ${address}; its ports answer only on a node that has it`,
    );
  const meshPorts = ports.filter(isIngressPort);
  const about = (test: (node: ClusterNode) => boolean, what: string) => {
    const [first, ...others] = nodes.filter(
      (node) => test(node) && meshPorts.some(({ HostIP }) => hasAddress(node, HostIP)),
    );
    return first
      ? [`on node ${nodeName(first)}${andMore(others.length)}, ports with an address ${what}`]
      : [];
  };
  return [
    ...unknown,
    ...about((node) => dataPlaneOf(node).kind === 'docker', 'stay closed, because they need shoald'),
    ...about(
      (node) => nodes.length > 1 && isProxy(node),
      'reach only the tasks of the same node, because it has no overlay networks',
    ),
  ];
}
