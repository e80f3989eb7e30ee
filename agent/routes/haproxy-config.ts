/** HAProxy's configuration. Pure. In: backends, certificates and the host's settings. Out: the text of its files. */

import { authLimits } from '../../proto/routes/auth.ts';
import type { Route } from '../../proto/routes/route.ts';
import { needsCertificate } from '../../proto/routes/settings.ts';
import { digestOf } from './digest.ts';
import { authScript, authSections, cookieRules } from './haproxy-auth.ts';
import { files, type HostSettings, type LiveMaps, liveMaps } from './haproxy-files.ts';
import {
  challengePath,
  frontendSection,
  lacksCertificate,
  needsHttps,
  plainText,
  waitScript,
} from './haproxy-frontend.ts';
import { defaultPageSettings, pageFiles } from './haproxy-pages.ts';
import {
  allowFile,
  grpcErrorRules,
  guardEntries,
  rateTables,
  routeSection,
  routeTables,
  userLists,
} from './haproxy-routes.ts';
import { refusedFor } from './load-cost.ts';
import { downloadsTable, memoryLimits, memorySettings, noLoad } from './memory-bound.ts';
import { ringSections } from './request-log.ts';
import type { Backend } from './route-table.ts';
import type { CertificateEntry, ServedState } from './served-state.ts';

/** The upper bounds of the buckets in the response time histogram. */
export const latencyBucketsMs = [5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000];

/** The desired configuration of HAProxy. */
export interface ProxyPlan {
  readonly backends: readonly Backend[];
  readonly certificates: readonly CertificateEntry[];
  readonly maps: LiveMaps;
  readonly passwords: ServedState['passwords'];
}

/** `refused` says why HAProxy can't load a certificate or backend, by its name. */
export function planProxy(
  wanted: readonly Backend[],
  served: ServedState,
  refused: ReadonlyMap<string, string>,
  isImpaired = false,
): ProxyPlan {
  const backends = wanted.map((one) =>
    refused.has(one.name)
      ? refusedFor(one, refused.get(one.name)!)
      : { ...one, errorPage: served.errorPages?.[one.serviceId] },
  );
  const lists = new Set(backends.map(({ passwordsId, refusal }) => (refusal ? undefined : passwordsId)));
  const passwords = Object.fromEntries(Object.entries(served.passwords).filter(([id]) => lists.has(id)));
  const certificates = served.certificates
    .flatMap(({ entries }) => entries)
    .filter(({ name }) => !refused.has(name));
  const setOf = (keys: readonly string[]) => new Map(keys.map((key) => [key, '1']));
  const maps = {
    'secure.map': secureHosts(backends, served, certificates),
    'challenges.map': new Map(served.challenges.map(([token, answer]) => [challengePath + token, answer])),
    'trusted.map': setOf(served.trustedProxies),
    'impaired.map': setOf(isImpaired ? ['impaired'] : []),
    'services.map': new Map(backends.map(({ name, serviceId }) => [name, serviceId])),
    'waits.map': new Map(
      backends.flatMap(({ name, waitMs, refusal }) =>
        waitMs > 0 && !refusal ? [[name, String(waitMs)]] : [],
      ),
    ),
  };
  return { backends, certificates, maps, passwords };
}

/** Returns the host names that are not served over plain HTTP, and whether HAProxy has a certificate for each. */
function secureHosts(
  backends: readonly Backend[],
  { certifiedNames = '', certificates }: ServedState,
  loaded: readonly CertificateEntry[],
): Map<string, 'ready' | 'missing'> {
  const wanted = [
    ...backends
      .map(({ definition }) => definition.host)
      .filter((host) => needsCertificate(certifiedNames, host)),
    ...certificates.flatMap(({ entries, problems }) => [
      ...entries.flatMap(({ hosts }) => hosts),
      ...problems.flatMap(({ host }) => host ?? []),
    ]),
  ];
  const ready = new Set(loaded.flatMap(({ hosts }) => hosts));
  return new Map(wanted.map((host) => [host, ready.has(host) ? 'ready' : 'missing']));
}

/** Tasks usually have self-signed certificates, and the cluster knows whose address it is. */
const protocolSettings = {
  http: '',
  https: ' ssl verify none sni var(txn.host) alpn h2,http/1.1',
  grpc: ' proto h2',
};

/**
 * Idle connections to tasks are closed early. Otherwise a task could close a connection just as HAProxy reuses it, and the request would fail.
 * After three failed connections in a row, a task gets no requests until it accepts a check. Checks are otherwise rare, because there may be
 * thousands of servers.
 */
export function serverSettings(server: string, weight: number, { protocol = 'http' }: Route): string {
  const checks =
    'check inter 24h fastinter 1s downinter 1s rise 1 observe layer4 error-limit 3 on-error mark-down';
  return `${server} ${server} weight ${weight} pool-max-conn -1 pool-purge-delay 500ms ${checks}${protocolSettings[protocol]}`;
}

export function keyFile(folder: string, name: string): string {
  return `${folder}/${files.transient}/${name}.pem`;
}

export function certificateLine(folder: string, { name, hosts }: CertificateEntry): string {
  return `${keyFile(folder, name)} ${hosts.join(' ')}`;
}

/** Returns a fingerprint of all settings that need a reload. A running HAProxy reports the fingerprint as its description. */
export function fingerprintOf(plan: ProxyPlan, host: HostSettings): string {
  const routes = plan.backends.flatMap((backend) => routeSection(backend, plan.passwords, host.folder));
  return digestOf([host.programStamp, scriptOf(plan), ...fixedSections(plan, host, ''), ...routes].join());
}

/** The contents of all files, by path. */
export function configFiles(plan: ProxyPlan, host: HostSettings): Map<string, string> {
  const { backends, certificates, maps, passwords } = plan;
  const { folder } = host;
  const file = (name: string, lines: readonly string[]) =>
    [`${folder}/${name}`, lines.map((line) => `${line}\n`).join('')] as const;
  const mapLines = (map: ReadonlyMap<string, string>) => [...map].map((entry) => entry.join(' '));
  const backendSections = backends.flatMap((backend) => [
    ...routeSection(backend, passwords, folder),
    ...[...backend.servers].map(
      ([server, weight]) => `  server ${serverSettings(server, weight, backend.definition)}`,
    ),
  ]);
  const ofRoutes = backends.filter(({ isAuthService }) => !isAuthService);
  // Both the key and the looked-up value end with a slash, so that only whole path segments match. A host's other paths must not reach a wildcard.
  const entries = new Map([
    ...ofRoutes.map(({ definition }) => [`${definition.host}/`, 'unknown'] as const),
    ...ofRoutes.map(({ name, route }) => [`${route}/`, name] as const),
  ]);
  const routes = [...entries].sort(([a], [b]) => b.length - a.length).map((entry) => entry.join(' '));
  const pages = new Set(backends.flatMap(({ errorPage }) => errorPage ?? []));
  return new Map([
    file(files.config, [...fixedSections(plan, host, fingerprintOf(plan, host)), ...backendSections]),
    file(files.routes, routes),
    file(files.guards, guardEntries(ofRoutes)),
    file(files.script, [scriptOf(plan)]),
    file(files.ending, []),
    file(files.memoryLimits, mapLines(memoryLimits(host, noLoad))),
    file(
      files.certificates,
      certificates.map((entry) => certificateLine(folder, entry)),
    ),
    ...liveMaps.map((name) => file(name, mapLines(maps[name]))),
    ...backends.flatMap(({ allowId, definition: { allow } }) =>
      allowId && allow ? [[allowFile(folder, allowId), `${allow.join('\n')}\n`] as const] : [],
    ),
    ...[...pages].flatMap((page) => pageFiles(folder, page)),
    ...certificates.map(({ name, pem }) => [keyFile(folder, name), pem] as const),
  ]);
}

/** Returns the backend that contains the line of `config` that HAProxy's first error names. */
export function backendAtError(config: string, errors: string): string | undefined {
  const line = Number(/haproxy\.cfg:(\d+)/.exec(errors)?.[1] ?? 0);
  return config
    .split('\n')
    .slice(0, line)
    .findLast((text) => /^backend /.test(text))
    ?.split(' ')[1];
}

function hasAuth({ backends }: ProxyPlan): boolean {
  return backends.some(({ isAuthService }) => isAuthService);
}

function scriptOf(plan: ProxyPlan): string {
  return hasAuth(plan) ? `${waitScript}\n\n${authScript}` : waitScript;
}

function fixedSections(plan: ProxyPlan, host: HostSettings, fingerprint: string): string[] {
  return [
    globalSection(plan, host, fingerprint),
    ...ringSections,
    frontendSection(host, plan.backends),
    ...(hasAuth(plan) ? [...cookieRules, authSections(host)] : []),
    ...userLists(plan.passwords),
    backendDefaults(host),
    ...rateTables(plan.backends, host),
  ];
}

function globalSection(plan: ProxyPlan, host: HostSettings, fingerprint: string): string {
  const { folder, user, threads, hasLua } = host;
  const authBytes = hasAuth(plan) ? authLimits.headerBytes : 0;
  return `# Written by shoald, which overwrites any change.
global
  description ${fingerprint}
  uid ${user.uid}
  gid ${user.gid}
  chroot ${folder}/${files.chroot}
  stats socket ${folder}/${files.workerSocket} mode 600 level admin
  nbthread ${threads}
${memorySettings(host)}
  # Otherwise it would share its ports with another program without an error.
  noreuseport
  ssl-load-extra-files none
  ssl-default-bind-options ssl-min-ver TLSv1.2
  # Room for 64 KiB in 500 header fields, with HAProxy's own data about them and the fields that it adds.
  tune.bufsize ${81_920 + authBytes}
  tune.maxrewrite ${4_096 + authBytes}
  tune.http.maxhdr 520
  # For normalize-uri.
  expose-experimental-directives
${hasLua ? `  lua-load-per-thread ${folder}/${files.script}\n` : ''}`;
}

/** The redirect is a backend rule, so that it is counted in its route's statistics. */
function backendDefaults({ httpsPort }: HostSettings): string {
  const common = `  mode http
  # Tells the task when the client has left.
  option abortonclose
  # Otherwise the kernel holds back each piece of a stream for 200 ms, to fill its packet.
  option http-no-delay
  ${defaultPageSettings.join('\n  ')}
  timeout connect 2s
  timeout server 1h
  timeout tunnel 24h`;
  const buckets = [...latencyBucketsMs, ''].map((upper, index) => {
    const lower = (latencyBucketsMs[index - 1] ?? -1) + 1;
    return `  http-response sc-inc-gpc(${index},0) if { var(txn.ms) -m int ${lower}:${upper} }`;
  });
  const origin = `https://%[var(txn.host)]${httpsPort === 443 ? '' : `:${httpsPort}`}`;
  return `defaults internal
${common}

backend successor from internal
  ${grpcErrorRules.restore}
  # The second pass logs the request, so it must also be the one that times out.
  http-response set-log-level silent
  timeout server 61m
  server successor unix@/successor.sock send-proxy-v2 pool-max-conn 0

backend latency from internal
  stick-table type string len 32 size 100k store gpc(${buckets.length}),gpt(1)

backend streams from internal
  stick-table type string len 64 size 100k expire 10s store conn_cur

${routeTables}

${downloadsTable}

defaults tasks
${common}
  balance roundrobin
  # Ends the requests and websockets of a task whose node has failed.
  option srvtcpka
  srvtcpka-idle 20s
  srvtcpka-intvl 5s
  srvtcpka-cnt 4
  retries 3
  retry-on conn-failure
  option redispatch 1
  # A relayed request is the first on its connection, and would otherwise never reuse a connection to a task.
  http-reuse always
  # A download over plain HTTP then needs a small pipe instead of three large buffers.
  option splice-response
  http-request redirect location ${origin}%[pathq] code 308 if ${needsHttps} !${lacksCertificate}
  # Counts each server's endless streams. An event stream that answers a POST usually ends.
  http-response set-var-fmt(txn.stream) %b/%s if { status 101 } || { res.hdr(content-type) -m beg -i text/event-stream } { method GET }
  # There are only three counters. Where passwords or a rate have taken sc2, a stream is left out of the response times.
  http-response track-sc0 var(txn.stream) table streams if { sc2_tracked }
  http-response track-sc2 var(txn.stream) table streams
  http-response track-sc0 be_name table latency
  http-response set-var-fmt(txn.ms) %Tr
  http-response sc-set-gpt(0,0) sc_get_gpt(0,0),add(txn.ms),and(4294967295)
${buckets.join('\n')}

backend unknown from tasks
  http-request return status 404 ${plainText('404 Not Found: no service has a route for this host name and path.')}
`;
}
