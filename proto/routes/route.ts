/**
 * Routes: the host names and paths under which a service answers HTTP requests. Pure. In: the value of the label `shoal.route`.
 * Out: normalized routes, which contain no character that is special to HAProxy.
 */

import type { Labels } from '../objects/objects.ts';
import { routeLabel, routeTexts } from '../objects/route-label.ts';
import { normalSubnet } from '../syntax/ip-address.ts';
import { type Auth, formatAuth, longestAuthPath, parseAuth } from './auth.ts';

export { routeLabel, routeTexts };

const routeProtocols = ['http', 'https', 'grpc'] as const;
export type RouteProtocol = (typeof routeProtocols)[number];

export interface Route {
  /** The host name in lower-case ASCII, without a trailing dot. A wildcard begins with `*.`. */
  readonly host: string;
  /** A path prefix such as `/api`, which matches `/api` and `/api/…`. Empty for the whole host. */
  readonly path: string;
  /** The port on which the tasks listen, or 0 for a redirect. */
  readonly port: number;
  /** The URL that replaces the host and path. It ends with a slash only if the user wrote one after a path. */
  readonly redirect?: string;
  /** What the tasks speak. Absent means `http`. */
  readonly protocol?: RouteProtocol;
  readonly stripsPrefix?: boolean;
  /** The subnets from which clients may come. If absent, they are inherited (protection.ts). */
  readonly allow?: readonly string[];
  /** The name of a secret in the format of htpasswd. */
  readonly passwords?: string;
  /** The service that is asked about each request. */
  readonly auth?: Auth;
  /** Whether the route inherits no protection from shorter paths. */
  readonly isPublic?: boolean;
  /** Whether a cookie keeps each client on one task. */
  readonly isSticky?: boolean;
  readonly isCompressed?: boolean;
  readonly hasHsts?: boolean;
  readonly rate?: Rate;
}

/** HAProxy needs a table for each period, so a few fixed periods bound the memory of all routes together. */
export const ratePeriodSeconds = { '1s': 1, '10s': 10, '1m': 60, '10m': 600, '1h': 3_600 } as const;
export const mostRateRequests = 1_000_000;

/** How many requests each client may send to a node. */
export interface Rate {
  readonly requests: number;
  readonly period: keyof typeof ratePeriodSeconds;
}

/** Why a text is not a valid route, as a phrase that follows that text in a message. */
export interface RouteFault {
  readonly fault: string;
}

const longestHost = 253;
const longestPath = 200;
const longestQuote = 300;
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
  auth,
  isSticky,
  isPublic,
  isCompressed,
  hasHsts,
  rate,
}: Route): string {
  return [
    redirect ?? port,
    ...(protocol === 'http' ? [] : [`protocol=${protocol}`]),
    ...(stripsPrefix ? ['strip-prefix'] : []),
    ...(isSticky ? ['sticky'] : []),
    ...(isCompressed ? ['compress'] : []),
    ...(hasHsts ? ['hsts'] : []),
    ...(rate ? [`rate=${rate.requests}/${rate.period}`] : []),
    ...(isPublic ? ['public'] : []),
    ...allow.map((subnet) => `allow=${subnet}`),
    ...(passwords ? [`passwords=${passwords}`] : []),
    ...(auth ? [`auth=${formatAuth(auth)}`] : []),
  ].join(' ');
}

/** Returns the route as the previous release can read it, or undefined if that release can read the route itself. */
export function withoutNewOptions(route: Route): Route | undefined {
  const { isPublic, isCompressed, hasHsts, rate, auth, ...known } = route;
  // That release can't ask, so it must admit nobody.
  if (auth) return { ...known, allow: ['0.0.0.0/32'] };
  return isPublic || isCompressed || hasHsts || rate ? known : undefined;
}

export function isWildcard(host: string): boolean {
  return host.startsWith('*.');
}

/** Returns the wildcard that covers `host`: `*.example.com` for `shop.example.com`. */
export function wildcardOf(host: string): string {
  return host.replace(/^[^.]+\./, '*.');
}

/** Whether the route is more than a port. */
export function hasOptions(route: Route): boolean {
  return routeTarget(route) !== String(route.port);
}

/** Returns a function that finds the route among `routes` that gets the requests for HOST[/PATH]. */
export function routeFinder(routes: readonly Route[]): (name: string) => Route | undefined {
  const byName = new Map(routes.map((route) => [routeName(route), route]));
  const hosts = new Set(routes.map(({ host }) => host));
  return (name) => {
    const [host = '', ...segments] = name.split('/');
    const parts = [hosts.has(host) ? host : wildcardOf(host), ...segments];
    while (parts.length > 1 && !byName.has(parts.join('/'))) parts.pop();
    return byName.get(parts.join('/'));
  };
}

export function isRestricted({ allow, passwords, auth }: Partial<Route>): boolean {
  return allow !== undefined || passwords !== undefined || auth !== undefined;
}

/** Parsed routes are cached, because a service's routes are read once for each of its hosts, and parsing 1,000 routes takes 4 ms. */
const parsedLabels = new WeakMap<Labels, { readonly value: string; readonly routes: readonly Route[] }>();

/** Long labels are cached by their value too, because each request and each change of a task makes copies of the labels. */
const longLabels = new Map<string, readonly (Route | RouteFault)[]>();
const longLabel = 10_000;
const mostLongLabels = 8;

/** Returns the result for each of the label's `routeTexts`. */
export function parseEntries(value: string): readonly (Route | RouteFault)[] {
  const entries = longLabels.get(value) ?? routeTexts(value).map(parseRoute);
  if (value.length > longLabel) longLabels.set(value, entries);
  if (longLabels.size > mostLongLabels) longLabels.delete(longLabels.keys().next().value!);
  return entries;
}

/** The valid routes of a service. An invalid entry doesn't affect the others. */
export function routesOf(labels: Labels): readonly Route[] {
  const value = labels[routeLabel];
  if (value === undefined) return [];
  const known = parsedLabels.get(labels);
  if (known?.value === value) return known.routes;
  const routes = parseEntries(value).filter((route) => 'host' in route);
  parsedLabels.set(labels, { value, routes });
  return routes;
}

export function hasRoutes({ Labels }: { readonly Labels?: Labels }): boolean {
  return Labels?.[routeLabel] !== undefined;
}

/** The options that may follow a route's port, with the placeholders of their values. */
export const routeOptions = {
  protocol: '=https|grpc',
  'strip-prefix': '',
  sticky: '',
  compress: '',
  hsts: '',
  rate: '=COUNT/PERIOD',
  allow: '=ADDRESS',
  passwords: '=SECRET',
  auth: '=SERVICE:PORT/PATH',
  public: '',
} as const;

export const routeOptionForms = Object.entries(routeOptions)
  .map((option) => option.join(''))
  .join(', ');

/** Mistakes that would otherwise be reported as an invalid host name or an unknown option. */
const slips: readonly (readonly [RegExp, string])[] = [
  [
    /^[\d.]+(\/\d+)?( |$)|^[\da-f]*:[\da-f]*:/i,
    'is not a route: commas separate routes, so write allow=ADDRESS once for each address',
  ],
  [
    /^((strip-prefix|sticky|public|compress|hsts)( |$)|(protocol|allow|passwords|rate|auth)=(?!\d+( |$)|https?:))/,
    'is not a route: commas separate routes, and options follow their route after a space',
  ],
  [/(^|\s)#/, 'has a comment, which is not possible inside a label: move it above the label'],
  [/\s=|=\s/, 'has a space beside "=": remove it'],
];

/** Reads `HOST[/PATH]=PORT [OPTION]…` or `HOST[/PATH]=URL`. */
export function parseRoute(text: string): Route | RouteFault {
  const fault = slips.find(([pattern]) => pattern.test(text))?.[1];
  if (fault) return { fault };
  const [name = '', rest] = text.split(/=(.*)/s);
  const parsed = parseRouteName(name);
  if ('fault' in parsed) return parsed;
  if (rest === undefined)
    return { fault: `lacks the port on which the tasks listen: add it, as in ${name}=3000` };
  const [target = '', ...options] = rest.split(/\s+/);
  if (options.some((option) => option.split('=')[0]!.includes('.') && option.includes('=')))
    return {
      fault:
        'has a second route after a space: separate routes by commas or line breaks, and in YAML write "|" in place of ">"',
    };
  const isRedirect = /^https?:\/\//i.test(target);
  if (isRedirect && options.some((option) => option !== 'public' && option !== 'hsts'))
    return { fault: 'is a redirect, which takes no options other than public and hsts' };
  const port = /^\d{1,5}$/.test(target) ? Number(target) : 0;
  if (!isRedirect && (port < 1 || port > 65_535))
    return { fault: 'must have a port from 1 to 65535 after "=", or a URL with https:// for a redirect' };
  const route: Draft = { ...parsed, port };
  for (const option of options) {
    const fault = addOption(route, option);
    if (fault) return { fault };
  }
  return isRedirect ? redirectOf(route, target) : route;
}

function redirectOf(from: Route, url: string): Route | RouteFault {
  const [, scheme = '', host = '', port = '', path = ''] = /^(\w+):\/\/([^/]*?)(:\d{1,5})?(\/.*)?$/.exec(
    url,
  )!;
  const to = isWildcard(host) ? { fault: 'has a wildcard' } : parseRouteName(host + path);
  if ('fault' in to) return { fault: `redirects to a URL that ${to.fault}` };
  return { ...from, redirect: `${scheme.toLowerCase()}://${to.host}${port}${to.path && path}` };
}

type Draft = { -readonly [K in keyof Route]: K extends 'allow' ? string[] : Route[K] };

/** Returns the fault of an invalid option. The route is changed in place, because it may have thousands of addresses. */
function addOption(route: Draft, option: string): string | undefined {
  const [key, value = ''] = option.split(/=(.*)/);
  if ((key === 'protocol' || key === 'passwords' || key === 'rate' || key === 'auth') && route[key])
    return `has ${key} twice`;
  if (option === 'strip-prefix') {
    if (!route.path) return 'has strip-prefix, but no path to remove';
    route.stripsPrefix = true;
  } else if (option === 'sticky') {
    route.isSticky = true;
  } else if (option === 'public') {
    route.isPublic = true;
  } else if (option === 'compress') {
    route.isCompressed = true;
  } else if (option === 'hsts') {
    route.hasHsts = true;
  } else if (key === 'rate') {
    const rate = parseRate(value);
    if (!rate)
      return `needs 1 to ${mostRateRequests} requests and one of the periods ${Object.keys(ratePeriodSeconds).join(', ')} after rate=, such as rate=100/10s`;
    route.rate = rate;
  } else if (key === 'protocol') {
    const protocol = routeProtocols.find((one) => one === value);
    if (!protocol) return 'has an unknown protocol: use http, https or grpc';
    route.protocol = protocol;
  } else if (key === 'allow') {
    const subnet = normalSubnet(value);
    const found = /^[\da-f.:/]{1,50}$/i.test(value) ? `, not ${value}` : '';
    if (!subnet) return `needs an IP address or a subnet after allow=, such as allow=10.0.0.0/8${found}`;
    route.allow ??= [];
    route.allow.push(subnet);
  } else if (key === 'passwords') {
    if (!/^[\w.-]{1,64}$/.test(value)) return 'needs the name of a secret after passwords=';
    route.passwords = value;
  } else if (key === 'auth') {
    const auth = parseAuth(value);
    if (!auth)
      return `needs the name of a service, its port and a path of at most ${longestAuthPath} characters after auth=, such as auth=sso:4180/verify`;
    route.auth = auth;
  } else return `has an unknown option: use ${routeOptionForms}`;
  return undefined;
}

function parseRate(text: string): Rate | undefined {
  const [, count, period = ''] = /^([1-9]\d*)\/(\w+)$/.exec(text) ?? [];
  const requests = Number(count);
  const isValid = requests <= mostRateRequests && Object.hasOwn(ratePeriodSeconds, period);
  return isValid ? { requests, period: period as Rate['period'] } : undefined;
}

/** Quotes an entry of the label for a message. Users may have put a password in place of a secret's name. */
export function quotedRoute(text: string): string {
  const start = text.length > longestQuote ? `${text.slice(0, longestQuote).replace(/\s\S*$/, '')} …` : text;
  return JSON.stringify(start.replace(/(?<=\s\w+=)(?![\da-f.:]+(\/\d+)?(\s|$))\S*[:$]\S*/gi, '…'));
}

/** Reads `HOST[/PATH]`. */
export function parseRouteName(text: string): Pick<Route, 'host' | 'path'> | RouteFault {
  if (/^https?:\/\//i.test(text)) return { fault: 'must not begin with http:// or https://' };
  const [hostText = '', ...segments] = text.replace(/\/$/, '').split('/');
  const host = parseRouteHost(hostText);
  if (typeof host !== 'string') return host;
  const path = segments.map((segment) => `/${segment}`).join('');
  if (!segments.every((segment) => pathSegment.test(segment)) || path.length > longestPath) {
    return {
      fault: `has an invalid path: use a prefix of at most ${longestPath} letters, digits and the characters / . _ ~ @ + -`,
    };
  }
  return { host, path };
}

/** The normal form of a host name or a wildcard. */
export function parseRouteHost(text: string): string | RouteFault {
  if (!isWildcard(text)) return parseHostName(text);
  const domain = parseHostName(text.slice(2));
  return typeof domain === 'string' ? `*.${domain}` : domain;
}

/** The normal form of a host name. International names become Punycode. */
export function parseHostName(text: string): string | RouteFault {
  if (text.includes('*'))
    return { fault: 'has a misplaced wildcard: only the first part may be one, as in *.example.com' };
  if (/^[^:]+:\d+$/.test(text))
    return {
      fault:
        'has a port in its host name: routes answer on 80 and 443, and the port of the tasks follows "="',
    };
  // Check the characters first, because `URL` would accept and strip user names, escapes and white space.
  // Punycode takes quadratic time, so the length is checked too.
  const isName = /^[\p{L}\p{M}\p{N}.-]{1,1000}$/u.test(text) && URL.canParse(`http://${text}`);
  const host = isName ? new URL(`http://${text}`).hostname.replace(/\.$/, '') : '';
  if (/^[\d.]+$/.test(host) || text.startsWith('['))
    return { fault: 'has an IP address in place of a host name' };
  const isValid = host.length <= longestHost && host.split('.').every((part) => hostPart.test(part));
  return isValid ? host : { fault: 'has an invalid host name: use letters, digits, hyphens and dots' };
}
