/** Published ports as Docker's users write them: `[[ip:]published:]target[/protocol]`, with ranges. Pure. */
import type { PortConfig } from '../objects/objects.ts';
import { ShoalError } from '../runtime/errors.ts';

/** The parts of a port as written. */
interface PortParts {
  readonly hostIp: string | undefined;
  readonly published: string | undefined;
  readonly target: string;
  readonly protocol: string | undefined;
}

interface PublishedPorts {
  readonly ports: PortConfig[];
  /** The address on which the port was asked for. Services publish ports on all addresses of a node. */
  readonly hostIp?: string;
}

const portForm = /^(?:(\[[^\]]+\]|[^:]*):)?(?:([\d-]*):)?([\d-]+)(?:\/(\w+))?$/;

/** The parts of a port; undefined when it is malformed. The numbers are not checked. */
export function splitPort(text: string): PortParts | undefined {
  const [, first, second, target, protocol] = portForm.exec(text) ?? [];
  if (target === undefined) return undefined;
  if (second !== undefined) return { hostIp: first, published: second || undefined, target, protocol };
  if (first !== undefined && !/^[\d-]*$/.test(first)) return undefined;
  return { hostIp: undefined, published: first || undefined, target, protocol };
}

/**
 * The ports of one entry, at most `mostPorts`, published in ingress mode as Docker does. Throws 'invalid-argument'.
 */
export function parsePorts(text: string, mostPorts: number): PublishedPorts {
  const parts = splitPort(text);
  if (!parts) throw invalid(text, 'write [published:]target[/protocol]');
  const protocol = (parts.protocol ?? 'tcp').toLowerCase();
  if (protocol !== 'tcp' && protocol !== 'udp' && protocol !== 'sctp')
    throw invalid(text, 'the protocol must be tcp, udp or sctp');
  const range = readRange(parts.target, text, mostPorts);
  // 0 is any free port, as without one.
  const isAnyPort = parts.published === undefined || Number(parts.published) === 0;
  const published = isAnyPort ? [] : readRange(parts.published!, text, mostPorts);
  // One port of the container can be published as several.
  const targets: number[] = range.length === 1 ? Array(Math.max(published.length, 1)).fill(range[0]!) : range;
  if (published.length > 0 && published.length !== targets.length)
    throw invalid(text, 'the two ranges differ in length');
  const ports = targets.map((target, index): PortConfig => {
    const publishedPort = published[index];
    return {
      Protocol: protocol,
      TargetPort: target,
      ...(publishedPort ? { PublishedPort: publishedPort } : {}),
      PublishMode: 'ingress',
    };
  });
  return { ports, ...(parts.hostIp ? { hostIp: parts.hostIp } : {}) };
}

function readRange(range: string, text: string, mostPorts: number): number[] {
  const [, first, last = first] = /^(\d+)(?:-(\d+))?$/.exec(range) ?? [];
  const [low, high] = [Number(first), Number(last)];
  if (first === undefined || low < 1 || high > 65535 || low > high)
    throw invalid(text, 'ports must be from 1 to 65535, and a range must start with the lower port');
  const count = high - low + 1;
  if (count > mostPorts)
    throw invalid(text, `a range of ${count} ports; a service can have at most ${mostPorts}`);
  return Array.from({ length: count }, (_, index) => low + index);
}

function invalid(text: string, reason: string): ShoalError {
  return new ShoalError('invalid-argument', `invalid port ${JSON.stringify(text)}: ${reason}`);
}
