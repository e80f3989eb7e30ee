/** Makes a pair of Compose projects from a seed, and their files. Pure. */
import { Choices } from '../random/generator.ts';

/** Every container listens on these ports with TCP and UDP, whether they are published or not. */
export const linePorts = [7000, 7001] as const;
/** Every container has a web server on this port, which is the target of its route. */
export const webPort = 7080;
export const nodeNames = ['h1', 'h2', 'h3'] as const;
/** Both projects may join this external network. */
export const sharedNetwork = 'commons';
/** Stands for one host's address on a second LAN, which differs between the products. */
export const privateVariable = 'PRIVATE_ADDRESS';

export interface Network {
  readonly name: string;
  readonly isInternal: boolean;
  readonly hasIpv6: boolean;
}

export interface Port {
  readonly address: 'any' | '0.0.0.0' | '127.0.0.1' | '::1' | 'private';
  readonly published: number;
  readonly target: number;
  readonly protocol: 'tcp' | 'udp';
  readonly isHostMode: boolean;
}

export interface Service {
  readonly project: string;
  readonly name: string;
  /** Under Shoal, each replica runs on one of these nodes. */
  readonly nodes: readonly string[];
  readonly networks: readonly string[];
  /** Another name of the service, on its first network only. */
  readonly alias: string | undefined;
  readonly ports: readonly Port[];
  /** The host name of the service's route. */
  readonly route: string | undefined;
}

export interface Project {
  readonly name: string;
  readonly networks: readonly Network[];
  readonly services: readonly Service[];
}

export type Pair = readonly [Project, Project];

export const idOf = ({ project, name }: Pick<Service, 'project' | 'name'>) => `${project}_${name}`;
export const servicesOf = (pair: Pair) => pair.flatMap(({ services }) => services);

export function pairOf(seed: number): Pair {
  const choose = new Choices(seed);
  return [newProject(choose, `bank${seed}`, 8100), newProject(choose, `blog${seed}`, 8200)];
}

/** Both projects use the same names for services and networks, so that a name that leads to the wrong project shows. */
function newProject(choose: Choices, project: string, firstPort: number): Project {
  // Shoal's ingress network sorts between these names, and the order decides a container's default route.
  const networks = ['default', 'back', 'zone'].slice(0, choose.oneOf([1, 2, 2, 3])).map((name) => ({
    name,
    isInternal: choose.chance(name === 'default' ? 15 : 50),
    hasIpv6: choose.chance(35),
  }));
  const services = ['web', 'db', 'api'].slice(0, choose.oneOf([2, 2, 3])).map((name, index): Service => {
    const own = new Set([choose.oneOf(networks), ...networks.filter(() => choose.chance(25))]);
    const isShared = choose.chance(15);
    const ports = Array.from({ length: choose.oneOf([0, 0, 1, 1, 2, 3]) }, (_, at) =>
      newPort(choose, firstPort + 10 * index + at),
    );
    // On one host, only one container can publish a port.
    const hasReplicas = ports.length === 0 && choose.chance(30);
    const node = choose.oneOf(nodeNames);
    const needsPrivateNode = ports.some(({ address, isHostMode }) => isHostMode && address === 'private');
    return {
      project,
      name,
      nodes: hasReplicas ? nodeNames.filter((one) => one !== node) : [needsPrivateNode ? privateNode : node],
      networks: [...[...own].map((network) => network.name), ...(isShared ? [sharedNetwork] : [])],
      alias: choose.chance(30) ? `${name}-alias` : undefined,
      ports,
      route: choose.chance(30) ? `${name}.${project}.test` : undefined,
    };
  });
  const isUsed = ({ name }: Network) => services.some((service) => service.networks.includes(name));
  return { name: project, networks: networks.filter(isUsed), services };
}

/** The node that has the private address. */
export const privateNode = 'h2';

function newPort(choose: Choices, published: number): Port {
  const address = choose.weighted([4, 'any'], [1, '0.0.0.0'], [3, '127.0.0.1'], [1, '::1'], [2, 'private']);
  return {
    address,
    published,
    target: choose.oneOf(linePorts),
    // Shoal refuses a UDP port on ::1.
    protocol: address !== '::1' && choose.chance(40) ? 'udp' : 'tcp',
    isHostMode: choose.chance(15),
  };
}

/** Both products get the same file. Compose ignores the placement and the route. */
export function composeFileOf({ networks, services }: Project): object {
  const own = networks.map(({ name, isInternal, hasIpv6 }) => [
    name,
    { internal: isInternal, enable_ipv6: hasIpv6 },
  ]);
  return {
    services: Object.fromEntries(services.map((service) => [service.name, definitionOf(service)])),
    networks: { ...Object.fromEntries(own), [sharedNetwork]: { external: true } },
  };
}

function definitionOf({ nodes, networks, alias, ports, route }: Service): object {
  const hostIps = { any: undefined, private: `\${${privateVariable}}` };
  return {
    image: 'busybox:lab',
    init: true,
    command: 'sleep 1000000',
    // Without a health check, a deploy watches the container for 5 s.
    healthcheck: { test: ['CMD', 'true'], interval: '1h', start_period: '1m', start_interval: '200ms' },
    networks: Object.fromEntries(
      networks.map((name, at) => [name, alias && at === 0 ? { aliases: [alias] } : {}]),
    ),
    ports: ports.map(({ address, published, target, protocol, isHostMode }) => ({
      host_ip: address === 'any' || address === 'private' ? hostIps[address] : address,
      published: String(published),
      target,
      protocol,
      mode: isHostMode ? 'host' : undefined,
    })),
    deploy: {
      replicas: nodes.length,
      labels: route ? { 'shoal.route': `${route}=${webPort}` } : {},
      placement: {
        constraints: nodeNames.filter((one) => !nodes.includes(one)).map((one) => `node.hostname!=${one}`),
      },
    },
  };
}

export function pairText(pair: Pair): string[] {
  const networkText = ({ name, isInternal, hasIpv6 }: Network) =>
    `${name}${isInternal ? ' (internal)' : ''}${hasIpv6 ? ' (IPv6)' : ''}`;
  const portText = ({ address, published, target, protocol, isHostMode }: Port) =>
    `${address}:${published}:${target}/${protocol}${isHostMode ? ' (host)' : ''}`;
  return pair.flatMap(({ name, networks, services }) => [
    `${name}: ${networks.map(networkText).join(', ')}`,
    ...services.map(({ name, nodes, networks, alias, ports, route }) =>
      [`  ${name} on ${nodes}: ${networks}`, alias, ...ports.map(portText), route].filter(Boolean).join('; '),
    ),
  ]);
}
