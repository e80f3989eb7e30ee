/** Which tasks answer each route. Pure. In: the data plane's desired state. Out: HAProxy's backends and their servers. */
import { routeLabel, routeName, routesOf } from '../../proto/routes/route.ts';
import { formatAddress, parseAddress } from '../../proto/syntax/ip-address.ts';
import type { DesiredDataPlane, DesiredService, Endpoint } from '../network/desired-state.ts';
import { digestOf } from './digest.ts';

const maxWeight = 256;

/** As in RoutesProblem of routes.proto. */
export interface RouteProblem {
  readonly message: string;
  readonly remedy?: string;
  readonly host?: string;
  readonly service?: string;
}

export interface Backend {
  /** Its name in HAProxy. */
  readonly name: string;
  /** HOST[/PATH] */
  readonly route: string;
  readonly service: string;
  /** The weight of each task that gets requests, by ADDRESS:PORT, which is also its name in HAProxy. */
  readonly servers: ReadonlyMap<string, number>;
}

export interface RouteTable {
  /** Sorted by route. */
  readonly backends: readonly Backend[];
  readonly problems: readonly RouteProblem[];
}

export function routedServices({ services }: DesiredDataPlane): DesiredService[] {
  return services.filter(({ options }) => options[routeLabel] !== undefined);
}

export function routeTableOf(desired: DesiredDataPlane): RouteTable {
  const ingressId = desired.networks.find(({ isIngress }) => isIngress)?.id ?? '';
  const byRoute = new Map<string, Backend>();
  const problems: RouteProblem[] = [];
  for (const service of routedServices(desired).sort((a, b) => (a.id < b.id ? -1 : 1))) {
    for (const { host, path, port } of routesOf(service.options)) {
      const route = routeName({ host, path });
      const owner = byRoute.get(route)?.service;
      if (owner === undefined) {
        const servers = serversOf(service.endpoints, ingressId, (one) => one.routePorts?.[route] ?? port);
        byRoute.set(route, {
          name: digestOf(`${service.id} ${route}`),
          route,
          service: service.name,
          servers,
        });
      } else if (owner !== service.name) {
        problems.push({
          message: `the services ${owner} and ${service.name} both have the route ${route}, and only ${owner} gets its requests`,
          remedy: `shoal service update --route-rm ${route} ${service.name}`,
          host,
        });
      }
    }
  }
  return { backends: [...byRoute.values()].sort((a, b) => (a.route < b.route ? -1 : 1)), problems };
}

/** The addresses of the services' tasks, also of those that are draining. */
export function taskAddressesOf(services: readonly DesiredService[]): Set<string> {
  return new Set(
    services.flatMap(({ endpoints }) =>
      endpoints.flatMap(({ addresses }) => Object.values(addresses).flat()),
    ),
  );
}

/** `id`: BACKEND/ADDRESS:PORT */
export function addressOfServer(id: string): string {
  return id.slice(id.indexOf('/') + 1, id.lastIndexOf(':'));
}

function serversOf(
  endpoints: readonly Endpoint[],
  networkId: string,
  portOf: (endpoint: Endpoint) => number,
): Map<string, number> {
  const serving = endpoints.filter(({ isDraining }) => !isDraining);
  const scale = maxWeight / serving.reduce((most, { weight = 1 }) => Math.max(most, weight), maxWeight);
  const servers = new Map<string, number>();
  for (const endpoint of serving) {
    const address = endpoint.addresses[networkId]?.map(parseAddress).find((one) => one?.family === 4);
    const port = portOf(endpoint);
    if (address === undefined || !Number.isInteger(port) || port < 1 || port > 65_535) continue;
    servers.set(`${formatAddress(address)}:${port}`, Math.max(1, Math.round((endpoint.weight ?? 1) * scale)));
  }
  return servers;
}
