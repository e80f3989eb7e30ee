/** Computes which tasks serve each route. Pure. In: the data plane's desired state. Out: HAProxy's backends and servers. */

import type { RouteCause } from '../../proto/objects/node.ts';
import { stackLabel } from '../../proto/objects/objects.ts';
import { serviceOption } from '../../proto/options/service-options.ts';
import { type Auth, authServiceName, isRouteTarget, missingAuthService } from '../../proto/routes/auth.ts';
import { passwordsId } from '../../proto/routes/passwords.ts';
import { inheritsOption, protectorsOf } from '../../proto/routes/protection.ts';
import type { ResponseHeader } from '../../proto/routes/response-headers.ts';
import { formatRoutes, type Route, routeLabel, routeName, routesOf } from '../../proto/routes/route.ts';
import { formatAddress, parseAddress } from '../../proto/syntax/ip-address.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { shellLine } from '../../proto/syntax/shell-line.ts';
import {
  addressesOn,
  type DesiredDataPlane,
  type DesiredNetwork,
  type DesiredService,
  type Endpoint,
  emptyDataPlane,
  ingressNetworks,
} from '../network/desired-state.ts';
import { digestOf } from './digest.ts';
import type { ErrorPage } from './haproxy-pages.ts';

const maxWeight = 256;

/** The fields correspond to RoutesProblem in routes.proto. */
export interface RouteProblem {
  readonly message: string;
  readonly remedy?: string;
  readonly host?: string;
  readonly service?: string;
  readonly cause?: RouteCause;
  readonly update_flags?: string;
}

/** Returns the remedy for a conflict that `shoal service update` can resolve. */
export function conflictRemedy(update_flags: string) {
  return { remedy: `${shoal} service update ${update_flags}`, update_flags };
}

/** Where a route asks about its requests. */
export interface AuthQuestion {
  /** The name of the authentication service's backend. */
  readonly backend: string;
  /** SERVICE:PORT, as the option has it. */
  readonly host: string;
  readonly path: string;
}

export interface Backend {
  /**
   * The backend's name in HAProxy. A route keeps it when it passes to another service. It changes with the options, also inherited ones, so that a task never gets requests
   * under the rules of an earlier route.
   */
  readonly name: string;
  /** The route as HOST[/PATH]. */
  readonly route: string;
  readonly service: string;
  readonly serviceId: string;
  readonly definition: Route;
  /** Identifies the route's own or inherited list of passwords. */
  readonly passwordsId: string | undefined;
  /** The route that has those passwords. Browsers remember a login for each realm. */
  readonly realm: string;
  /** Identifies the route's own or inherited list of allowed subnets. */
  readonly allowId: string | undefined;
  /** From the route's own or inherited option `auth`. */
  readonly question?: AuthQuestion | undefined;
  /** Whether any route of the service has a question. Its tasks can't tell through which route a header about the user has come. */
  readonly trustsUserHeaders?: boolean;
  /** Whether the servers are those of an authentication service. The other fields then describe the first route that asks it. */
  readonly isAuthService?: boolean;
  readonly headers: readonly ResponseHeader[];
  /** The service's own page. It arrives apart from the routes, so only a plan's backends have it. */
  readonly errorPage?: ErrorPage | undefined;
  /** How long requests wait while no task accepts connections. */
  readonly waitMs: number;
  /** ADDRESS:PORT → weight, for each task that gets requests. The key is also the server's name in HAProxy. */
  readonly servers: ReadonlyMap<string, number>;
  /** Why the route only answers 503 on this node. */
  readonly refusal?: string;
}

export interface RouteTable {
  /** The backends of routes, sorted by route, and then those of authentication services. */
  readonly backends: readonly Backend[];
  readonly problems: readonly RouteProblem[];
}

/** A desired state, together with its services that have routes or are asked by routes, and the route table built from them. */
export interface DesiredRoutes {
  readonly desired: DesiredDataPlane;
  readonly services: readonly DesiredService[];
  readonly table: RouteTable;
  /** Whether the state came from a manager. A state that was read from disk may be older than the state of a running HAProxy. */
  readonly isCurrent: boolean;
}

export const noRoutes: DesiredRoutes = {
  desired: emptyDataPlane,
  services: [],
  table: { backends: [], problems: [] },
  isCurrent: false,
};

/** Applies a new desired state. The table object is reused unless routes or their tasks may have changed. */
export function withDesired(before: DesiredRoutes, desired: DesiredDataPlane): DesiredRoutes {
  const services = routedServices(desired);
  const isSame =
    services.length === before.services.length &&
    services.every((service, index) => service === before.services[index]) &&
    (services.length === 0 || desired.networks === before.desired.networks);
  return { ...before, desired, services, table: isSame ? before.table : routeTableOf(desired) };
}

function routedServices({ services }: DesiredDataPlane): DesiredService[] {
  const targets = services.filter(({ options }) => isRouteTarget(options));
  return targets.some(({ options }) => routeLabel in options) ? targets : [];
}

/** A route with its service, and the ids of the lists that the route itself names. */
interface OwnedRoute extends Pick<Backend, 'definition' | 'passwordsId' | 'allowId' | 'headers'> {
  readonly service: DesiredService;
}

export function routeTableOf(desired: DesiredDataPlane): RouteTable {
  const ingress = ingressNetworks(desired);
  const byRoute = new Map<string, OwnedRoute>();
  const problems: RouteProblem[] = [];
  for (const service of routedServices(desired).sort((a, b) => (a.id < b.id ? -1 : 1))) {
    const headers = serviceOption(service.options, 'route.headers');
    for (const definition of routesOf(service.options)) {
      const { host, allow, passwords } = definition;
      const route = routeName(definition);
      const owner = byRoute.get(route)?.service.name;
      if (owner === undefined) {
        byRoute.set(route, {
          definition,
          service,
          headers,
          passwordsId: passwords && passwordsId(service.stack, passwords),
          allowId: allow && digestOf(allow.join()),
        });
      } else if (owner !== service.name) {
        problems.push({
          message: `the services ${owner} and ${service.name} both have the route ${route}, and only ${owner} gets its requests`,
          ...conflictRemedy(shellLine(['--route-rm', route, service.name])),
          host,
        });
      }
    }
  }
  const ofRoutes = [...byRoute.values()].map((owned) => backendOf(owned, byRoute, ingress));
  const trusting = new Set(ofRoutes.flatMap(({ question, serviceId }) => (question ? serviceId : [])));
  const backends = ofRoutes
    .map((one) => (trusting.has(one.serviceId) ? { ...one, trustsUserHeaders: true } : one))
    .sort((a, b) => (a.route < b.route ? -1 : 1));
  const asked = authTableOf(desired, [...byRoute.values()]);
  return { backends: [...backends, ...asked.backends], problems: [...problems, ...asked.problems] };
}

/** The backend's name doesn't depend on the service that is found, so that service can come and go without a reload. */
function questionOf({ service, port, path }: Auth, stack: string | undefined): AuthQuestion {
  const host = `${service}:${port}`;
  return { backend: digestOf(`auth ${stack} ${host}`), host, path };
}

/** Returns a backend for each authentication service and port that a stack's routes name. */
function authTableOf(desired: DesiredDataPlane, routes: readonly OwnedRoute[]): RouteTable {
  const byName = new Map(routedServices(desired).map((service) => [service.name, service]));
  const labelsOf = (name: string) => {
    const { options, stack } = byName.get(name) ?? {};
    return stack ? { ...options, [stackLabel]: stack } : options;
  };
  const backends = new Map<string, Backend>();
  const problems: RouteProblem[] = [];
  for (const { definition, service } of routes) {
    const { auth, host, path } = definition;
    if (!auth) continue;
    const name = questionOf(auth, service.stack).backend;
    if (backends.has(name)) continue;
    const route = routeName(definition);
    const asked = byName.get(authServiceName(auth, service.stack || undefined, labelsOf) ?? '');
    if (!asked) problems.push({ ...missingAuthService(route, auth), host, service: service.name });
    backends.set(name, {
      name,
      route,
      service: service.name,
      serviceId: service.id,
      definition: { host, path, port: auth.port },
      isAuthService: true,
      passwordsId: undefined,
      realm: route,
      allowId: undefined,
      headers: [],
      waitMs: asked ? serviceOption(asked.options, 'route.wait') : 0,
      servers: serversOf(asked?.endpoints ?? [], ingressNetworks(desired), () => auth.port),
    });
  }
  return { backends: [...backends.values()], problems };
}

function backendOf(
  { definition, service, headers }: OwnedRoute,
  byRoute: ReadonlyMap<string, OwnedRoute>,
  ingress: readonly DesiredNetwork[],
): Backend {
  const { port, redirect } = definition;
  const route = routeName(definition);
  const protectors = protectorsOf(definition, (name) =>
    inheritsOption in service.options ? byRoute.get(name)?.definition : undefined,
  );
  const realm = routeName(protectors.passwords ?? definition);
  const { passwordsId } = byRoute.get(realm)!;
  const { allowId } = byRoute.get(routeName(protectors.allow ?? definition))!;
  const inheritedAllow = definition.allow ? '' : (allowId ?? '');
  const asking = byRoute.get(routeName(protectors.auth ?? definition))!;
  const question = asking.definition.auth && questionOf(asking.definition.auth, asking.service.stack);
  const asked = question ? question.backend + question.path : '';
  const endpoints = redirect ? [] : service.endpoints;
  return {
    name: digestOf(`${formatRoutes([{ ...definition, port: 0 }])} ${passwordsId}${inheritedAllow}${asked}`),
    route,
    service: service.name,
    serviceId: service.id,
    definition,
    passwordsId,
    realm,
    allowId,
    question,
    headers,
    waitMs: redirect ? 0 : serviceOption(service.options, 'route.wait'),
    servers: serversOf(endpoints, ingress, (endpoint) => endpoint.routePorts?.[route] ?? port),
  };
}

/** Whether a client would gain something by reaching the route's pages through another route. */
export function isProtected({ allowId, passwordsId, question, definition }: Backend): boolean {
  return [allowId, passwordsId, question, definition.rate].some((option) => option !== undefined);
}

/** Each service's refused routes are reported once. */
export function refusalProblems(backends: readonly Backend[]): RouteProblem[] {
  const refused = new Map(backends.flatMap((one) => (one.refusal ? [[one.service, one]] : [])));
  return [...refused].map(([service, { route, refusal, definition }]) => ({
    message: `the route ${route} answers 503, because ${refusal}`,
    remedy: 'change that route, or bring its stack below the limits in docs/reference/limits.md',
    host: definition.host,
    service,
  }));
}

/** Returns the addresses of the services' tasks, including draining tasks. */
export function taskAddressesOf(services: readonly DesiredService[]): Set<string> {
  return new Set(
    services.flatMap(({ endpoints }) =>
      endpoints.flatMap(({ addresses }) => Object.values(addresses).flat()),
    ),
  );
}

/** Extracts the address from a server id of the form BACKEND/ADDRESS:PORT. */
export function addressOfServer(id: string): string {
  return id.slice(id.indexOf('/') + 1, id.lastIndexOf(':'));
}

function serversOf(
  endpoints: readonly Endpoint[],
  ingress: readonly DesiredNetwork[],
  portOf: (endpoint: Endpoint) => number,
): Map<string, number> {
  const serving = endpoints.filter(({ isDraining }) => !isDraining);
  const scale = maxWeight / serving.reduce((most, { weight = 1 }) => Math.max(most, weight), maxWeight);
  const servers = new Map<string, number>();
  for (const endpoint of serving) {
    const address = addressesOn(endpoint, ingress)
      .map(parseAddress)
      .find((one) => one?.family === 4);
    const port = portOf(endpoint);
    if (address === undefined || !Number.isInteger(port) || port < 1 || port > 65_535) continue;
    servers.set(`${formatAddress(address)}:${port}`, Math.max(1, Math.round((endpoint.weight ?? 1) * scale)));
  }
  return servers;
}

/** Keeps the servers for which `isKept` is true. */
export function withServers(backends: readonly Backend[], isKept: (server: string) => boolean): Backend[] {
  return backends.map((backend) => ({
    ...backend,
    servers: new Map([...backend.servers].filter(([server]) => isKept(server))),
  }));
}
