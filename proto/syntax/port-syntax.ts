/** Published ports as Docker's users write them: `[[ip:]published:]target[/protocol]`, with ranges. Pure. */
import type { PortConfig } from '../objects/objects.ts';
import { ShoalError } from '../runtime/errors.ts';
import { formatAddress, parseUnmapped } from './ip-address.ts';

/** The parts of a port as written. */
interface PortParts {
  readonly hostIp: string | undefined;
  readonly published: string | undefined;
  readonly target: string;
  readonly protocol: string | undefined;
}

/** A port that is published on one address of the nodes, or on all addresses when `HostIP` is absent. */
export type AddressedPort = PortConfig & { HostIP?: string };

/** An IPv6 address may lack its brackets when both ports follow it. */
const portForm =
  /^(?:(\[[^\]]+\]|[^:]*|[\da-fA-F:.]+(?=:[\d-]*:[\d-]+(?:\/|$))):)?(?:([\d-]*):)?([\d-]+)(?:\/(\w+))?$/;

/** The parts of a port; undefined when it is malformed. The numbers are not checked. */
export function splitPort(text: string): PortParts | undefined {
  const [, first, second, target, protocol] = portForm.exec(text) ?? [];
  if (target === undefined) return undefined;
  if (second !== undefined) return { hostIp: first, published: second || undefined, target, protocol };
  if (first !== undefined && !/^[\d-]*$/.test(first)) return undefined;
  return { hostIp: undefined, published: first || undefined, target, protocol };
}

/** Parses one entry into at most `mostPorts` ports, which use ingress mode as in Docker. Throws 'invalid-argument'. */
export function parsePorts(text: string, mostPorts: number): AddressedPort[] {
  const parts = splitPort(text);
  if (!parts) throw invalid(text, 'write [published:]target[/protocol]');
  const protocol = (parts.protocol ?? 'tcp').toLowerCase();
  if (protocol !== 'tcp' && protocol !== 'udp' && protocol !== 'sctp')
    throw invalid(text, 'the protocol must be tcp, udp or sctp');
  const range = readRange(parts.target, text, mostPorts);
  // A published port of 0 means any free port, the same as omitting it.
  const isAnyPort = parts.published === undefined || Number(parts.published) === 0;
  const published = isAnyPort ? [] : readRange(parts.published!, text, mostPorts);
  // One container port can be published as a range of ports.
  const targets: number[] = range.length === 1 ? Array(Math.max(published.length, 1)).fill(range[0]!) : range;
  if (published.length > 0 && published.length !== targets.length)
    throw invalid(text, 'the two ranges differ in length');
  const address = parts.hostIp ? { HostIP: parseHostIp(parts.hostIp) } : {};
  return targets.map((target, index): AddressedPort => {
    const publishedPort = published[index];
    return {
      Protocol: protocol,
      TargetPort: target,
      ...(publishedPort ? { PublishedPort: publishedPort } : {}),
      PublishMode: 'ingress',
      ...address,
    };
  });
}

/** Multicast and broadcast addresses, and link-local IPv6 addresses, which need the name of an interface. */
const unusableAddress = /^(?:2(?:2[4-9]|3\d)\.|255\.255\.255\.255$|(?:ff[\da-f]|fe[89ab])[\da-f]:)/;

/** Parses and normalizes the host address of a published port. Throws 'invalid-argument'. */
export function parseHostIp(text: string): string {
  const parsed = parseUnmapped(text.replace(/^\[(.*)\]$/, '$1'));
  const address = parsed && formatAddress(parsed);
  if (address !== undefined && !unusableAddress.test(address)) return address;
  const kind =
    address === undefined ? 'is not an IP address' : 'is a multicast, broadcast or link-local address';
  throw new ShoalError(
    'invalid-argument',
    `can't publish a port on ${JSON.stringify(text)}, which ${kind}: write an address of a node, such as 127.0.0.1 or [::1]`,
  );
}

function readRange(range: string, text: string, mostPorts: number): number[] {
  const [, first, last = first] = /^(\d+)(?:-(\d+))?$/.exec(range) ?? [];
  const [low, high] = [Number(first), Number(last)];
  if (first === undefined || low < 1 || high > 65535 || low > high)
    throw invalid(text, 'ports must be from 1 to 65535, and a range must start with the lower port');
  const count = high - low + 1;
  if (count > mostPorts)
    throw invalid(text, `the range has ${count} ports; a service can have at most ${mostPorts}`);
  return Array.from({ length: count }, (_, index) => low + index);
}

function invalid(text: string, reason: string): ShoalError {
  return new ShoalError('invalid-argument', `invalid port ${JSON.stringify(text)}: ${reason}`);
}
