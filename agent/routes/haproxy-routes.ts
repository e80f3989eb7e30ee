/** The rules of single routes. Pure. In: backends and lists of passwords. Out: each route's section of HAProxy's configuration, without its servers. */

import { type Rate, ratePeriodSeconds } from '../../proto/routes/route.ts';
import { digestOf } from './digest.ts';
import { forgedUserRule, questionRules } from './haproxy-auth.ts';
import { files, type HostSettings } from './haproxy-files.ts';
import { lacksCertificate, plainText } from './haproxy-frontend.ts';
import { pageSettings } from './haproxy-pages.ts';
import { responseRules } from './haproxy-responses.ts';
import { type Backend, isProtected } from './route-table.ts';

/** A client that has sent this many wrong passwords in a minute gets no further hashes computed. */
export const mostAttempts = 20;

export const routeTables = `backend waiting from internal
  stick-table type string len 32 size 100k store conn_cur

backend logins from internal
  stick-table type binary len 32 size 100k expire 10m store gpt0

backend attempts from internal
  stick-table type ipv6 size 100k expire 2m store http_req_rate(1m)`;

/** What a client costs in a table of rates, as measured. */
const rateEntryBytes = 360;
/** The share of the visitors' memory that all tables of rates may use. A full table forgets the clients that it has not seen for longest. */
const rateShare = 1 / 8;

/** Returns a table for each period that a route uses. The routes share it, and its entries take memory only while they exist. */
export function rateTables(backends: readonly Backend[], { boundBytes }: HostSettings): string[] {
  const size = Math.floor((boundBytes * rateShare) / Object.keys(ratePeriodSeconds).length / rateEntryBytes);
  const periods = new Set(backends.flatMap(({ definition }) => definition.rate?.period ?? []));
  return [...periods].map(
    (period) => `backend rates-${period} from internal
  stick-table type string len 72 size ${size} expire ${period} store http_req_rate(${period})`,
  );
}

/** A gRPC error must end with its headers. On the second connection, which speaks HTTP/1.1, only the status 204 keeps that fact. */
export const grpcErrorRules = {
  mark: 'http-response set-status 204 if { res.hdr(grpc-status) -m found } { status 200 } { res.ver -m beg 2 } { fc_rcvd_proxy }',
  restore: 'http-response set-status 200 if { status 204 } { res.hdr(grpc-status) -m found }',
};

type Passwords = Readonly<Record<string, readonly string[]>>;

/** This variable is set while a configuration is only checked. HAProxy would otherwise compute each hash of each list once more. */
export const checkVariable = 'SHOAL_CHECK';

export function userLists(passwords: Passwords): string[] {
  return Object.entries(passwords).flatMap(([id, users]) => [
    `userlist ${digestOf(id)}`,
    `.if defined(${checkVariable})`,
    '.else',
    ...users.map((user) => `  user ${user.replace(':', ' password ')}`),
    '.endif',
  ]);
}

export function routeSection(backend: Backend, passwords: Passwords, folder: string): string[] {
  if (backend.isAuthService) return [`backend ${backend.name} from questions`];
  const rules = backend.refusal ? unavailable('route') : routeRules(backend, passwords, folder);
  return [`backend ${backend.name} from tasks # ${backend.route}`, ...rules.map((rule) => `  ${rule}`)];
}

function routeRules(backend: Backend, passwords: Passwords, folder: string): string[] {
  const { name, definition, passwordsId, realm, allowId, errorPage, question, trustsUserHeaders } = backend;
  const { path, redirect, protocol, stripsPrefix, isSticky, rate } = definition;
  return [
    ...(allowId ? addressRules(allowFile(folder, allowId)) : []),
    // A redirect without a password has nothing to keep secret.
    ...(redirect && passwordsId === undefined && !question
      ? []
      : unavailable('certificate', `if ${lacksCertificate}`)),
    ...(passwordsId === undefined
      ? []
      : passwordsId in passwords
        ? passwordRules(digestOf(passwordsId), realm, rate)
        : unavailable('password')),
    ...(rate ? rateRules(name, rate) : []),
    ...(trustsUserHeaders ? [forgedUserRule] : []),
    ...(question ? questionRules(question) : []),
    ...(stripsPrefix ? [slashRule(path), ...prefixRules(path)] : []),
    ...(protocol ? [grpcErrorRules.mark] : []),
    ...(redirect ? redirectRules(path, redirect) : []),
    // A task's cookie follows from the key and its address, so all nodes agree on it without sharing state.
    ...(isSticky
      ? [
          `cookie shoal-${name.slice(0, 8)} insert indirect nocache httponly dynamic`,
          `dynamic-cookie-key ${name}`,
        ]
      : []),
    ...responseRules(backend),
    ...(errorPage ? pageSettings(folder, errorPage) : []),
  ];
}

function unavailable(reason: string, condition = ''): string[] {
  return refusal(reason, condition, 'status 503 default-errorfiles');
}

/** `reason` is for the log of requests. */
function refusal(reason: string, condition: string, response: string): string[] {
  return [
    `http-request set-var(txn.reason) str(${reason}) ${condition}`,
    `http-request return ${response} if { var(txn.reason) -m found }`,
  ];
}

/** HAProxy loads a file once, however many routes inherit its subnets. */
export function allowFile(folder: string, allowId: string): string {
  return `${folder}/${files.transient}/${allowId}.subnets`;
}

function addressRules(file: string): string[] {
  const response = `status 403 ${plainText('403 Forbidden: this route is limited to other addresses.')}`;
  return refusal('address', `unless { var(txn.client) -m ip -f ${file} }`, response);
}

/** A hash takes milliseconds, so right passwords are remembered until the next reload, and wrong ones are limited. */
function passwordRules(list: string, realm: string, rate: Rate | undefined): string[] {
  const tooMany = `status 429 ${plainText('429 Too Many Requests: too many wrong passwords; try again in a minute.')} hdr Retry-After 60`;
  const ask = `status 401 ${plainText('401 Unauthorized: this route needs a password.')} hdr WWW-Authenticate 'Basic realm="${realm}", charset="UTF-8"'`;
  // There are only three counters, and a rate needs sc2. There, a login borrows the counter of downloads, and only for its first request.
  const counter = rate ? 1 : 2;
  const isTracked = rate ? 'is_known !{ var(txn.login),table_gpt0(logins) eq 1 }' : 'is_known';
  return [
    'acl has_login var(txn.login) -m found',
    'acl is_known var(txn.known) -m found',
    `http-request set-var(txn.login) req.fhdr(authorization),concat(${list}),sha2 if { req.fhdr_cnt(authorization) eq 1 }`,
    'http-request set-var(txn.known) bool(1) if { var(txn.login),table_gpt0(logins) eq 1 }',
    ...refusal(
      'attempts',
      `if has_login !is_known { var(txn.client),ipmask(32,64),table_http_req_rate(attempts) ge ${mostAttempts} }`,
      tooMany,
    ),
    `http-request set-var(txn.known) bool(1) if has_login !is_known { http_auth(${list}) }`,
    `http-request track-sc${counter} var(txn.login) table logins if ${isTracked}`,
    `http-request sc-set-gpt0(${counter}) 1 if is_known`,
    'http-request track-sc2 var(txn.client),ipmask(32,64) table attempts if has_login !is_known',
    ...refusal('password', 'unless is_known', ask),
  ];
}

/**
 * Only a route's backend counts, so a request that passes the frontend twice counts once. Refused requests don't count, so a client that is too fast
 * still gets its share. An IPv6 client can choose any address in its /64, but a proxy may write an IPv4 address as IPv6.
 */
function rateRules(backend: string, { requests, period }: Rate): string[] {
  const tooMany = `status 429 ${plainText('429 Too Many Requests: please try again later.')} hdr Retry-After ${ratePeriodSeconds[period]}`;
  return [
    `http-request set-var(txn.visitor) var(txn.client),ipmask(32,64),concat(/${backend})`,
    `http-request set-var(txn.visitor) var(txn.client),concat(/${backend}) if { var(txn.visitor) -m beg ::/ }`,
    ...refusal(
      'rate',
      `if { var(txn.visitor),table_http_req_rate(rates-${period}) ge ${requests} }`,
      tooMany,
    ),
    `http-request track-sc2 var(txn.visitor) table rates-${period}`,
  ];
}

/**
 * A page's relative links would otherwise leave the prefix. Only a browser's navigation is redirected, because programs may not follow. Browsers send
 * Sec-Fetch-Mode only over HTTPS, and Accept doesn't tell them from programs. They don't remember 307, so the option can be removed again.
 */
function slashRule(prefix: string): string {
  const isPage = [
    '{ req.hdr(sec-fetch-mode) -m str navigate }',
    '{ req.hdr(upgrade-insecure-requests) -m found }',
  ]
    .map((isNavigation) => `METH_GET { var(txn.path) -m str ${prefix} } ${isNavigation}`)
    .join(' || ');
  return `http-request redirect location %[pathq,regsub(^[^?]*,${prefix}/)] code 307 if ${isPage}`;
}

/** Without a rest of the path, the URL is used as it was written. */
function redirectRules(prefix: string, url: string): string[] {
  const whole = /\/\/.*\//.test(url) ? url : `${url}/`;
  return [
    `http-request redirect location ${whole}%[pathq,regsub(^[^?]*,)] code 308 if { var(txn.path) -m str ${prefix || '/'} }`,
    ...(prefix ? prefixRules(prefix) : []),
    `http-request redirect location ${url.replace(/\/$/, '')}%[pathq] code 308`,
  ];
}

function prefixRules(prefix: string): string[] {
  return [
    `http-request set-path %[var(txn.path),bytes(${prefix.length})] unless { var(txn.path) -m str ${prefix} }`,
    `http-request set-path / if { var(txn.path) -m str ${prefix} }`,
    `http-request set-header X-Forwarded-Prefix ${prefix}`,
  ];
}

/** Returns the lines of the map for guardRules: the backend of each restricted route, and `open` for the host's other paths. The first match wins. */
export function guardEntries(backends: readonly Backend[]): string[] {
  return [...Map.groupBy(backends, ({ definition }) => definition.host)].flatMap(([host, all]) => {
    // An authentication service may have rules for paths, so even a host's only route refuses `..`.
    if ((all.length === 1 && !all[0]!.question) || !all.some(isProtected)) return [];
    const entries = new Map([[`${host}/`, 'open']]);
    for (const backend of all) {
      const key = `${backend.route.toLowerCase()}/`;
      if ((entries.get(key) ?? 'open') === 'open')
        entries.set(key, isProtected(backend) ? backend.name : 'open');
    }
    return [...entries].sort(([a], [b]) => b.length - a.length).map((entry) => entry.join(' '));
  });
}
