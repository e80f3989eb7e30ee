/**
 * The host addresses of published ports. Pure. Docker's API has no field for them, so a service label lists the ports that have
 * an address, in the short form of `--publish`: `127.0.0.1:5432:5432/tcp,[::1]::80/tcp`. This file converts between ports with
 * addresses and a spec with that label.
 */
import type { Labels, PortConfig, Service, ServiceSpec } from '../objects/objects.ts';
import { messageOf, ShoalError } from '../runtime/errors.ts';
import { isIpv6 } from '../syntax/ip-address.ts';
import { type AddressedPort, parsePorts } from '../syntax/port-syntax.ts';
import { shoal } from '../syntax/recommended-commands.ts';
import { isIngressPort, mostPorts, portKey } from './published-ports.ts';

export const portAddressesLabel = 'shoal.publish-addresses';

export const ipv4OnlyLabel = 'shoal.publish-ipv4-only';

type Spec = Pick<ServiceSpec, 'EndpointSpec'> & { readonly Labels?: Labels | undefined };

export function isLoopback(address: string): boolean {
  return address === '::1' || address.startsWith('127.');
}

/** Whether `address` means all addresses of a node. */
export function isWildcard(address: string | undefined): address is undefined | '0.0.0.0' | '::' {
  return address === undefined || address === '0.0.0.0' || address === '::';
}

/** Formats an address to precede a port, such as `127.0.0.1` or `[::1]`. All addresses are written as `*`. */
export function addressText(address: string | undefined): string {
  if (address === undefined) return '*';
  return isIpv6(address) ? `[${address}]` : address;
}

/** Formats a port with its address, such as `127.0.0.1:8080:80/tcp`. */
export function addressedPortText(port: AddressedPort): string {
  return `${addressText(port.HostIP)}:${entryKey(port)}`;
}

/** Returns the key that matches an entry of the label to its port in the spec. */
function entryKey({ PublishedPort, TargetPort, Protocol = 'tcp' }: PortConfig): string {
  return `${PublishedPort || ''}:${TargetPort}/${Protocol}`;
}

function targetKey({ TargetPort, Protocol = 'tcp' }: PortConfig): string {
  return `${TargetPort}/${Protocol}`;
}

/** Parses the entries of the port address label. Those with 0.0.0.0 occur only in requests. Throws 'invalid-argument'. */
function entriesOf({ Labels }: Spec, label = portAddressesLabel): AddressedPort[] {
  const entries = new Map<string, AddressedPort>();
  let count = 0;
  for (const text of Labels?.[label]?.split(',') ?? []) {
    const ports = parseEntry(text.trim(), label);
    count += ports.length;
    if (count > mostPorts) throw invalid(`a service can have at most ${mostPorts} ports with an address`);
    for (const port of ports) entries.set(addressedPortText(port), port);
  }
  return [...entries.values()];
}

function parseEntry(text: string, label: string): AddressedPort[] {
  const refusal = (why: string) =>
    invalid(
      `the label ${label} must be a comma-separated list of ADDRESS:[PUBLISHED]:TARGET[/PROTOCOL]: ${why}`,
    );
  let ports: AddressedPort[];
  try {
    ports = parsePorts(text, mostPorts);
  } catch (error) {
    throw refusal(messageOf(error));
  }
  if ((ports[0]?.HostIP ?? '::') === '::')
    throw refusal(`${JSON.stringify(text)} does not name a single address, or 0.0.0.0 for all`);
  return ports;
}

/** Returns the label for the ports that have the address 0.0.0.0 but not [::], which Docker Compose doesn't publish on IPv6. */
export function ipv4OnlyLabels(requested: readonly AddressedPort[]): Labels {
  const onIpv6 = new Set(requested.filter(({ HostIP = '::' }) => HostIP === '::').map(entryKey));
  const ports = requested.filter((port) => port.HostIP === '0.0.0.0' && !onIpv6.has(entryKey(port)));
  return ports.length === 0 ? {} : { [ipv4OnlyLabel]: formatEntries(ports) };
}

/** Returns a test for the ports that must not answer on IPv6. An entry without a published port matches any number. */
export function ipv4OnlyTest(spec: Spec): (port: AddressedPort) => boolean {
  const keys = new Set(entriesOf(spec, ipv4OnlyLabel).map(entryKey));
  return (port) =>
    !port.HostIP && (keys.has(entryKey(port)) || keys.has(entryKey({ ...port, PublishedPort: 0 })));
}

export function hasPortAddresses({ Labels }: Spec): boolean {
  return Labels?.[portAddressesLabel] !== undefined;
}

/**
 * Returns the ports of `spec`, with one entry for each address of a port. The optional `ports` are the same ports with the numbers that the allocator or
 * an engine has chosen.
 */
export function withAddresses(
  spec: Spec,
  ports: readonly PortConfig[] = spec.EndpointSpec?.Ports ?? [],
): AddressedPort[] {
  if (!hasPortAddresses(spec)) return [...ports];
  const bound = entriesOf(spec).filter(({ HostIP }) => !isWildcard(HostIP));
  const entries = Map.groupBy(bound, entryKey);
  const numbered = new Set(spec.EndpointSpec?.Ports?.map(portKey));
  return ports.flatMap((port) => {
    const asked = numbered.has(portKey(port)) ? port : { ...port, PublishedPort: 0 };
    return entries.get(entryKey(asked))?.map(({ HostIP }) => ({ ...port, HostIP: HostIP! })) ?? [port];
  });
}

/** Returns the published ports of a service, with one entry for each address of a port. */
export function addressedPorts({ Spec, Endpoint }: Pick<Service, 'Spec' | 'Endpoint'>): AddressedPort[] {
  return withAddresses(Spec, Endpoint.Ports ?? []);
}

/**
 * Returns the target ports that are published in ingress mode over TCP, but only on specific addresses. A proxy node reaches its
 * tasks through engine ports, which must be bound to loopback for these targets.
 */
export function privateTargets(ports: readonly AddressedPort[]): Set<number> {
  const proxied = ports.filter((port) => isIngressPort(port) && (port.Protocol ?? 'tcp') === 'tcp');
  const targets = new Set(proxied.map(({ TargetPort }) => TargetPort));
  for (const { HostIP, TargetPort } of proxied) if (HostIP === undefined) targets.delete(TargetPort);
  return targets;
}

/** The ports that an engine reports for a task of `spec`, with the addresses on which it has bound them. */
export function boundByEngine(spec: Spec, reported: readonly PortConfig[]): AddressedPort[] {
  const onHost = new Set(spec.EndpointSpec?.Ports?.filter((port) => !isIngressPort(port)).map(targetKey));
  const ports = Map.groupBy(reported, (port) => onHost.has(targetKey(port)));
  const targets = privateTargets(withAddresses(spec));
  const forProxy = (ports.get(false) ?? []).map((port) =>
    targets.has(port.TargetPort) ? { ...port, HostIP: '127.0.0.1' } : port,
  );
  return [...withAddresses(spec, ports.get(true) ?? []), ...forProxy];
}

/** Throws 'invalid-argument' for a malformed label, and for an entry that matches no port, since a typo would leave a port public. */
export function checkPortAddresses(spec: Spec): void {
  // This label may outlive its port, because no flag changes it.
  entriesOf(spec, ipv4OnlyLabel);
  const keys = new Set(spec.EndpointSpec?.Ports?.map(entryKey));
  const stray = entriesOf(spec).find((entry) => !keys.has(entryKey(entry)));
  if (stray === undefined) return;
  throw invalid(
    `the label ${portAddressesLabel} names ${addressedPortText(stray)}, which is not a port of the service: change the label together with the ports, as "${shoal} service update --publish-add" and "--publish-rm" do`,
  );
}

/**
 * Returns the addresses in `before` of those ports of `spec` that its label doesn't name. A new port that shares one of its two numbers with a removed
 * port counts as that port.
 */
export function keptAddresses(spec: Spec, before: Spec): AddressedPort[] {
  if (!hasPortAddresses(before)) return [];
  const ports = spec.EndpointSpec?.Ports ?? [];
  const named = new Set(entriesOf(spec).map(entryKey));
  const present = new Set(ports.map(entryKey));
  const earlier = withAddresses(before);
  const removed = earlier.filter((port) => port.HostIP && !present.has(entryKey(port)));
  const byKey = Map.groupBy(earlier, entryKey);
  const byPublished = new Map(
    removed.filter((port) => port.PublishedPort).map((port) => [portKey(port), port]),
  );
  const byTarget = new Map(removed.map((port) => [targetKey(port), port]));
  return ports.flatMap((port) => {
    const key = entryKey(port);
    if (named.has(key)) return [];
    const predecessor = byKey.has(key)
      ? port
      : (byPublished.get(portKey(port)) ?? byTarget.get(targetKey(port)) ?? port);
    return (byKey.get(entryKey(predecessor)) ?? []).flatMap(({ HostIP }) =>
      HostIP ? [{ ...port, HostIP }] : [],
    );
  });
}

/** Returns `spec` with the label that is stored: it has the `kept` addresses too, and no entry with 0.0.0.0. Throws 'invalid-argument'. */
export function withStoredAddresses(spec: ServiceSpec, kept: readonly AddressedPort[] = []): ServiceSpec {
  const entries = entriesOf(spec);
  if (kept.length === 0 && !entries.some(({ HostIP }) => isWildcard(HostIP))) return spec;
  checkPortAddresses(spec);
  const { [portAddressesLabel]: _asked, ...others } = spec.Labels;
  return { ...spec, Labels: { ...others, ...splitAddresses([...entries, ...kept]).Labels } };
}

/** Splits ports with addresses into the spec's ports and the label that holds the addresses. Throws 'invalid-argument'. */
export function splitAddresses(requested: readonly AddressedPort[]): { Ports: PortConfig[]; Labels: Labels } {
  const groups = Map.groupBy(requested, (port) => (port.PublishedPort ? portKey(port) : entryKey(port)));
  const repeated = new Set<AddressedPort>();
  for (const group of groups.values()) {
    if (group.every(({ HostIP }) => HostIP === undefined)) continue;
    checkSamePort(group);
    for (const port of group.slice(1)) repeated.add(port);
  }
  const Ports = requested.filter((port) => !repeated.has(port)).map(({ HostIP: _, ...port }) => port);
  const value = formatEntries(requested.filter(({ HostIP }) => !isWildcard(HostIP)));
  return { Ports, Labels: value === '' ? {} : { [portAddressesLabel]: value } };
}

/** The spec lists each published port only once, so entries for the same port may differ only in their address. */
function checkSamePort(group: readonly AddressedPort[]): void {
  const first = group[0]!;
  for (const port of group) {
    const both = `ports ${addressedPortText(first)} and ${addressedPortText(port)}`;
    if (isWildcard(port.HostIP) !== isWildcard(first.HostIP))
      throw invalid(`${both} overlap: publish the port either on all addresses or on specific addresses`);
    if (port.TargetPort !== first.TargetPort || isIngressPort(port) !== isIngressPort(first)) {
      throw invalid(
        `${both} need the same target and mode, because they are the same published port: give one of them another number`,
      );
    }
  }
  if (group.every(({ HostIP }) => HostIP === '::')) {
    throw invalid(
      `port ${addressedPortText(first)} can't be limited to all IPv6 addresses: name one address, or leave [::] out to publish it on IPv4 too`,
    );
  }
}

/** Sorts the entries, so that the same ports always give the same label, and joins them into ranges to keep the label short. */
function formatEntries(ports: readonly AddressedPort[]): string {
  const groups = Map.groupBy(ports, ({ HostIP, Protocol = 'tcp', PublishedPort, TargetPort }) =>
    [HostIP, Protocol, PublishedPort ? PublishedPort - TargetPort : 'any'].join(' '),
  );
  const entries = [...groups.values()].flatMap((group) => {
    const { HostIP, Protocol = 'tcp', PublishedPort, TargetPort } = group[0]!;
    const targets = new Set(group.map((port) => port.TargetPort));
    return [...targets]
      .filter((first) => !targets.has(first - 1))
      .map((first) => {
        let count = 1;
        while (targets.has(first + count)) count += 1;
        const range = (from: number) => (count === 1 ? `${from}` : `${from}-${from + count - 1}`);
        const published = PublishedPort ? range(first + PublishedPort - TargetPort) : '';
        return `${addressText(HostIP)}:${published}:${range(first)}/${Protocol}`;
      });
  });
  return entries.sort().join(',');
}

function invalid(message: string): ShoalError {
  return new ShoalError('invalid-argument', message);
}
