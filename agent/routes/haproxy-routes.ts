/** The rules of single routes. Pure. In: backends and lists of passwords. Out: each route's section of HAProxy's configuration, without its servers. */
import { isRestricted } from '../../proto/routes/route.ts';
import { plainText } from './haproxy-frontend.ts';
import type { Backend } from './route-table.ts';

/** A client that has sent this many wrong passwords in a minute gets no further hashes computed. */
export const mostAttempts = 20;

export const routeTables = `backend waiting from internal
  stick-table type string len 32 size 100k store conn_cur

backend logins from internal
  stick-table type binary len 32 size 100k expire 10m store gpt0

backend attempts from internal
  stick-table type ipv6 size 100k expire 2m store http_req_rate(1m)`;

/** A gRPC error must end with its headers. On the second connection, which speaks HTTP/1.1, only the status 204 keeps that fact. */
export const grpcErrorRules = {
  mark: 'http-response set-status 204 if { res.hdr(grpc-status) -m found } { status 200 } { res.ver -m beg 2 }',
  restore: 'http-response set-status 200 if { status 204 } { res.hdr(grpc-status) -m found }',
};

type Passwords = Readonly<Record<string, readonly string[]>>;

export function routeSection(
  { name, route, definition, passwordsId }: Backend,
  passwords: Passwords,
): string[] {
  const { path, redirect, protocol, stripsPrefix, allow } = definition;
  const users = passwordsId === undefined ? undefined : (passwords[passwordsId] ?? []);
  const rules = [
    ...(allow ? addressRules(allow) : []),
    ...(users ? passwordRules(name, route, users) : []),
    ...(path && (redirect || stripsPrefix) ? prefixRules(path) : []),
    ...(protocol ? [grpcErrorRules.mark] : []),
    ...(redirect ? [`http-request redirect location ${redirect}%[pathq] code 308`] : []),
  ];
  return [
    ...(users
      ? [`userlist ${name}`, ...users.map((user) => `  user ${user.replace(':', ' password ')}`)]
      : []),
    `backend ${name} from tasks # ${route}`,
    ...rules.map((rule) => `  ${rule}`),
  ];
}

/** `reason` is for the log of requests. */
function refusal(reason: string, condition: string, response: string): string[] {
  return [
    `http-request set-var(txn.reason) str(${reason}) ${condition}`,
    `http-request return ${response} if { var(txn.reason) -m found }`,
  ];
}

function addressRules(subnets: readonly string[]): string[] {
  const response = `status 403 ${plainText('403 Forbidden: this route is limited to other addresses.')}`;
  return [
    ...subnets.map((subnet) => `acl is_allowed var(txn.client) -m ip ${subnet}`),
    ...refusal('address', 'unless is_allowed', response),
  ];
}

/** A hash takes milliseconds, so right passwords are remembered until the next reload, and wrong ones are limited. */
function passwordRules(list: string, route: string, users: readonly string[]): string[] {
  if (users.length === 0)
    return refusal(
      'password',
      '',
      `status 503 ${plainText('503 Service Unavailable: this node lacks the passwords of the route.')}`,
    );
  const tooMany = `status 429 ${plainText('429 Too Many Requests: too many wrong passwords; try again in a minute.')} hdr Retry-After 60`;
  const ask = `status 401 ${plainText('401 Unauthorized: this route needs a password.')} hdr WWW-Authenticate 'Basic realm="${route}", charset="UTF-8"'`;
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
    'http-request track-sc2 var(txn.login) table logins if is_known',
    'http-request sc-set-gpt0(2) 1 if is_known',
    'http-request track-sc2 var(txn.client),ipmask(32,64) table attempts if has_login !is_known',
    ...refusal('password', 'unless is_known', ask),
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
  const hosts = new Set(
    backends.filter(({ definition }) => isRestricted(definition)).map(({ definition }) => definition.host),
  );
  return [...hosts].flatMap((host) => {
    const all = backends.filter(({ definition }) => definition.host === host);
    if (all.length === 1) return [];
    const entries = new Map([[`${host}/`, 'open']]);
    for (const { name, route, definition } of all) {
      const key = `${route.toLowerCase()}/`;
      if ((entries.get(key) ?? 'open') === 'open') entries.set(key, isRestricted(definition) ? name : 'open');
    }
    return [...entries].sort(([a], [b]) => b.length - a.length).map((entry) => entry.join(' '));
  });
}
