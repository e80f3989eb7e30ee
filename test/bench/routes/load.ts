/** wrk sends HTTPS requests to HAProxy and to Traefik in turn. Both run on the same host, with the same certificate and tasks. */
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Task } from '../../../proto/objects/objects.ts';
import { condaPrograms } from '../../conda-programs.ts';
import { clientOf } from '../../lab/cluster.ts';
import { type BenchOptions, isTiny, sized } from '../bench-options.ts';
import { usageOf } from '../host-usage.ts';
import type { Side } from '../measured-cluster.ts';
import type { Metric } from '../report.ts';
import type { RoutedCluster } from './routed-cluster.ts';

const traefik = join(condaPrograms, 'traefik');
const proxies = {
  ours: { program: 'haproxy', port: 443 },
  peer: { program: 'traefik', port: 8443 },
} as const;
const seconds = sized(5, 1);
const connections = 32;
const defaultRuns = 7;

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
  { runs = defaultRuns, withPeer, progress }: BenchOptions,
): Promise<Metric[]> {
  const hasPeer = withPeer && existsSync(traefik);
  if (withPeer && !hasPeer) progress('the peer is skipped: no Traefik here (deploy/conda-programs.sh)');
  await cluster.lab.setName(host, cluster.first.address);
  const traefikPid = hasPeer ? await startTraefik(cluster, host) : undefined;
  const sides: Side[] = hasPeer ? ['ours', 'peer'] : ['ours'];
  const samples = { ours: [] as Sample[], peer: [] as Sample[] };
  // Run 0 is a warm-up. The two proxies take turns at going first.
  for (let run = isTiny ? 1 : 0; run <= runs; run += 1) {
    for (const side of run % 2 === 0 ? sides : [...sides].reverse()) {
      const sample = await load(cluster, host, side);
      if (run > 0) samples[side].push(sample);
      const [rate, micros, megabytes] = [sample.perSecond, sample.cpuMicros, sample.resident].map(Math.round);
      progress(`run ${run}, ${side}: ${rate} requests/s, ${micros} µs of CPU time each, ${megabytes} MB`);
    }
  }
  if (traefikPid) await cluster.first.exec('kill', traefikPid);
  const metric = (name: string, unit: string, field: keyof Sample) => ({
    name,
    unit,
    ours: samples.ours.map((sample) => sample[field]),
    peer: samples.peer.map((sample) => sample[field]),
  });
  return [
    { ...metric('requests', '1/s', 'perSecond'), limit: { kind: 'ratio-least', atLeast: 1.5 } },
    metric('cpu-per-request', 'µs', 'cpuMicros'),
    { ...metric('memory', 'MB', 'resident'), limit: { kind: 'ratio', atMost: 0.5 } },
    metric('anonymous-memory', 'MB', 'anonymous'),
  ];
}

async function load(cluster: RoutedCluster, host: string, side: Side): Promise<Sample> {
  const { program, port } = proxies[side];
  const usage = () => usageOf(cluster.first, program);
  const before = usage();
  const [report, { resident, anonymous }] = await Promise.all([
    cluster.onSwitch(
      'wrk',
      '-t1',
      `-c${connections}`,
      `-d${seconds}s`,
      '--timeout=10s',
      `https://${host}:${port}/`,
    ),
    sleep(seconds * 900).then(usage),
  ]);
  const figure = (pattern: RegExp) => Number(pattern.exec(report)?.[1]);
  const requests = figure(/(\d+) requests in/);
  // With --tiny, zero requests are accepted: on a busy machine, one second may not be enough for the TLS handshakes.
  if (/Socket errors|Non-2xx/.test(report) || !(requests > 0 || isTiny))
    throw new Error(`requests to ${program} failed:\n${report}`);
  const cpuMicros = (1000 * (usage().cpuMs - before.cpuMs)) / Math.max(1, requests);
  return { perSecond: figure(/Requests\/sec:\s*([\d.]+)/), cpuMicros, resident, anonymous };
}

/** Starts Traefik and returns its pid. By default it has no access log or metrics. Like HAProxy, it connects to tasks directly. */
async function startTraefik(cluster: RoutedCluster, host: string): Promise<string> {
  const { first, certificateFile, keyFile } = cluster;
  const { port } = proxies.peer;
  const servers = (await clientOf(first).get<Task[]>('/tasks')).map(({ NetworksAttachments }) => ({
    url: `http://${NetworksAttachments![0]!.Addresses![0]!.split('/')[0]}`,
  }));
  const http = {
    routers: { web: { rule: `Host(\`${host}\`)`, service: 'web', tls: {} } },
    services: { web: { loadBalancer: { servers } } },
  };
  const file = cluster.file('traefik.yaml');
  writeFileSync(
    file,
    JSON.stringify({ http, tls: { certificates: [{ certFile: certificateFile, keyFile }] } }),
  );
  await cluster.lab.allow(port);
  const { stdout } = await first.exec(
    ...['sh', '-c', '"$@" >"$0" 2>&1 & echo $!', cluster.file('traefik.log'), traefik],
    ...[`--entrypoints.https.address=:${port}`, `--providers.file.filename=${file}`],
    '--global.checknewversion=false',
  );
  await cluster.waitUntilServed([`https://${host}:${port}/`], [first]);
  return stdout.trim();
}
