/**
 * A service's endpoint: its published ports with all defaults set. It is stored when the service is created, and
 * the allocator completes it.
 */

import type { EndpointSpec, PortConfig, Service, ServiceSpec } from '../objects/objects.ts';
import { isRouteTarget } from '../routes/auth.ts';

/** The range from which a port is assigned when a service specifies no published port number, as in Docker. */
export const openPorts = { first: 30_000, last: 32_767 };

/** The maximum number of ports per service. Each port needs a kernel rule on the nodes, and is compared whenever a task is placed. */
export const mostPorts = 20_000;

/**
 * Returns the part of a service's endpoint that its spec determines. Existing virtual addresses and assigned ports are kept, and the allocator assigns
 * the rest.
 */
export function endpointOf(service: Pick<Service, 'Spec' | 'Endpoint'>): Service['Endpoint'] {
  const asked = service.Spec.EndpointSpec;
  const specified = (asked?.Ports ?? []).map(withDefaults);
  const numbered = new Set(specified.map(portKey));
  const published = (service.Endpoint.Ports ?? []).filter(
    (port) => isIngressPort(port) && port.PublishedPort && !numbered.has(portKey(port)),
  );
  const given = Map.groupBy(published, targetKey);
  const ports = specified.map((port): PortConfig => {
    if (!isIngressPort(port) || port.PublishedPort) return port;
    return given.get(targetKey(port))?.shift() ?? port;
  });
  const Spec: EndpointSpec = {
    Mode: asked?.Mode ?? 'vip',
    ...(specified.length > 0 ? { Ports: specified } : {}),
  };
  const { VirtualIPs } = service.Endpoint;
  return { Spec, ...(ports.length > 0 ? { Ports: ports } : {}), ...(VirtualIPs ? { VirtualIPs } : {}) };
}

function withDefaults(port: PortConfig): PortConfig {
  return { ...port, Protocol: port.Protocol ?? 'tcp', PublishMode: port.PublishMode ?? 'ingress' };
}

function targetKey({ TargetPort, Protocol, Name }: PortConfig): string {
  return `${TargetPort}/${Protocol} ${Name ?? ''}`;
}

export function isIngressPort(port: PortConfig): boolean {
  return port.PublishMode !== 'host';
}

export function hasIngressPorts(spec: Pick<ServiceSpec, 'EndpointSpec'>): boolean {
  return (spec.EndpointSpec?.Ports ?? []).some(isIngressPort);
}

/** Whether a service's tasks join the ingress network. */
export function needsIngress(spec: Pick<ServiceSpec, 'EndpointSpec' | 'Labels'>): boolean {
  return hasIngressPorts(spec) || isRouteTarget(spec.Labels);
}

/** Returns a key made of a published port's protocol and number. Only one service may publish each key in ingress mode. */
export function portKey(port: PortConfig): string {
  return `${port.Protocol ?? 'tcp'}/${port.PublishedPort ?? 0}`;
}
