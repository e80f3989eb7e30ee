/** Applies `--publish`, `--publish-add` and `--publish-rm` to the ports of a spec and to the label with their addresses. Pure. */
import {
  checkPortAddresses,
  isWildcard,
  keptAddresses,
  portAddressesLabel,
  splitAddresses,
  withAddresses,
} from '../../proto/networks/port-addresses.ts';
import type { PortConfig, ServiceSpec } from '../../proto/objects/objects.ts';
import type { AddressedPort } from '../../proto/syntax/port-syntax.ts';
import { parsePublish } from './value-parsers.ts';

const keyOf = (port: PortConfig): string =>
  `${port.TargetPort}/${port.Protocol ?? 'tcp'}/${port.PublishedPort ?? ''}`;

/**
 * Adds ports, replacing any port with the same numbers. As with the docker CLI, a port without an address keeps its current addresses, or gets those
 * of the port in `before` that it succeeds. To make the port public, give 0.0.0.0.
 */
export function withPublished(spec: ServiceSpec, values: readonly string[], before = spec): ServiceSpec {
  const given = Map.groupBy(values.flatMap(parsePublish), keyOf);
  const kept = (spec.EndpointSpec?.Ports ?? []).filter((port) => !given.has(keyOf(port)));
  const isPlain = (group: readonly AddressedPort[]) => group.every(({ HostIP }) => HostIP === undefined);
  const last = [...given.values()].map((group) => group.at(-1)!);
  const next = { ...spec, EndpointSpec: { Ports: [...kept, ...last] } };
  checkPortAddresses(next);
  const inherited = new Map([
    ...Map.groupBy(withAddresses(next, last), keyOf),
    ...Map.groupBy(keptAddresses(next, before), keyOf),
  ]);
  const added = [...given].flatMap(([key, group]) => (isPlain(group) ? inherited.get(key)! : group));
  return withPorts(spec, [...withAddresses(next, kept), ...added]);
}

export function withoutPublished(spec: ServiceSpec, values: readonly string[]): ServiceSpec {
  checkPortAddresses(spec);
  const gone = values.map(portFilter);
  return withPorts(
    spec,
    withAddresses(spec).filter((port) => !gone.some((isGone) => isGone(port))),
  );
}

/**
 * Returns a predicate for the ports that `--publish-rm value` removes. A bare target port also matches ports in host mode. If
 * `value` has an address, the port stays published on its other addresses.
 */
function portFilter(value: string): (port: AddressedPort) => boolean {
  const named = parsePublish(value);
  const isTarget = /^\d+(?:\/\w+)?$/.test(value);
  return ({ TargetPort, Protocol = 'tcp', PublishMode = 'ingress', HostIP }) =>
    named.some(
      (one) =>
        TargetPort === one.TargetPort &&
        Protocol === one.Protocol &&
        (isTarget || PublishMode === one.PublishMode) &&
        (one.HostIP === undefined || HostIP === (isWildcard(one.HostIP) ? undefined : one.HostIP)),
    );
}

function withPorts(spec: ServiceSpec, ports: readonly AddressedPort[]): ServiceSpec {
  const { [portAddressesLabel]: _before, ...others } = spec.Labels ?? {};
  const { Ports, Labels } = splitAddresses(ports);
  return { ...spec, Labels: { ...others, ...Labels }, EndpointSpec: { ...spec.EndpointSpec, Ports } };
}
