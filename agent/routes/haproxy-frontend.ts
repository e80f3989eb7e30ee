/** The rules for all requests. Pure. In: the host's settings. Out: HAProxy's frontend, which chooses a request's route and waits for its tasks. */

import { healthPath } from '../../proto/routes/settings.ts';
import { plainShoal } from '../../proto/syntax/recommended-commands.ts';
import { files, type HostSettings } from './haproxy-files.ts';
import { defaultPage } from './haproxy-pages.ts';
import { memoryRules } from './memory-bound.ts';
import { logSettings, serviceRule } from './request-log.ts';
import { routeLookUp } from './route-look-up.ts';
import { type Backend, isProtected } from './route-table.ts';

export const challengePath = '/.well-known/acme-challenge/';
/** The condition that a request has come over plain HTTP for a host name that is served only over HTTPS. */
export const needsHttps = '{ var(txn.needs_https) -m found }';
/** The condition that such a request can't be redirected to HTTPS. */
export const lacksCertificate = '{ var(txn.needs_https) -m str missing }';
export const plainText = (text: string) => `content-type text/plain string "${text}\\n"`;

const noMemory = `${defaultPage(503)} hdr Retry-After 10`;

/** How many requests may wait for the tasks of one route on one node. */
export const mostWaiting = 1_000;
/** How many trusted proxies in a row may stand in front of a node. */
const mostProxies = 4;

/**
 * Some requests pass the frontend twice, the second time on a connection of its own with the client's address. The destination port tells whether the
 * client used HTTPS. That doubles their cost, so there must be one of two reasons:
 *
 * - If a task closes the connection without a response, HAProxy sends 502 only for the first request of an HTTP/1.1 connection. It otherwise closes the
 *   connection or refuses the HTTP/2 stream, and clients take that as permission to repeat the request. Only GET and HEAD may be repeated.
 * - After a reload, the old process's servers can't be changed any more. The second connection reaches the new process.
 */
export function frontendSection(host: HostSettings, backends: readonly Backend[]): string {
  const { folder, user, httpPort, httpsPort, addresses, version } = host;
  const binds = addresses.flatMap((address) => {
    const bind = (port: number) => `  bind ${address}:${port}${address.includes(':') ? ' v6only' : ''}`;
    return [
      bind(httpPort),
      `${bind(httpsPort)} ssl crt-list ${folder}/${files.certificates} strict-sni alpn h2,http/1.1`,
    ];
  });
  const isEnding = `{ str(ending),map(${folder}/${files.ending}) -m found }`;
  const relay = (
    ...reasons: string[]
  ) => `  http-request set-var(txn.relayed) bool(1) if ${reasons.map((reason) => `${reason} !${isEnding}`).join(' || ')}
  http-request set-dst-port int(${httpsPort}) if is_relayed { ssl_fc }
  http-request allow if is_relayed`;
  return `defaults clients
  mode http
  option idle-close-on-response
  option clitcpka
  option abortonclose
  timeout http-request 30s
  timeout http-keep-alive 2m
  timeout client 1h
${version >= 209 ? '  timeout client-hs 30s\n' : ''}
frontend routes from clients
${binds.join('\n')}
  bind ${folder}/${files.chroot}/successor.sock uid ${user.uid} mode 600 accept-proxy
  acl is_relayed var(txn.relayed) -m found
  acl is_trusted var(txn.trusted) -m found
${logSettings(folder)}
${relay('!{ method GET HEAD } !{ fc_rcvd_proxy }', '{ stopping }')}
  http-request return status 503 ${plainText(`503 Service Unavailable: this node has failed a self-test; see ${plainShoal} doctor.`)} if { path ${healthPath} } { str(impaired),map(${folder}/impaired.map) -m found }
  http-request return status 200 ${plainText('OK')} if { path ${healthPath} }
  http-request set-var(txn.answer) path,map(${folder}/challenges.map) if { path_beg ${challengePath} }
  http-request return status 200 content-type text/plain lf-string "%[var(txn.answer)]" if { var(txn.answer) -m found }
${clientRules(host)}
${routingRules(host)}
${serviceRule(folder)}
${backends.some(isProtected) ? guardRules(host) : ''}
${memoryRules(host, noMemory)}
${host.hasLua ? waitingRules(host) : ''}
${relay('{ stopping }')}
${forwardingRules(host)}
  use_backend successor if is_relayed
  use_backend %[var(txn.backend)]
  default_backend unknown
`;
}

/** The client is the last address in X-Forwarded-For that a trusted proxy has added. The entries before it are the client's own claims. */
function clientRules({ folder, httpsPort }: HostSettings): string {
  const trusted = `map_ip(${folder}/trusted.map)`;
  const entry = (fromEnd: number) => `req.hdr_ip(x-forwarded-for,-${fromEnd})`;
  const steps = Array.from({ length: mostProxies }, (_, passed) => {
    const proxies = Array.from({ length: passed }, (_, at) => ` { ${entry(at + 1)},${trusted} -m found }`);
    return `  http-request set-var(txn.client) ${entry(passed + 1)} if is_trusted${proxies.join('')}`;
  });
  return `  http-request set-var(txn.trusted) src,${trusted}
  http-request set-var(txn.client) src
${steps.join('\n')}
  http-request set-var(txn.tls) bool(1) if { ssl_fc } || { fc_rcvd_proxy } { dst_port ${httpsPort} }
  http-request set-var(txn.https) bool(1) if { var(txn.tls) -m found } || is_trusted { req.hdr(x-forwarded-proto,1) -i https }`;
}

/** The normalized path chooses the route. Tasks get the client's spelling, because it may be signed, or contain a URL. */
function routingRules({ folder }: HostSettings): string {
  const steps = ['path-merge-slashes', 'path-strip-dot', 'path-strip-dotdot full'];
  return `  http-request set-var(txn.host) req.fhdr(host),field(1,:),lower,rtrim(.)
  # A task could read the part after the colon as another host name.
  acl is_bad_host req.fhdr(host) -m reg /|:.*[^0-9]
  acl is_unusual var(txn.uri) -m found
  http-request set-var(txn.uri) pathq if { pathq -m sub // /. % }
  # HAProxy 2.6 misreads this rule if it has a condition.
  http-request normalize-uri percent-decode-unreserved
${steps.map((step) => `  http-request normalize-uri ${step} if is_unusual`).join('\n')}
  http-request set-var(txn.path) path
  http-request set-pathq %[var(txn.uri)] if is_unusual
${routeLookUp(folder, 'http-request', 'txn.host', '!is_bad_host')}
  http-request set-var(txn.needs_https) var(txn.site),map(${folder}/secure.map) unless { var(txn.https) -m found }`;
}

/**
 * Programs disagree on what a path means: some ignore case, decode twice, take a backslash for a slash, or drop what follows a semicolon. Where a host
 * has a restricted route beside others, a request is refused if such a reading would lead to a restricted route other than its own, or leave its path.
 */
function guardRules({ folder }: HostSettings): string {
  const guards = `map_beg(${folder}/${files.guards})`;
  const regsub = (from: string, to: string) => `'regsub("${from}","${to}",gi)'`;
  const loosely = [
    regsub('%00', ''),
    regsub('%(25)+(?=[0-9a-f]{2})', '%'),
    'url_dec',
    regsub(String.raw`\\x5c`, '/'),
    regsub(String.raw`[;?#][^/]*|[\\x01-\\x20]`, ''),
    regsub('//+', '/'),
    'lower',
  ];
  return `  acl is_guarded var(txn.site),concat(/),${guards} -m found
  http-request set-var(txn.loose) path,${loosely.join(',')} if is_guarded
  http-request set-var(txn.guard) var(txn.site),concat(,txn.loose,/),${guards} if is_guarded
  acl is_ambiguous var(txn.loose),concat(/) -m sub /./ /../
  acl is_ambiguous var(txn.loose,none) -m reg ^[^/]
  # Programs disagree on whether an encoded slash or a backslash ends a parameter.
  acl is_ambiguous path -m reg -i '(;|%(25)*3b)[^/]*(%(25)*(2f|5c)|\\x5c)'
  acl is_open var(txn.guard) -m str open
  acl is_own var(txn.guard),strcmp(txn.backend) eq 0
  http-request set-var(txn.reason) str(path) if is_guarded is_ambiguous || is_guarded !is_open !is_own
  http-request return status 400 ${plainText('400 Bad Request: this spelling of the path is not accepted, because the host has restricted paths.')} if { var(txn.reason) -m found }
  # Some frameworks take the path from these headers.
  http-request del-header '^x[-_](original|rewrite)[-_]ur[il]$' -m reg if is_guarded`;
}

export function waitingRules({ folder }: HostSettings): string {
  return `  http-request set-var(txn.wait) var(txn.backend),map_str_int(${folder}/waits.map) if { var(txn.backend),nbsrv eq 0 } !${needsHttps}
  http-request track-sc1 var(txn.backend) table waiting if { var(txn.wait) -m found }
  http-request lua.wait if { sc1_conn_cur le ${mostWaiting} }
${serviceRule(folder)} if { var(txn.wait) -m found }`;
}

/**
 * HAProxy's own queues hold requests only for servers that are busy. A route that has had no task for ten times the wait is not being replaced, so
 * its requests fail at once.
 */
export const waitScript = `local function nowMs()
  local now = core.now()
  return now.sec * 1000 + now.usec // 1000
end

core.register_action('wait', {'http-req'}, function(txn)
  local backend, waitMs = txn:get_var('txn.backend'), txn:get_var('txn.wait')
  if core.backends[backend]:get_stats().lastchg * 1000 > 10 * waitMs then return end
  local untilMs = nowMs() + waitMs
  while txn.c:nbsrv(backend) == 0 and txn.sf:stopping() == '0' and nowMs() < untilMs do
    core.msleep(50)
  end
end)`;

function forwardingRules({ httpPort, httpsPort }: HostSettings): string {
  const has = (header: string) => `{ req.fhdr(${header}) -m found }`;
  return `  http-request del-header forwarded unless is_trusted
  http-request del-header x-forwarded- -m beg unless is_trusted
  # Some servers read an underscore as a hyphen.
  http-request del-header '^(?=.*_)x[-_](forwarded[-_]|real[-_]ip$)' -m reg
  http-request set-header X-Real-IP %[var(txn.client)] unless is_trusted ${has('x-real-ip')} !${has('x-forwarded-for')}
  http-request set-var(txn.chain) req.fhdr(x-forwarded-for) if is_trusted { req.fhdr_cnt(x-forwarded-for) eq 1 }
  http-request set-header X-Forwarded-For "%[var(txn.chain)], %[src]" if { var(txn.chain) -m found }
  http-request add-header X-Forwarded-For %[src] unless { var(txn.chain) -m found }
  http-request add-header X-Forwarded-Host %[req.fhdr(host)] unless is_trusted ${has('x-forwarded-host')}
  http-request add-header X-Forwarded-Proto %[var(txn.tls,0),iif(https,http)] unless is_trusted ${has('x-forwarded-proto')}
  http-request add-header X-Forwarded-Port %[var(txn.https,0),iif(${httpsPort},${httpPort})] unless is_trusted ${has('x-forwarded-port')}`;
}
