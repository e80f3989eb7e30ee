/** wrk (HTTP/1.1) and h2load (HTTP/2) send HTTPS requests to HAProxy and to Traefik in turn. Both log, and have the same host, certificate and tasks. */
import { statSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Task } from '../../../proto/objects/objects.ts';
import { condaPrograms } from '../../conda-programs.ts';
import { clientOf } from '../../lab/cluster.ts';
import { waitFor } from '../../lab/lab.ts';
import { type BenchOptions, isTiny, sized } from '../bench-options.ts';
import { usageOf } from '../host-usage.ts';
import type { Side } from '../measured-cluster.ts';
import type { Metric } from '../report.ts';
import { boundMs, type RoutedCluster } from './routed-cluster.ts';

export const traefik = join(condaPrograms, 'traefik');
const proxies = {
  ours: { program: 'haproxy', port: 443 },
  peer: { program: 'traefik', port: 8443 },
} as const;
const seconds = sized(5, 1);
const connections = 32;
const defaultRuns = 7;
const accessLog = 'traefik-access.log';

/** The command of each client, and the patterns that read its report. */
const wrk = {
  command: ['wrk', '-t1', `-c${connections}`, `-d${seconds}s`, '--timeout=10s'],
  requests: /(\d+) requests in/,
  rate: /Requests\/sec:\s*([\d.]+)/,
  failure: /Socket errors|Non-2xx/,
};
// As many requests are in progress as with wrk, but each connection carries four of them.
const h2load = {
  command: ['h2load', '-t1', `-c${connections / 4}`, '-m4', `-D${seconds}`],
  requests: /(\d+) succeeded/,
  rate: /([\d.]+) req\/s/,
  failure: /[1-9]\d* (failed|errored|timeout|[345]xx)|Application protocol: (?!h2)/,
};

/** An option of a route, and Traefik's middleware for the same job. */
interface Option {
  readonly ours: string;
  /** `task` is the URL of one of the tasks. */
  readonly peer: (task: string) => object;
  /** The load sends this header. The answer to a request with and without it shows that the option works. */
  readonly header: string;
  readonly withHeader: RegExp;
  readonly withoutHeader: RegExp;
}

interface Load {
  /** Begins the names of the load's metrics, and its host name. */
  readonly prefix: string;
  readonly client: typeof wrk;
  readonly path: string;
  readonly leastRatio: number;
  readonly targetRatio: number;
  readonly option?: Option;
}

/** The loads without an option come first, while no route has one. */
const loads: readonly Load[] = [
  { prefix: '', client: wrk, path: '/', leastRatio: 1, targetRatio: 1.5 },
  { prefix: 'http2-', client: h2load, path: '/', leastRatio: 1.25, targetRatio: 1.5 },
  {
    prefix: 'compress-',
    client: wrk,
    path: '/page',
    leastRatio: 1,
    targetRatio: 2,
    option: {
      ours: 'compress',
      peer: () => ({ compress: {} }),
      header: 'Accept-Encoding: gzip',
      withHeader: /^content-encoding: gzip/im,
      withoutHeader: /^content-length/im,
    },
  },
  {
    prefix: 'auth-',
    client: wrk,
    path: '/',
    leastRatio: 0.5,
    targetRatio: 1,
    option: {
      ours: 'auth=web:80/check',
      peer: (task) => ({ forwardAuth: { address: `${task}/check`, authResponseHeaders: ['Remote-User'] } }),
      header: 'Cookie: session=1',
      withHeader: /^HTTP\S+ 200/,
      withoutHeader: /^HTTP\S+ 401/,
    },
  },
];

interface Sample {
  readonly perSecond: number;
  readonly cpuMicros: number;
  readonly resident: number;
  readonly anonymous: number;
}

/** Measures both proxies under load. `host` is the host name that is routed to the service `web`. */
export async function measureLoad(
  cluster: RoutedCluster,
  host: string,
  options: BenchOptions,
): Promise<Metric[]> {
  const { withPeer } = options;
  const traefikPid = withPeer ? await startTraefik(cluster, host) : undefined;
  const sides: Side[] = withPeer ? ['ours', 'peer'] : ['ours'];
  const metrics: Metric[] = [];
  for (const kind of loads) {
    const name = kind.option ? kind.prefix + host : host;
    await cluster.lab.setName(name, cluster.first.address);
    if (kind.option) {
      await cluster.routeWith(name, kind.option.ours);
      for (const side of sides) await waitForOption(cluster, urlOf(name, kind, side), kind.option);
    }
    metrics.push(...(await compare(cluster, name, kind, sides, options)));
  }
  if (traefikPid) await cluster.first.exec('kill', traefikPid);
  return metrics;
}

const urlOf = (host: string, { path }: Load, side: Side) => `https://${host}:${proxies[side].port}${path}`;

async function waitForOption(cluster: RoutedCluster, url: string, option: Option): Promise<void> {
  const curl = [
    'curl',
    '-sS',
    '--noproxy',
    '*',
    '--cacert',
    cluster.certificateFile,
    '-D-',
    '-o/dev/null',
    url,
  ];
  await waitFor(
    `${option.ours} to work at ${url}`,
    boundMs,
    async () =>
      option.withHeader.test(await cluster.onSwitch(...curl, '-H', option.header)) &&
      option.withoutHeader.test(await cluster.onSwitch(...curl)),
  );
}

async function compare(
  cluster: RoutedCluster,
  host: string,
  kind: Load,
  sides: readonly Side[],
  { runs = defaultRuns, progress }: BenchOptions,
): Promise<Metric[]> {
  const samples = { ours: [] as Sample[], peer: [] as Sample[] };
  // Run 0 is a warm-up. The two proxies take turns at going first.
  for (let run = isTiny ? 1 : 0; run <= runs; run += 1) {
    for (const side of run % 2 === 0 ? sides : [...sides].reverse()) {
      const sample = await load(cluster, host, kind, side);
      if (run > 0) samples[side].push(sample);
      const [rate, micros, megabytes] = [sample.perSecond, sample.cpuMicros, sample.resident].map(Math.round);
      progress(
        `${kind.prefix}requests, run ${run}, ${side}: ${rate} requests/s, ${micros} µs of CPU time each, ${megabytes} MB`,
      );
    }
  }
  const metric = (name: string, unit: string, field: keyof Sample) => ({
    name: kind.prefix + name,
    unit,
    ours: samples.ours.map((sample) => sample[field]),
    peer: samples.peer.map((sample) => sample[field]),
  });
  return [
    {
      ...metric('requests', '1/s', 'perSecond'),
      limit: { kind: 'ratio-least', atLeast: kind.leastRatio },
      target: { kind: 'ratio-least', atLeast: kind.targetRatio },
    },
    metric('cpu-per-request', 'µs', 'cpuMicros'),
    { ...metric('memory', 'MB', 'resident'), limit: { kind: 'ratio', atMost: 0.5 } },
    metric('anonymous-memory', 'MB', 'anonymous'),
  ];
}

async function load(cluster: RoutedCluster, host: string, kind: Load, side: Side): Promise<Sample> {
  const { program } = proxies[side];
  const { client, option } = kind;
  const usage = () => usageOf(cluster.first, program);
  const before = usage();
  const [report, { resident, anonymous }] = await Promise.all([
    cluster.onSwitch(...client.command, ...(option ? ['-H', option.header] : []), urlOf(host, kind, side)),
    sleep(seconds * 900).then(usage),
  ]);
  const figure = (pattern: RegExp) => Number(pattern.exec(report)?.[1]);
  const requests = figure(client.requests);
  // With --tiny, zero requests are accepted: on a busy machine, one second may not be enough for the TLS handshakes.
  if (client.failure.test(report) || !(requests > 0 || isTiny))
    throw new Error(`requests to ${program} failed:\n${report}`);
  const cpuMicros = (1000 * (usage().cpuMs - before.cpuMs)) / Math.max(1, requests);
  if (side === 'peer' && requests > 0) {
    if (statSync(cluster.file(accessLog)).size === 0) throw new Error('Traefik wrote no access log');
    truncateSync(cluster.file(accessLog));
  }
  return { perSecond: figure(client.rate), cpuMicros, resident, anonymous };
}

/** Starts Traefik and returns its pid. Like HAProxy, it logs each request and connects to tasks directly. */
async function startTraefik(cluster: RoutedCluster, host: string): Promise<string> {
  const { first, certificateFile, keyFile } = cluster;
  const { port } = proxies.peer;
  const servers = (await clientOf(first).get<Task[]>('/tasks')).map(({ NetworksAttachments }) => ({
    url: `http://${NetworksAttachments![0]!.Addresses![0]!.split('/')[0]}`,
  }));
  const routerOf = (name: string) => ({ rule: `Host(\`${name}\`)`, service: 'web', tls: {} });
  const http = {
    routers: { web: routerOf(host) } as Record<string, object>,
    middlewares: {} as Record<string, object>,
    services: { web: { loadBalancer: { servers } } },
  };
  for (const { prefix, option } of loads) {
    if (!option) continue;
    const name = prefix + host;
    http.middlewares[`${prefix}option`] = option.peer(servers[0]!.url);
    http.routers[`${prefix}web`] = { ...routerOf(name), middlewares: [`${prefix}option`] };
  }
  const file = cluster.file('traefik.yaml');
  writeFileSync(
    file,
    JSON.stringify({ http, tls: { certificates: [{ certFile: certificateFile, keyFile }] } }),
  );
  await cluster.lab.allow(port);
  const { stdout } = await first.exec(
    ...['sh', '-c', '"$@" >"$0" 2>&1 & echo $!', cluster.file('traefik.log'), traefik],
    ...[`--entrypoints.https.address=:${port}`, `--providers.file.filename=${file}`],
    ...['--global.checknewversion=false', `--accesslog.filepath=${cluster.file(accessLog)}`],
  );
  await cluster.waitUntilServed([`https://${host}:${port}/`], [first]);
  return stdout.trim();
}
