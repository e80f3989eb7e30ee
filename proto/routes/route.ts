/**
 * Routes: the host names and paths under which a service answers HTTP requests. Pure. In: the value of the label `shoal.route`.
 * Out: normalized routes, which contain no character that is special to HAProxy.
 */
import type { Labels } from '../objects/objects.ts';

export const routeLabel = 'shoal.route';

export interface Route {
  /** The host name in lower-case ASCII, without a trailing dot. */
  readonly host: string;
  /** A path prefix such as `/api`, which matches `/api` and `/api/…` and is not stripped. Empty for the whole host. */
  readonly path: string;
  /** The port on which the tasks serve HTTP. */
  readonly port: number;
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
  return routes.map((route) => `${routeName(route)}=${route.port}`).join(',');
}

/** Splits a label's value into its route entries. Line breaks also separate entries, which helps with long lists in YAML. */
export function routeTexts(value: string): string[] {
  return value
    .split(/[,\n]/)
    .map((text) => text.trim())
    .filter((text) => text !== '');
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

/** Reads `HOST[/PATH]=PORT`. */
export function parseRoute(text: string): Route | RouteFault {
  const [name = '', portText, ...more] = text.split('=');
  const parsed = parseRouteName(name);
  if ('fault' in parsed) return parsed;
  if (portText === undefined)
    return { fault: `lacks the port on which the tasks listen: add it, as in ${name}=3000` };
  const port = /^\d{1,5}$/.test(portText) && more.length === 0 ? Number(portText) : 0;
  return port >= 1 && port <= 65_535
    ? { ...parsed, port }
    : { fault: 'must end with a port from 1 to 65535' };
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
