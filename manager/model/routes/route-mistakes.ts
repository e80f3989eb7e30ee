/** Finds valid routes that probably don't do what their author meant. Pure. In: a spec. Out: warnings without the service's name. */
import { isLoopback, withAddresses } from '../../../proto/networks/port-addresses.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { protectorsOf } from '../../../proto/routes/protection.ts';
import { type Route, routeFinder, routeName, routesOf } from '../../../proto/routes/route.ts';
import { shortList } from '../../../proto/syntax/wording.ts';

/** Each kind of mistake is reported for its first route only. */
export function routeMistakes(spec: ServiceSpec): string[] {
  const routes = routesOf(spec.Labels);
  const byName = new Map(routes.map((route) => [routeName(route), route]));
  const restricted = routes.filter(
    (route) => !route.redirect && Object.keys(protectorsOf(route, (name) => byName.get(name))).length > 0,
  );
  return [
    openPort(spec, restricted),
    openRoutes(routes, restricted),
    backendRedirect(routes),
    publishedPort(spec, routes),
  ].filter((warning) => warning !== undefined);
}

function openPort(spec: ServiceSpec, restricted: readonly Route[]): string | undefined {
  const byPort = new Map(restricted.map((route) => [route.port, route]));
  const port = withAddresses(spec).find(
    ({ TargetPort, Protocol = 'tcp', HostIP = '' }) =>
      Protocol === 'tcp' && byPort.has(TargetPort) && !isLoopback(HostIP),
  );
  if (!port) return undefined;
  return `the route ${routeName(byPort.get(port.TargetPort)!)} is restricted, but its pages are open to everyone on the published port ${port.PublishedPort || `for ${port.TargetPort}`}: remove that port, or publish it on 127.0.0.1`;
}

function openRoutes(routes: readonly Route[], restricted: readonly Route[]): string | undefined {
  const find = routeFinder(routes);
  const pathInTask = ({ path, stripsPrefix }: Route) => (stripsPrefix ? '' : path);
  const open = [...new Set(routes).difference(new Set(restricted))];
  // A restricted route below a stripped prefix closes that way in, and has no pages of its own.
  const closesWay = (route: Route) => {
    const parent = find(routeName(route).replace(/\/[^/]*$/, ''));
    return parent !== route && parent?.stripsPrefix && parent.port === route.port && !route.stripsPrefix;
  };
  const guarding = restricted.filter((route) => !closesWay(route));
  for (const route of new Map(guarding.map((one) => [one.port + pathInTask(one), one])).values()) {
    const path = pathInTask(route);
    const ways = open.flatMap((other) => {
      if (other.port !== route.port || !`${path}/`.startsWith(`${pathInTask(other)}/`)) return [];
      const name = (other.stripsPrefix ? routeName(other) : other.host) + path;
      return find(name) === other ? name : [];
    });
    if (ways.length > 0)
      return `the route ${routeName(route)} is restricted, but its pages are open to everyone as ${shortList(ways, 3)}: add a route with the same port and restriction there, without strip-prefix`;
  }
  return undefined;
}

function backendRedirect(routes: readonly Route[]): string | undefined {
  const hosts = new Set(routes.map(({ host }) => host));
  for (const route of routes) {
    const [, host = '', port = ''] = /^\w+:\/\/([^/:]+):?(\d*)/.exec(route.redirect ?? '') ?? [];
    if (/^[^.]+$|^tasks\.[^.]+$|\.docker\.internal$/.test(host) && (port || !hosts.has(host)))
      return `the route ${routeName(route)} redirects browsers to ${route.redirect}, and they remember that. To send the requests to a service, give that service the route ${routeName(route)}=${port || 80}`;
  }
  return undefined;
}

function publishedPort({ EndpointSpec }: ServiceSpec, routes: readonly Route[]): string | undefined {
  const targets = new Map(
    EndpointSpec?.Ports?.map(({ PublishedPort, TargetPort }) => [PublishedPort, TargetPort]),
  );
  const listening = new Set(targets.values());
  const route = routes.find(({ port }) => port > 0 && targets.has(port) && !listening.has(port));
  return (
    route &&
    `the route ${routeName(route)} has the published port ${route.port}, but needs the port on which the tasks listen, probably ${targets.get(route.port)}`
  );
}
