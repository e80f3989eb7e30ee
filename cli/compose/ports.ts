/** Compiles the published ports of a service. */

import { ipv4OnlyLabels, splitAddresses } from '../../proto/networks/port-addresses.ts';
import { mostPorts } from '../../proto/networks/published-ports.ts';
import type { EndpointSpec, Labels } from '../../proto/objects/objects.ts';
import { type AddressedPort, parseHostIp, parsePorts } from '../../proto/syntax/port-syntax.ts';
import type { ComposeService } from './schema.ts';
import { present, type Scope, some } from './scope.ts';
import type { Path } from './yaml/yaml-tree.ts';

/** Returns the endpoint mode, the ports, and the label with the ports' addresses. As in Docker, the ports are sorted by published port. */
export function endpointOf(
  scope: Scope,
  path: Path,
  service: ComposeService,
): { spec: EndpointSpec | undefined; labels: Labels } {
  const at = [...path, 'ports'];
  const requested = (service.ports ?? []).flatMap((port, index) => portsOf(scope, [...at, index], port));
  const { Ports = [], Labels: addresses } = scope.attempt(at, () => splitAddresses(requested)) ?? {};
  const labels = { ...addresses, ...ipv4OnlyLabels(requested) };
  for (const label of Object.keys(labels)) scope.checkLabel(at, service, label);
  const Mode = service.deploy?.endpoint_mode;
  if (Mode === undefined && Ports.length === 0) return { spec: undefined, labels };
  const sorted = Ports.sort((a, b) => (a.PublishedPort ?? 0) - (b.PublishedPort ?? 0));
  return { spec: present<EndpointSpec>({ Mode, Ports: some(sorted) }), labels };
}

type ComposePort = NonNullable<ComposeService['ports']>[number];

function portsOf(scope: Scope, path: Path, port: ComposePort): AddressedPort | AddressedPort[] {
  if (typeof port === 'string') return scope.attempt(path, () => parsePorts(port, mostPorts)) ?? [];
  for (const field of ['target', 'published'] as const) {
    const value = port[field];
    if (value !== undefined && (value > 65535 || (field === 'target' && value < 1))) {
      scope.error([...path, field], `${value} is not a valid port: use 1 to 65535`);
    }
  }
  return present<AddressedPort>({
    Name: port.name,
    Protocol: port.protocol ?? 'tcp',
    TargetPort: port.target,
    PublishedPort: port.published === 0 ? undefined : port.published,
    PublishMode: port.mode ?? 'ingress',
    HostIP: scope.given([...path, 'host_ip'], port.host_ip || undefined, parseHostIp),
  });
}
