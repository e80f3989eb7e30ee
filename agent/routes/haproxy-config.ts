/** HAProxy's configuration. Pure. In: backends, certificates and the host's settings. Out: the text of its files. */
import { healthPath } from '../../proto/routes/settings.ts';
import { digestOf } from './digest.ts';
import type { Backend } from './route-table.ts';
import type { CertificateEntry, ServedState } from './served-state.ts';

/** The upper bounds of the buckets in the response time histogram. */
export const latencyBucketsMs = [5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000];

/** The files in HAProxy's directory. */
export const files = {
  config: 'haproxy.cfg',
  pid: 'haproxy.pid',
  masterSocket: 'master.sock',
  workerSocket: 'worker.sock',
  certificates: 'certificates.list',
  keys: 'keys',
  chroot: 'empty',
  routes: 'routes.map',
  /** This map gets an entry when HAProxy is shutting down, as opposed to reloading. */
  ending: 'ending.map',
} as const;

/** The maps that change without a reload. */
export const liveMaps = ['secure.map', 'challenges.map', 'trusted.map'] as const;
export type LiveMaps = Readonly<Record<(typeof liveMaps)[number], ReadonlyMap<string, string>>>;

/** The addresses and ports on which HAProxy listens. */
export interface Listeners {
  readonly httpPort: number;
  readonly httpsPort: number;
  /** The addresses to listen on. Addresses of a family that the host lacks are left out. */
  readonly addresses: readonly string[];
}

export interface HostSettings extends Listeners {
  readonly folder: string;
  readonly user: { readonly uid: number; readonly gid: number };
  readonly threads: number;
  /** A value that changes when the HAProxy package is upgraded, which triggers a reload. */
  readonly programStamp: string;
}

/** The desired configuration of HAProxy. */
export interface ProxyPlan {
  readonly backends: readonly Backend[];
  readonly certificates: readonly CertificateEntry[];
  readonly maps: LiveMaps;
}

/** `refused` contains the names of the certificates that HAProxy can't load. */
export function planProxy(
  backends: readonly Backend[],
  served: ServedState,
  refused: Pick<ReadonlySet<string>, 'has'>,
): ProxyPlan {
  const certificates = served.certificates
    .flatMap(({ entries }) => entries)
    .filter(({ name }) => !refused.has(name));
  const setOf = (keys: readonly string[]) => new Map(keys.map((key) => [key, '1']));
  const maps = {
    'secure.map': setOf(certificates.flatMap(({ hosts }) => hosts)),
    'challenges.map': new Map(served.challenges.map(([token, answer]) => [challengePath + token, answer])),
    'trusted.map': setOf(served.trustedProxies),
  };
  return { backends, certificates, maps };
}

const challengePath = '/.well-known/acme-challenge/';

/** Idle connections to tasks are closed early. Otherwise a task could close a connection just as HAProxy reuses it, and the request would fail. */
export function serverSettings(server: string, weight: number): string {
  return `${server} ${server} weight ${weight} pool-max-conn -1 pool-purge-delay 500ms`;
}

export function keyFile(folder: string, name: string): string {
  return `${folder}/${files.keys}/${name}.pem`;
}

export function certificateLine(folder: string, { name, hosts }: CertificateEntry): string {
  return `${keyFile(folder, name)} ${hosts.join(' ')}`;
}

/** Returns a fingerprint of all settings that need a reload. A running HAProxy reports the fingerprint as its description. */
export function fingerprintOf(backends: readonly Backend[], host: HostSettings): string {
  return digestOf(
    [host.programStamp, ...fixedSections(host, ''), ...backends.map(({ name }) => name)].join(),
  );
}

/** The contents of all files, by path. */
export function configFiles(
  { backends, certificates, maps }: ProxyPlan,
  host: HostSettings,
): Map<string, string> {
  const { folder } = host;
  const file = (name: string, lines: readonly string[]) =>
    [`${folder}/${name}`, lines.map((line) => `${line}\n`).join('')] as const;
  const backendSections = backends.flatMap(({ name, route, servers }) => [
    `backend ${name} from tasks # ${route}`,
    ...[...servers].map(([server, weight]) => `  server ${serverSettings(server, weight)}`),
  ]);
  // Both the key and the looked-up value end with a slash, so that only whole path segments match.
  const routes = backends.map(({ name, route }) => `${route}/ ${name}`).sort((a, b) => b.length - a.length);
  return new Map([
    file(files.config, [...fixedSections(host, fingerprintOf(backends, host)), ...backendSections]),
    file(files.routes, routes),
    file(files.ending, []),
    file(
      files.certificates,
      certificates.map((entry) => certificateLine(folder, entry)),
    ),
    ...liveMaps.map((name) =>
      file(
        name,
        [...maps[name]].map((entry) => entry.join(' ')),
      ),
    ),
    ...certificates.map(({ name, pem }) => [keyFile(folder, name), pem] as const),
  ]);
}

function fixedSections(host: HostSettings, fingerprint: string): string[] {
  return [globalSection(host, fingerprint), frontendSection(host), backendDefaults(host)];
}

const plainText = (text: string) => `content-type text/plain string "${text}\\n"`;

function globalSection({ folder, user, threads }: HostSettings, fingerprint: string): string {
  return `# Written by shoald, which overwrites any change.
global
  description ${fingerprint}
  uid ${user.uid}
  gid ${user.gid}
  chroot ${folder}/${files.chroot}
  stats socket ${folder}/${files.workerSocket} mode 600 level admin
  nbthread ${threads}
  # About 50,000 clients at a time, or as many as the limit of open files allows.
  fd-hard-limit 100000
  # Otherwise it would share its ports with another program without an error.
  noreuseport
  ssl-load-extra-files none
  ssl-default-bind-options ssl-min-ver TLSv1.2
`;
}

/**
 * After a reload, the old process's servers can't be changed any more. So the old process forwards new requests on its open connections to the new
 * process, with the client's address. The destination port tells the new process whether the client used HTTPS.
 */
function frontendSection(host: HostSettings): string {
  const { folder, user, httpPort, httpsPort, addresses } = host;
  const binds = addresses.flatMap((address) => {
    const bind = (port: number) => `  bind ${address}:${port}${address.includes(':') ? ' v6only' : ''}`;
    return [
      bind(httpPort),
      `${bind(httpsPort)} ssl crt-list ${folder}/${files.certificates} strict-sni alpn h2,http/1.1`,
    ];
  });
  return `defaults clients
  mode http
  option idle-close-on-response
  option clitcpka
  timeout http-request 30s
  timeout http-keep-alive 2m
  timeout client 1h

frontend routes from clients
${binds.join('\n')}
  bind ${folder}/${files.chroot}/successor.sock uid ${user.uid} mode 600 accept-proxy
  acl is_replaced var(txn.replaced) -m found
  http-request set-var(txn.replaced) bool(1) if { stopping } !{ str(ending),map(${folder}/${files.ending}) -m found }
  http-request set-dst-port int(${httpsPort}) if is_replaced { ssl_fc }
  http-request allow if is_replaced
  http-request return status 200 ${plainText('OK')} if { path ${healthPath} }
  http-request set-var(txn.answer) path,map(${folder}/challenges.map) if { path_beg ${challengePath} }
  http-request return status 200 content-type text/plain lf-string "%[var(txn.answer)]" if { var(txn.answer) -m found }
  http-request set-var(txn.host) req.fhdr(host),field(1,:),lower,rtrim(.)
  http-request set-var(txn.path) path
${forwardingRules(host)}
  use_backend successor if is_replaced
  use_backend unknown if { var(txn.host) -m sub / }
  use_backend %[var(txn.host),concat(,txn.path,/),map_beg(${folder}/${files.routes},unknown)]
  default_backend unknown
`;
}

function forwardingRules({ folder, httpPort, httpsPort }: HostSettings): string {
  const has = (header: string) => `{ req.fhdr(${header}) -m found }`;
  return `  acl is_trusted var(txn.trusted) -m found
  http-request set-var(txn.trusted) src,map_ip(${folder}/trusted.map)
  http-request del-header forwarded unless is_trusted
  http-request del-header x-forwarded- -m beg unless is_trusted
  http-request del-header x-real-ip unless is_trusted
  # Some servers read an underscore as a hyphen.
  http-request del-header x_forwarded_ -m beg
  http-request del-header x_real_ip
  http-request set-header X-Real-IP %[req.hdr(x-forwarded-for,-1)] if is_trusted !${has('x-real-ip')} ${has('x-forwarded-for')}
  http-request add-header X-Real-IP %[src] unless is_trusted ${has('x-real-ip')}
  http-request set-var(txn.chain) req.fhdr(x-forwarded-for) if is_trusted { req.fhdr_cnt(x-forwarded-for) eq 1 }
  http-request set-header X-Forwarded-For "%[var(txn.chain)], %[src]" if { var(txn.chain) -m found }
  http-request add-header X-Forwarded-For %[src] unless { var(txn.chain) -m found }
  http-request add-header X-Forwarded-Host %[req.fhdr(host)] unless is_trusted ${has('x-forwarded-host')}
  http-request set-var(txn.https) bool(1) if { ssl_fc } || { fc_rcvd_proxy } { dst_port ${httpsPort} }
  http-request add-header X-Forwarded-Proto %[var(txn.https,0),iif(https,http)] unless is_trusted ${has('x-forwarded-proto')}
  http-request set-var(txn.https) bool(1) if is_trusted { req.hdr(x-forwarded-proto,1) -i https }
  http-request add-header X-Forwarded-Port %[var(txn.https,0),iif(${httpsPort},${httpPort})] unless is_trusted ${has('x-forwarded-port')}`;
}

/** The redirect is a backend rule, so that it is counted in its route's statistics. */
function backendDefaults({ folder, httpsPort }: HostSettings): string {
  const timeouts = `  mode http
  timeout connect 2s
  timeout server 1h
  timeout tunnel 24h`;
  const buckets = [...latencyBucketsMs, ''].map((upper, index) => {
    const lower = (latencyBucketsMs[index - 1] ?? -1) + 1;
    return `  http-response sc-inc-gpc(${index},0) if { var(txn.ms) -m int ${lower}:${upper} }`;
  });
  const origin = `https://%[var(txn.host)]${httpsPort === 443 ? '' : `:${httpsPort}`}`;
  return `defaults internal
${timeouts}

backend successor from internal
  server successor unix@/successor.sock send-proxy-v2 pool-max-conn 0

backend latency from internal
  stick-table type string len 32 size 100k store gpc(${buckets.length}),gpt(1)

defaults tasks
${timeouts}
  balance roundrobin
  # Ends the requests and websockets of a task whose node has failed.
  option srvtcpka
  srvtcpka-idle 20s
  srvtcpka-intvl 5s
  srvtcpka-cnt 4
  retries 3
  retry-on conn-failure
  option redispatch 1
  http-error status 502 ${plainText('502 Bad Gateway: the task closed the connection or sent an invalid response.')}
  http-error status 503 ${plainText('503 Service Unavailable: no task of the service accepts connections on the port of this route.')}
  http-error status 504 ${plainText('504 Gateway Timeout: the task did not respond in time.')}
  http-request redirect location ${origin}%[pathq] code 308 if !{ var(txn.https) -m found } { var(txn.host),map(${folder}/secure.map) -m found }
  http-response track-sc0 be_name table latency
  http-response set-var-fmt(txn.ms) %Tr
  http-response sc-set-gpt(0,0) sc_get_gpt(0,0),add(txn.ms),and(4294967295)
${buckets.join('\n')}

backend unknown from tasks
  http-request return status 404 ${plainText('404 Not Found: no service has a route for this host name and path.')}
`;
}
