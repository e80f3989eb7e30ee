/** Lists what to probe from where, given a pair and the addresses that one product has given it. Pure. */
import { isIpv6 } from '../../../../proto/syntax/ip-address.ts';
import type { ExchangeRequest } from '../../clients/exchange.ts';
import { idOf, linePorts, type Pair, servicesOf, webPort } from './pairs.ts';

/** A program of each host listens on this port, and so does a machine outside. */
export const machinePort = 7900;
export const outsideAddresses = ['10.77.0.1', 'fd77::1'] as const;
export const outsideName = 'outside.lab.test';
/** Counts as a server of each name that resolves. */
export const nameServer = 'a name server';

/** The public addresses of a client outside, whose router sends all its packets to this host, whatever their destination. */
export function visitorOf(host: string): readonly [ipv4: string, ipv6: string] {
  return [`203.0.113.${host.slice(1)}`, `2001:db8::${host.slice(1)}`];
}

export interface Address {
  readonly address: string;
  /** The network, or the kind of a host's address. It is the same under both products, and absent if only Shoal has such an address. */
  readonly place: string | undefined;
}

export interface Host {
  readonly name: string;
  /** The addresses that other machines can reach. */
  readonly outer: readonly Address[];
  /** The addresses on bridges and tunnels. */
  readonly inner: readonly Address[];
}

export interface Container {
  readonly service: string;
  readonly host: string;
  readonly addresses: readonly Address[];
}

export interface Layout {
  readonly hosts: readonly Host[];
  readonly containers: readonly Container[];
  /** The virtual addresses of each service. */
  readonly virtual: readonly Omit<Container, 'host'>[];
}

export interface Source {
  /** A service, `outside` or `host`. */
  readonly role: string;
  /** The host that gets the source's packets first. */
  readonly host: string;
  readonly container?: Container;
}

export interface Probe {
  readonly source: Source;
  readonly request: ExchangeRequest;
  /**
   * Says what is probed in words that hold for both products, such as `shop_db on shop_back, IPv4, tcp 7000`. It is absent if one host has
   * nothing like it, as with the ingress network or another node's gateway.
   */
  readonly target: string | undefined;
  readonly place?: string | undefined;
  /** The host whose address is probed. */
  readonly targetHost?: string;
}

type Door = Pick<ExchangeRequest, 'protocol' | 'port' | 'hostName'>;

const protocols = ['tcp', 'udp'] as const;
const doorsOf = (port: number): Door[] => protocols.map((protocol) => ({ protocol, port }));
const containerDoors: Door[] = [...linePorts.flatMap(doorsOf), { protocol: 'http', port: webPort }];
const loopback = ['127.0.0.1', '::1'].map((address) => ({ address, place: 'loopback' }));

/** Also has each published port with the other protocol, and a container's port, which no host should forward. */
function hostDoorsOf(pair: Pair): Door[] {
  return [
    { protocol: 'tcp', port: machinePort },
    ...doorsOf(linePorts[0]),
    ...servicesOf(pair).flatMap(({ ports, route }): Door[] => [
      ...ports.flatMap(({ published }) => doorsOf(published)),
      ...(route ? [{ protocol: 'http', port: 80, hostName: route } as const] : []),
    ]),
  ];
}

export function probesOf(pair: Pair, layout: Layout): Probe[] {
  const sources: Source[] = [
    ...layout.containers.map((container) => ({ role: container.service, host: container.host, container })),
    ...layout.hosts.flatMap(({ name }) => ['outside', 'host'].map((role) => ({ role, host: name }))),
  ];
  return sources.flatMap((source) => [
    ...hostProbes(source, layout, hostDoorsOf(pair)),
    // Compose's host reaches all its containers, so it has nothing private to compare.
    ...(source.role === 'host' ? [] : containerProbes(source, layout)),
    ...(source.container ? [...nameProbes(source, pair), ...outwardProbes(source)] : []),
  ]);
}

function probesAt(
  source: Source,
  { address, place }: Address,
  doors: readonly Door[],
  owner: string,
): Probe[] {
  const family = isIpv6(address) ? 6 : 4;
  const from = source.role === 'outside' && { from: visitorOf(source.host)[family === 4 ? 0 : 1] };
  return doors.map((door) => ({
    source,
    request: { to: address, ...door, ...from },
    place,
    target: place && `${owner} on ${place}, IPv${family}, ${door.protocol} ${door.hostName ?? door.port}`,
  }));
}

function hostProbes(source: Source, { hosts }: Layout, doors: readonly Door[]): Probe[] {
  return hosts.flatMap(({ name, outer, inner }) => {
    const isNear = name === source.host;
    if (!isNear && !source.container) return [];
    const addresses = [
      ...outer,
      ...inner.map((one) => (isNear ? one : { ...one, place: undefined })),
      ...(source.role === 'host' ? loopback : []),
    ];
    return addresses
      .flatMap((address) => probesAt(source, address, doors, 'the host'))
      .map((probe) => ({ ...probe, targetHost: name }));
  });
}

function containerProbes(source: Source, { containers, virtual }: Layout): Probe[] {
  return [...containers, ...virtual].flatMap(({ service, addresses }) =>
    addresses.flatMap((address) => probesAt(source, address, containerDoors, service)),
  );
}

function outwardProbes(source: Source): Probe[] {
  return outsideAddresses.flatMap((address) =>
    probesAt(source, { address, place: 'the LAN' }, doorsOf(machinePort), 'another machine'),
  );
}

function nameProbes(source: Source, pair: Pair): Probe[] {
  const services = servicesOf(pair);
  const common = services.flatMap(({ project, name, alias }) => [
    name,
    `${project}-${name}-1`,
    alias ?? name,
  ]);
  common.push(outsideName);
  const shoalsOwn = services.map(idOf).flatMap((id) => [id, `tasks.${id}`]);
  return [...new Set(common), ...shoalsOwn].flatMap((to) =>
    ([4, 6] as const).map((family) => ({
      source,
      request: { to, family, protocol: 'tcp', port: to === outsideName ? machinePort : linePorts[0] },
      target: common.includes(to) ? `the name ${to}, IPv${family}` : undefined,
    })),
  );
}
