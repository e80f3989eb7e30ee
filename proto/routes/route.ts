/**
 * Routes: the host names and paths under which a service answers HTTP requests. Pure. In: the value of the label `shoal.route`.
 * Out: normalized routes, which contain no character that is special to HAProxy.
 */
import type { Labels } from '../objects/objects.ts';
import { routeLabel, routeTexts } from '../objects/route-label.ts';
import { normalSubnet } from '../syntax/ip-address.ts';

export { routeLabel, routeTexts };

const routeProtocols = ['http', 'https', 'grpc'] as const;
export type RouteProtocol = (typeof routeProtocols)[number];

export interface Route {
  /** The host name in lower-case ASCII, without a trailing dot. */
  readonly host: string;
  /** A path prefix such as `/api`, which matches `/api` and `/api/…`. Empty for the whole host. */
  readonly path: string;
  /** The port on which the tasks listen, or 0 for a redirect. */
  readonly port: number;
  /** The URL that replaces the host and path, without a trailing slash. */
  readonly redirect?: string;
  /** What the tasks speak. Absent means `http`. */
  readonly protocol?: RouteProtocol;
  readonly stripsPrefix?: boolean;
  /** The subnets from which clients may come. Absent means all. */
  readonly allow?: readonly string[];
  /** The name of a secret in the format of htpasswd. */
  readonly passwords?: string;
}

/** Why a text is not a valid route, as a phrase that follows that text in a message. */
export interface RouteFault {
  readonly fault: string;
}

const longestHost = 253;
const longestPath = 200;
const hostPart = /^[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?$/;
const pathSegment = /^(?!\.{1,2}$)[\w.~@+-]+$/;

/** Returns a route's name, such as `shop.example.com/api`. Only one service may have a route with this name. */
export function routeName({ host, path }: Pick<Route, 'host' | 'path'>): string {
  return host + path;
}

export function formatRoutes(routes: readonly Route[]): string {
  return routes.map((route) => `${routeName(route)}=${routeTarget(route)}`).join(',');
}

/** Returns what follows the route's name and `=`. */
export function routeTarget({
  port,
  redirect,
  protocol = 'http',
  stripsPrefix,
  allow = [],
  passwords,
}: Route): string {
  return [
    redirect ?? port,
    ...(protocol === 'http' ? [] : [`protocol=${protocol}`]),
    ...(stripsPrefix ? ['strip-prefix'] : []),
    ...allow.map((subnet) => `allow=${subnet}`),
    ...(passwords ? [`passwords=${passwords}`] : []),
  ].join(' ');
}

/** Whether the route is more than a port, which is all that Shoal 0.3.0 knows. */
export function hasOptions(route: Route): boolean {
  return routeTarget(route) !== String(route.port);
}

/** Whether the route's redirect leads to that route again, because no longer path among `routes` takes the request. */
export function redirectsToItself(route: Route, routes: readonly Route[]): boolean {
  const target = `${route.redirect?.replace(/^\w+:\/\//, '')}/`;
  const matches = (one: Route) => target.startsWith(`${routeName(one)}/`);
  return matches(route) && !routes.some((one) => one.path.length > route.path.length && matches(one));
}

export function isRestricted({ allow, passwords }: Route): boolean {
  return allow !== undefined || passwords !== undefined;
}

/** Parsed routes are cached, because a service's routes are read once for each of its hosts, and parsing 1,000 routes takes 4 ms. */
const parsedLabels = new WeakMap<Labels, { readonly value: string; readonly routes: readonly Route[] }>();

/** The valid routes of a service. An invalid entry doesn't affect the others. */
export function routesOf(labels: Labels): readonly Route[] {
  const value = labels[routeLabel];
  if (value === undefined) return [];
  const known = parsedLabels.get(labels);
  if (known?.value === value) return known.routes;
  const routes = routeTexts(value)
    .map(parseRoute)
    .filter((route) => 'host' in route);
  parsedLabels.set(labels, { value, routes });
  return routes;
}

export function hasRoutes({ Labels }: { readonly Labels?: Labels }): boolean {
  return Labels?.[routeLabel] !== undefined;
}

/** Reads `HOST[/PATH]=PORT [OPTION]…` or `HOST[/PATH]=URL`. */
export function parseRoute(text: string): Route | RouteFault {
  const [name = '', rest] = text.split(/=(.*)/s);
  if (/^[\d.]+(\/\d+)?( |$)|^[\da-f]*:[\da-f]*:/i.test(text))
    return { fault: 'is not a route: commas separate routes, so write allow=ADDRESS once for each address' };
  if (/^(strip-prefix( |$)|(protocol|allow|passwords)=(?!\d+( |$)|https?:))/.test(text))
    return { fault: 'is not a route: commas separate routes, and options follow their route after a space' };
  const parsed = parseRouteName(name);
  if ('fault' in parsed) return parsed;
  if (rest === undefined)
    return { fault: `lacks the port on which the tasks listen: add it, as in ${name}=3000` };
  const [target = '', ...options] = rest.split(/\s+/);
  if (/^https?:\/\//i.test(target))
    return options.length > 0
      ? { fault: 'is a redirect, which takes no options' }
      : redirectOf(parsed, target);
  const port = /^\d{1,5}$/.test(target) ? Number(target) : 0;
  if (port < 1 || port > 65_535)
    return { fault: 'must have a port from 1 to 65535 after "=", or a URL with https:// for a redirect' };
  return options.reduce<Route | RouteFault>(
    (route, option) => ('fault' in route ? route : withOption(route, option)),
    { ...parsed, port },
  );
}

function redirectOf(from: Pick<Route, 'host' | 'path'>, url: string): Route | RouteFault {
  const [, scheme = '', host = '', port = '', path = ''] = /^(\w+):\/\/([^/]*?)(:\d{1,5})?(\/.*)?$/.exec(
    url,
  )!;
  const to = parseRouteName(host + path);
  if ('fault' in to) return { fault: `redirects to a URL that ${to.fault}` };
  return { ...from, port: 0, redirect: `${scheme.toLowerCase()}://${to.host}${port}${to.path}` };
}

function withOption(route: Route, option: string): Route | RouteFault {
  const [key, value = ''] = option.split(/=(.*)/);
  if (option === 'strip-prefix')
    return route.path
      ? { ...route, stripsPrefix: true }
      : { fault: 'has strip-prefix, but no path to remove' };
  if ((key === 'protocol' || key === 'passwords') && route[key]) return { fault: `has ${key} twice` };
  switch (key) {
    case 'protocol': {
      const protocol = routeProtocols.find((one) => one === value);
      return protocol
        ? { ...route, protocol }
        : { fault: 'has an unknown protocol: use http, https or grpc' };
    }
    case 'allow': {
      const subnet = normalSubnet(value);
      if (!subnet) return { fault: 'needs an IP address or a subnet after allow=, such as allow=10.0.0.0/8' };
      return { ...route, allow: [...(route.allow ?? []), subnet] };
    }
    case 'passwords':
      return /^[\w.-]{1,64}$/.test(value)
        ? { ...route, passwords: value }
        : { fault: 'needs the name of a secret after passwords=' };
    default:
      return {
        fault: 'has an unknown option: use protocol=NAME, strip-prefix, allow=ADDRESS or passwords=SECRET',
      };
  }
}

/** Quotes an entry of the label for a message. Users may have put a password in place of a secret's name. */
export function quotedRoute(text: string): string {
  return JSON.stringify(text.replace(/(?<=\s\w+=)(?![\da-f.:]+(\/\d+)?(\s|$))\S*[:$]\S*/gi, '…'));
}

/** Reads `HOST[/PATH]`. */
export function parseRouteName(text: string): Pick<Route, 'host' | 'path'> | RouteFault {
  if (/^https?:\/\//i.test(text)) return { fault: 'must not begin with http:// or https://' };
  const [hostText = '', ...segments] = text.replace(/\/$/, '').split('/');
  const host = parseHostName(hostText);
  if (typeof host !== 'string') return host;
  const path = segments.map((segment) => `/${segment}`).join('');
  if (!segments.every((segment) => pathSegment.test(segment)) || path.length > longestPath) {
    return {
      fault: `has an invalid path: use a prefix of at most ${longestPath} letters, digits and the characters / . _ ~ @ + -`,
    };
  }
  return { host, path };
}

/** The normal form of a host name. International names become Punycode. */
export function parseHostName(text: string): string | RouteFault {
  if (text.includes('*')) return { fault: 'has a wildcard: list each host name' };
  if (/^[^:]+:\d+$/.test(text))
    return {
      fault:
        'has a port in its host name: routes answer on 80 and 443, and the port of the tasks follows "="',
    };
  // Check the characters first, because `URL` would accept and strip user names, escapes and white space.
  const isName = /^[\p{L}\p{M}\p{N}.-]+$/u.test(text) && URL.canParse(`http://${text}`);
  const host = isName ? new URL(`http://${text}`).hostname.replace(/\.$/, '') : '';
  if (/^[\d.]+$/.test(host) || text.startsWith('['))
    return { fault: 'has an IP address in place of a host name' };
  const isValid = host.length <= longestHost && host.split('.').every((part) => hostPart.test(part));
  return isValid ? host : { fault: 'has an invalid host name: use letters, digits, hyphens and dots' };
}
