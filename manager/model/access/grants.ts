/** Grants say what a user with the role `deploy` may do beyond that user's stacks. This file finds the grants that a spec needs. */

import { portKey } from '../../../proto/networks/published-ports.ts';
import { hostGrants, sharedKinds } from '../../../proto/objects/access.ts';
import { daemonPortsLabel } from '../../../proto/objects/node-labels.ts';
import type { PortConfig, ServiceSpec } from '../../../proto/objects/objects.ts';
import { hostAccessOfContainers, type Need } from '../../../proto/options/host-access.ts';
import { formerlyFreePorts, usualHostPorts } from '../../../proto/options/ports.ts';
import { parseHostName } from '../../../proto/routes/route.ts';
import { httpPort, httpsPort } from '../../../proto/routes/settings.ts';
import type { View } from '../view.ts';

export function isGrant(text: string): boolean {
  const [, kind, name = ''] = /^(\w+):(\S+)$/.exec(text) ?? [];
  if (kind === 'domain') return parseHostName(name) === name;
  return hostGrants.some((grant) => grant === text) || sharedKinds.some((shared) => shared === kind);
}

/** Returns the grants needed for the host access that a service's tasks and ports get. */
export function hostAccessOfService(view: View, spec: ServiceSpec): Need[] {
  const reserved = spec.EndpointSpec?.Ports?.length ? hostPorts(view) : undefined;
  const port = spec.EndpointSpec?.Ports?.find(
    (one) => one.PublishedPort && reserved?.has(one.PublishedPort) && !mayKeep(view, spec.Name, one),
  );
  const ofPort: Need = [
    'host-network',
    `publishes port ${port?.PublishedPort}, which is reserved for the hosts`,
  ];
  return [...hostAccessOfContainers(spec), ...(port ? [ofPort] : [])];
}

/** A published port captures connections on every address of every node, so it would hide a host daemon that listens on the same port. */
function hostPorts(view: View): Set<number> {
  const ofNodes = view
    .list('node')
    .flatMap(({ ManagerStatus, Description }) => [
      ManagerStatus?.Addr.split(':').at(-1),
      ...(Description.Engine.Labels[daemonPortsLabel]?.split(',') ?? []),
    ]);
  const ofRoutes = view.find('service', 'routes', 'true').length > 0 ? [httpPort, httpsPort] : [];
  const others = ofNodes.map(Number).filter((port) => port !== httpPort && port !== httpsPort);
  return new Set([...usualHostPorts, view.cluster()?.DataPathPort ?? 0, ...ofRoutes, ...others]);
}

/** Without this exception, an upgrade would take a service from the user who deployed it. */
function mayKeep(view: View, serviceName: string, port: PortConfig): boolean {
  if (!formerlyFreePorts.includes(port.PublishedPort ?? 0)) return false;
  const [stored] = view.find('service', 'name', serviceName);
  return stored?.Spec.EndpointSpec?.Ports?.some((one) => portKey(one) === portKey(port)) ?? false;
}
