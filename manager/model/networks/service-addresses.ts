/** Decides whether a service has the ports and virtual addresses that its spec requires. */

import { endpointOf, isIngressPort } from '../../../proto/networks/published-ports.ts';
import type { Network, Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { sameValue } from '../../../proto/objects/spec-normalization.ts';
import { familyOf } from '../../../proto/syntax/ip-address.ts';
import { clusterAttachments, familiesOf, type NetworkLookup } from './network-attachment.ts';

/** Whether a service needs virtual addresses, one on each of its networks. */
export function wantsVirtualAddresses(spec: Pick<ServiceSpec, 'EndpointSpec'>): boolean {
  return spec.EndpointSpec?.Mode !== 'dnsrr';
}

/** Whether a service lacks a virtual address of any family on the network. */
export function lacksVirtualAddress({ Spec, Endpoint }: Service, network: Network): boolean {
  if (!wantsVirtualAddresses(Spec)) return false;
  return familiesOf(network).some(
    (family) =>
      !Endpoint.VirtualIPs?.some((one) => one.NetworkID === network.ID && familyOf(one.Addr) === family),
  );
}

export function hasEndpoint(view: NetworkLookup, service: Service): boolean {
  if (!sameValue(endpointOf(service), service.Endpoint)) return false;
  const lacksPort = service.Endpoint.Ports?.some((port) => isIngressPort(port) && !port.PublishedPort);
  if (lacksPort) return false;
  const networks = clusterAttachments(view, service.Spec).map(({ network }) => network);
  const wanted = wantsVirtualAddresses(service.Spec) ? networks.flatMap(familiesOf).length : 0;
  return (
    (service.Endpoint.VirtualIPs?.length ?? 0) === wanted &&
    !networks.some((network) => lacksVirtualAddress(service, network))
  );
}
