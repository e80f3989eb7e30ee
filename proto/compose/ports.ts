/** Compiles the published ports of a service. */

import { mostPorts } from '../networks/published-ports.ts';
import type { EndpointSpec, PortConfig } from '../objects/objects.ts';
import { parsePorts } from '../syntax/port-syntax.ts';
import type { ComposeService } from './schema.ts';
import { present, type Scope, some } from './scope.ts';
import type { Path } from './yaml-tree.ts';

/** The endpoint mode and the ports, sorted by published port as in Docker. */
export function endpointOf(scope: Scope, path: Path, service: ComposeService): EndpointSpec | undefined {
  const ports = (service.ports ?? []).flatMap((port, index) =>
    portsOf(scope, [...path, 'ports', index], port),
  );
  const Mode = service.deploy?.endpoint_mode;
  if (Mode === undefined && ports.length === 0) return undefined;
  const sorted = ports.sort((a, b) => (a.PublishedPort ?? 0) - (b.PublishedPort ?? 0));
  return present<EndpointSpec>({ Mode, Ports: some(sorted) });
}

function portsOf(scope: Scope, path: Path, port: NonNullable<ComposeService['ports']>[number]): PortConfig[] {
  return typeof port === 'string' ? shortPorts(scope, path, port) : [longPort(scope, path, port)];
}

function shortPorts(scope: Scope, path: Path, port: string): PortConfig[] {
  const read = scope.attempt(path, () => parsePorts(port, mostPorts));
  if (read?.[0]?.HostIP) warnOfAddress(scope, path, port);
  return (read ?? []).map(({ HostIP: _, ...one }) => one);
}

/** In Docker's words. */
function warnOfAddress(scope: Scope, path: Path, port: string): void {
  scope.warn(path, `ignoring IP-address (${port}) service will listen on '0.0.0.0'`);
}

type LongPort = Exclude<NonNullable<ComposeService['ports']>[number], string>;

function longPort(scope: Scope, path: Path, port: LongPort): PortConfig {
  if (port.host_ip) warnOfAddress(scope, path, `${port.host_ip}:${port.published ?? ''}:${port.target}`);
  for (const field of ['target', 'published'] as const) {
    const value = port[field];
    if (value !== undefined && (value > 65535 || (field === 'target' && value < 1))) {
      scope.error([...path, field], `${value} is not a valid port: use 1 to 65535`);
    }
  }
  return present<PortConfig>({
    Name: port.name,
    Protocol: port.protocol ?? 'tcp',
    TargetPort: port.target,
    PublishedPort: port.published === 0 ? undefined : port.published,
    PublishMode: port.mode ?? 'ingress',
  });
}
