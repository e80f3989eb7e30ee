/**
 * Measures routes on a lab cluster: HTTPS throughput compared with Traefik, how long changes take with many routes, and whether
 * HAProxy still runs when there are no routes.
 */
import { existsSync } from 'node:fs';
import type { Service } from '../../../proto/objects/objects.ts';
import { clientOf } from '../../lab/cluster.ts';
import { labMissing, waitFor } from '../../lab/lab.ts';
import { waitForRunning } from '../../lab/requests.ts';
import { type Bench, type BenchOptions, sized } from '../bench-options.ts';
import { usageOf } from '../host-usage.ts';
import { labUp } from '../measured-cluster.ts';
import { type Metric, ownMetric } from '../report.ts';
import { changeRoute, changeTask } from './changes.ts';
import { measureLoad, traefik } from './load.ts';
import { boundMs, hostName, RoutedCluster } from './routed-cluster.ts';

const nodeCount = sized(3, 1);
const serviceCount = sized(50, 2);
const routesEach = sized(20, 2);
const defaultRuns = 5;
const taskLimitMs = 1_000;

const allHosts = Array.from({ length: serviceCount * routesEach }, (_, at) => hostName(at));
const hostsOf = (service: number) => allHosts.slice(service * routesEach, (service + 1) * routesEach);
const urlOf = (host: string) => `https://${host}/`;
/** One URL for each service. These URLs are used after the routes have been spread over the services. */
const someUrls = Array.from({ length: serviceCount }, (_, service) => urlOf(hostsOf(service).at(-1)!));

export const routes: Bench = {
  name: 'routes',
  description: `HTTPS requests through a route, and changes with ${allHosts.length} routes; peer: Traefik`,
  missing(withPeer) {
    if (withPeer && !existsSync(traefik))
      return 'its peer needs Traefik: run deploy/conda-programs.sh, or pass --no-peer';
    const lacking = ['/usr/sbin/haproxy', '/usr/bin/wrk', '/usr/bin/h2load', '/usr/bin/openssl'].filter(
      (path) => !existsSync(path),
    );
    return labMissing() ?? (lacking.length > 0 ? `it needs ${lacking.join(', ')}` : undefined);
  },
  run: measure,
};

async function measure(options: BenchOptions): Promise<Metric[]> {
  const lab = await labUp(nodeCount);
  try {
    const cluster = new RoutedCluster(lab);
    const processes = () => lab.hosts.map((host) => usageOf(host, 'haproxy').processes);
    await cluster.form();
    const before = processes();

    await cluster.createWeb(allHosts[0]!, 2);
    await cluster.waitUntilServed([urlOf(allHosts[0]!)]);
    const load = await measureLoad(cluster, allHosts[0]!, options);

    await cluster.scaleWeb(1);
    await waitForRunning(cluster.first, 'web', 1);
    await cluster.routeToWeb(allHosts);
    const together = await measureChanges(cluster, 'one-service', allHosts, options);

    await cluster.routeToWeb(hostsOf(0));
    for (let service = 1; service < serviceCount; service += 1)
      await cluster.copyWeb(`web${service}`, hostsOf(service));
    const spread = await measureChanges(cluster, 'many-services', hostsOf(0), options);

    const api = clientOf(cluster.first);
    for (const { ID } of await api.get<Service[]>('/services')) await api.delete(`/services/${ID}`);
    // A timeout is ignored here, because the bench reports a remaining HAProxy process as a broken limit.
    await waitFor('HAProxy to end', boundMs, () => processes().every((count) => count === 0)).catch(() => {});
    return [
      ...load,
      ...together,
      ...spread,
      ownMetric('processes-without-routes', 'processes', [...before, ...processes()], 0),
    ];
  } finally {
    await lab.down();
  }
}

/** Measures how long changes take. `hosts` lists the routes of `web`, and each run replaces the last route. */
async function measureChanges(
  cluster: RoutedCluster,
  layout: string,
  hosts: readonly string[],
  { runs = defaultRuns, progress }: BenchOptions,
): Promise<Metric[]> {
  await cluster.waitUntilServed(someUrls);
  // Nodes update their routes in alphabetical order, so the last host name is updated last.
  const watched = hosts.slice(0, -1).sort().at(-1)!;
  const samples = { added: [] as number[], removed: [] as number[], route: [] as number[] };
  for (let run = 1; run <= runs; run += 1) {
    const { addedMs, removedMs } = await changeTask(cluster, watched);
    const routeMs = await changeRoute(cluster, [...hosts.slice(0, -1), hostName(`${layout}-${run}`)]);
    samples.added.push(addedMs);
    samples.removed.push(removedMs);
    samples.route.push(routeMs);
    progress(
      `${layout}, run ${run}: task added in ${addedMs} ms, removed in ${removedMs} ms; new route in ${routeMs} ms`,
    );
  }
  const memory = cluster.lab.hosts.map((host) => usageOf(host, 'haproxy').resident);
  return [
    ownMetric(`${layout}-task-added`, 'ms', samples.added, taskLimitMs),
    ownMetric(`${layout}-task-removed`, 'ms', samples.removed, taskLimitMs),
    ownMetric(`${layout}-route-changed`, 'ms', samples.route),
    ownMetric(`${layout}-memory`, 'MB', memory),
  ];
}
