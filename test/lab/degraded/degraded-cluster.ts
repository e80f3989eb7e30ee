/**
 * Three managers with an application that has no data, and a client on their LAN. `web` has a route and a published port, and gets each response
 * from `api` by name. `single` has one replica. No service has a health check.
 */
import { spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import type { Problem } from '../../../proto/api/problems.ts';
import { clientOf, formCluster, isReady, leaderHost, nodesSeenBy, runningTasks } from '../cluster.ts';
import { Lab, type LabHost, repositoryRoot, waitFor } from '../lab.ts';
import { create, waitForRunning } from '../requests.ts';
import type { Result } from './client.ts';

export const entryAddress = '10.77.0.100';
export const ports = { route: 80, web: 8080, single: 8081 } as const;
export const webPath = '/cgi-bin/api';
const replicas = { api: 2, web: 3, single: 1 } as const;
export const roles = ['holder', 'leader', 'other'] as const;
export type Role = (typeof roles)[number];

const program = String.raw`mkdir -p /www/cgi-bin; head -c 8192 /dev/urandom >/www/index.html
cat >/www${webPath} <<'END'
#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'; exec wget -qO- http://api/
END
chmod +x /www${webPath}; exec httpd -f -p 80 -h /www`;

/** The last arguments of `service create`, for Docker too. */
export const serviceFlags = [
  ...['--network', 'app', '--stop-signal', 'SIGKILL', '--update-monitor', '1s'],
  ...['busybox:lab', 'sh', '-c', program],
];

/** Starts hosts whose engine and daemon each have a small disk of their own. */
export async function startHosts(name: string): Promise<Lab> {
  const lab = await Lab.up(3, name, { LAB_OWN_CONTAINERD: '1' });
  await lab.allow(ports.route);
  const script = `pid=$(cat /run/docker.pid); kill $pid; while kill -0 $pid 2>/dev/null; do sleep 0.1; done
    pkill -x containerd; while pgrep -x containerd >/dev/null; do sleep 0.1; done
    for disk in "$1/docker" "$1/shoal"; do
      mkdir -p "$disk"; truncate -s 400M "$disk.img"; mkfs.ext4 -q -m 0 -N 15000 "$disk.img"; mount -o loop "$disk.img" "$disk"
    done`;
  await Promise.all(lab.hosts.map((host) => host.exec('sh', '-ec', script, 'sh', dirname(host.dataDir))));
  await lab.script('start', ...lab.hosts.map((host) => host.name));
  await lab.script('busybox', 'busybox:lab');
  return lab;
}

/** Requests `urls` from the LAN until it is stopped. */
export class Client {
  readonly results: Result[] = [];
  readonly #process;

  constructor(lab: Lab, urls: readonly string[]) {
    const command = [process.execPath, fileURLToPath(new URL('./client.js', import.meta.url)), ...urls];
    this.#process = spawn(lab.scriptPath, ['exec', 'sw', ...command], {
      env: lab.environment,
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    createInterface(this.#process.stdout).on('line', (line) => this.results.push(JSON.parse(line)));
  }

  failuresSince(sinceMs: number): Result[] {
    return this.results.filter(({ atMs, isOk }) => atMs >= sinceMs && !isOk);
  }

  /** Waits until no request has failed for 4 s, and returns the seconds from `sinceMs` to the start of the last request that has failed. */
  async recovery(sinceMs: number, boundMs: number): Promise<number> {
    // A request's failure is known only after its timeout.
    const quietMs = 4_000 + 3_000;
    return waitFor('the requests to work', boundMs, () => {
      const failures = this.failuresSince(sinceMs);
      const lastMs = Math.max(sinceMs, ...failures.map(({ atMs }) => atMs));
      if (Date.now() - lastMs >= quietMs) return (lastMs - sinceMs) / 1000;
      throw new Error(`${failures.length} have failed, the last at ${failures.at(-1)?.url}`);
    });
  }

  stop(): void {
    this.#process.stdin.end();
  }
}

export class DegradedCluster {
  readonly lab: Lab;
  readonly client: Client;
  #version = 0;

  private constructor(lab: Lab) {
    this.lab = lab;
    const paths = [`${ports.route}${webPath}`, `${ports.web}${webPath}`, `${ports.single}/`];
    this.client = new Client(
      lab,
      paths.map((path) => `http://${entryAddress}:${path}`),
    );
  }

  static async form(lab: Lab): Promise<DegradedCluster> {
    await formCluster(lab, 3, { launcher: ['sh', join(repositoryRoot, 'test/lab/degraded/supervisor.sh')] });
    const first = lab.host(1);
    await first.shoal('swarm', 'update', '--entry-address', entryAddress);
    await first.shoal('network', 'create', '-d', 'overlay', 'app');
    const add = (name: keyof typeof replicas, ...flags: string[]) =>
      create(first, name, '--replicas', String(replicas[name]), ...flags, ...serviceFlags);
    await add('api');
    await add('web', '--route', 'shop.lab.test=80', '--publish', `${ports.web}:80`);
    await add('single', '--publish', `${ports.single}:80`);
    const cluster = new DegradedCluster(lab);
    await cluster.settle();
    return cluster;
  }

  /** Reads the addresses from /proc, because that works in each state of the hosts. */
  holders(): LabHost[] {
    return this.lab.hosts.filter((host) => {
      const [pid] = readFileSync(`/run/${this.lab.name}/${host.name}/pid`, 'utf8').split(' ');
      return readFileSync(`/proc/${pid}/net/fib_trie`, 'utf8').includes(`-- ${entryAddress}\n`);
    });
  }

  async hostWith(role: Role): Promise<LabHost> {
    const [[holder], leader] = [this.holders(), await leaderHost(this.lab, this.lab.host(1))];
    if (role === 'other') return this.lab.hosts.find((host) => host !== holder && host !== leader)!;
    return role === 'holder' ? holder! : leader;
  }

  async problemTexts(observer: LabHost, exceptKind?: Problem['Kind']): Promise<string[]> {
    const problems = await clientOf(observer).get<Problem[]>('/swarm/problems');
    return problems
      .filter(({ Kind }) => Kind !== exceptKind)
      .map((one) => `${one.Object.Name}: ${one.Cause}`);
  }

  /** Replaces the tasks of `web`, and rejects unless the update completes. */
  async deploy(observer: LabHost): Promise<void> {
    this.#version += 1;
    const update = () =>
      observer.shoal('service', 'update', '--quiet', '--env-add', `VERSION=${this.#version}`, 'web');
    // A leader whose disk has just stalled loses its role at its first write, and can't tell whether that write was stored.
    await update().catch((error: Error) =>
      /whether the change was made is unknown/.test(error.message) ? update() : Promise.reject(error),
    );
  }

  /** Waits until nothing is wrong, and then gives each host a task of `web`. */
  async settle(): Promise<void> {
    const first = this.lab.host(1);
    await waitFor('all nodes to be well', 300_000, async () => {
      const problems = await this.problemTexts(first, 'repair');
      if (problems.length > 0) throw new Error(problems.join('; '));
      return (await nodesSeenBy(first)).every(isReady) && this.holders().length === 1;
    });
    for (const [name, count] of Object.entries(replicas)) await waitForRunning(first, name, count);
    const isSpread = async () =>
      new Set((await runningTasks(first, 'web')).map(({ NodeID }) => NodeID)).size === 3;
    if (!(await isSpread())) await first.shoal('service', 'rebalance', 'web');
    await waitFor('a task of web on each host', 60_000, isSpread);
    await waitForRunning(first, 'web', replicas.web);
    await this.client.recovery(Date.now() - 3_000, 60_000);
  }
}
