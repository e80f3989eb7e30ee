/**
 * Measures the requests that follow dependencies, on a manager with two workers and simulated engines. A stack has a database with one copy, and each
 * further service depends on the ten before it. All tasks start on one worker. The requests are measured again while that worker is drained.
 */
import { writeFileSync } from 'node:fs';
import { get } from 'node:http';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { TestDaemon, waitFor } from '../cli/clusters/daemon.ts';
import { type Bench, type BenchOptions, sized } from './bench-options.ts';
import { type Metric, ownMetric } from './report.ts';

const serviceCount = sized(500, 12);
const lastService = `shop_s${serviceCount - 1}`;
const dependenciesEach = 10;
const defaultRuns = 3;
const startBoundMs = 600_000;
const pingEveryMs = 20;
const longestPingMs = 1_000;
const longestRequestMs = 30_000;

/** A viewer may send these requests, and the dashboard sends most of them. */
const paths = {
  'what-if': '/swarm/what-if',
  overview: '/swarm/overview',
  problems: '/swarm/problems',
  services: '/services?status=true',
  stack: '/stacks/shop',
  tasks: '/tasks',
  why: `/services/${lastService}/why`,
};

export const dependencies: Bench = {
  name: 'dependencies',
  description: `requests about ${serviceCount} services that each depend on ${dependenciesEach} others`,
  missing: () => undefined,
  run: measure,
};

function writeStack(folder: string, image: string): string {
  const names = Array.from({ length: serviceCount }, (_, at) => `s${at}`);
  const services = names.map((name, at) => {
    const depends_on = names.slice(Math.max(0, at - dependenciesEach), at);
    return [name, at === 0 ? { image, volumes: ['data:/data'] } : { image, depends_on }];
  });
  const file = join(folder, `${image}.yaml`);
  // A network has only 253 addresses by default.
  const networks = { default: { ipam: { config: [{ subnet: '10.200.0.0/20' }] } } };
  writeFileSync(
    file,
    JSON.stringify({ services: Object.fromEntries(services), networks, volumes: { data: {} } }),
  );
  return file;
}

function request({ socket }: TestDaemon, path: string): Promise<void> {
  return new Promise((resolve, reject) => {
    get({ socketPath: socket, path, agent: false }, (response) => {
      if (response.statusCode !== 200) reject(new Error(`${path} answered ${response.statusCode}`));
      response.resume().on('end', resolve);
    }).on('error', reject);
  });
}

async function timeOf(action: () => Promise<unknown>): Promise<number> {
  const beganMs = performance.now();
  await action();
  return performance.now() - beganMs;
}

/** Returns how long the action takes, and the slowest `/_ping` meanwhile. */
async function withPings(manager: TestDaemon, action: () => Promise<unknown>) {
  let isOver = false;
  const ping = async () => {
    let slowestMs = 0;
    for (; !isOver; await sleep(pingEveryMs))
      slowestMs = Math.max(slowestMs, await timeOf(() => request(manager, '/_ping')));
    return slowestMs;
  };
  const timed = timeOf(action).finally(() => {
    isOver = true;
  });
  const [ms, pingMs] = await Promise.all([timed, ping()]);
  return { ms, pingMs };
}

async function measureRequests(manager: TestDaemon, state: string, options: BenchOptions): Promise<Metric[]> {
  const changed = writeStack(manager.folder, 'app:2');
  const actions = new Map<string, () => Promise<unknown>>(
    Object.entries(paths).map(([name, path]) => [name, () => request(manager, path)]),
  );
  actions.set('plan', () => manager.out('stack', 'plan', '-c', changed, 'shop'));
  const metrics: Metric[] = [];
  const pingsMs: number[] = [];
  for (const [name, action] of actions) {
    const timesMs: number[] = [];
    for (let run = 0; run < (options.runs ?? defaultRuns); run += 1) {
      const { ms, pingMs } = await withPings(manager, action);
      options.progress(`${state} ${name}: ${ms.toFixed(0)} ms, slowest ping ${pingMs.toFixed(0)} ms`);
      timesMs.push(ms);
      pingsMs.push(pingMs);
    }
    metrics.push(ownMetric(`${state}-${name}`, 'ms', timesMs, longestRequestMs));
  }
  const target = { kind: 'worst', atMost: longestPingMs } as const;
  return [...metrics, { ...ownMetric(`${state}-ping`, 'ms', pingsMs), target }];
}

async function measure(options: BenchOptions): Promise<Metric[]> {
  const daemons: TestDaemon[] = [];
  try {
    for (const name of ['h1', 'h2', 'h3']) daemons.push(await TestDaemon.start(name, ['--gossip-addr', '']));
    const [manager, ...workers] = daemons as [TestDaemon, ...TestDaemon[]];
    const setAvailability = (node: string, availability: string) =>
      manager.out('node', 'update', '--availability', availability, node);
    await manager.out('swarm', 'init', '--availability', 'drain');
    const token = await manager.out('swarm', 'join-token', '-q', 'worker');
    for (const worker of workers) await worker.out('swarm', 'join', '--token', token, manager.address);
    await setAvailability('h3', 'pause');
    options.progress('deploying');
    await manager.out('stack', 'deploy', '-d', '-c', writeStack(manager.folder, 'app:1'), 'shop');
    await waitFor('the last service to run', startBoundMs, async () =>
      (await manager.out('service', 'ps', lastService, '--format', '{{.CurrentState}}')).startsWith(
        'Running',
      ),
    );
    await setAvailability('h3', 'active');
    const settled = await measureRequests(manager, 'settled', options);
    await setAvailability('h2', 'drain');
    return [...settled, ...(await measureRequests(manager, 'draining', options))];
  } finally {
    await Promise.all(daemons.map((daemon) => daemon.destroy()));
  }
}
