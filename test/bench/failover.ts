/**
 * Measures recovery after a host loses power: the time until another leader accepts a write, until the host's tasks run on other
 * hosts, and until the host is ready again after it is switched on. At full size each run has a new lab of 3 managers and 2
 * workers.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { type LabHost, labMissing, waitClosely } from '../lab/lab.ts';
import { type Bench, type BenchOptions, sized } from './bench-options.ts';
import { type ListedTask, labUp, MeasuredCluster, type Side } from './measured-cluster.ts';
import type { Limit, Metric } from './report.ts';

const managers = 3;
const hosts = sized(5, 4);
const replicas = sized(10, 4);
const defaultRuns = 3;
const peerRuns = 1;
const boundMs = 150_000;
const writeEveryMs = 100;
const mostWritesUnderWay = 10;

/** The limit and unit of each metric. `needless-moves` counts tasks that were replaced although their node kept its power. */
const limits = {
  'leader-answers': [3, 's'],
  'leaders-tasks-elsewhere': [8, 's'],
  'all-ready-after-return': [10, 's'],
  'workers-tasks-elsewhere': [6, 's'],
  'needless-moves': [0, 'tasks'],
} as const;
type MetricName = keyof typeof limits;
type Samples = Record<MetricName, number[]>;

export const failover: Bench = {
  name: 'failover',
  description: 'hosts lose power: next leader, tasks elsewhere, return; peer: Docker Swarm',
  missing: labMissing,
  run: measureFailover,
};

async function measureFailover({ runs, withPeer, progress }: BenchOptions): Promise<Metric[]> {
  const samples = { ours: noSamples(), peer: noSamples() };
  for (let run = 1; run <= (runs ?? defaultRuns); run += 1) {
    const sides: Side[] = withPeer && run <= peerRuns ? ['ours', 'peer'] : ['ours'];
    for (const side of sides) {
      await measureOnce(side, samples[side], (words) => progress(`run ${run}, ${side}: ${words}`));
    }
  }
  return (Object.keys(limits) as MetricName[]).map((name) => {
    const [atMost, unit] = limits[name];
    const limit: Limit = { kind: 'worst', atMost };
    return { name, unit, ours: samples.ours[name], peer: samples.peer[name], limit };
  });
}

function noSamples(): Samples {
  return {
    'leader-answers': [],
    'leaders-tasks-elsewhere': [],
    'all-ready-after-return': [],
    'workers-tasks-elsewhere': [],
    'needless-moves': [],
  };
}

async function measureOnce(side: Side, samples: Samples, progress: (words: string) => void): Promise<void> {
  const lab = await labUp(hosts);
  try {
    const cluster = new MeasuredCluster(side, lab);
    await cluster.form(managers);
    const note = (name: MetricName, value: number): void => {
      samples[name].push(value);
      progress(`${name} ${Number(value.toFixed(2))} ${limits[name][1]}`);
    };
    await loseLeader(cluster, note);
    await loseWorker(cluster, note);
  } finally {
    keepLogs(lab.hosts, side);
    await lab.down();
  }
}

type Note = (name: MetricName, value: number) => void;

async function loseLeader(cluster: MeasuredCluster, note: Note): Promise<void> {
  const { lab } = cluster;
  const leader = await cluster.leader(lab.host(1));
  const observer = leader === lab.host(1) ? lab.host(2) : lab.host(1);
  const service = await spreadService(cluster, observer, 'leader');
  const lostId = await nodeId(cluster, observer, leader);
  const unharmed = await cluster.runningTasks(observer, service, lostId);
  const cut = performance.now();
  const elsewhere = allElsewhere(cluster, observer, service, lostId);
  // Powers the leader off before the first write, so that the old leader can't answer that write.
  await leader.powerOff();
  const answered = await firstWrite(cluster, observer);
  note('leader-answers', (answered - cut) / 1000);
  note('leaders-tasks-elsewhere', ((await elsewhere) - cut) / 1000);
  const back = performance.now();
  await cluster.boot(leader);
  await cluster.allReady(observer, boundMs);
  note('all-ready-after-return', (performance.now() - back) / 1000);
  note('needless-moves', await movedOf(cluster, observer, service, unharmed));
  await cluster.removeService(observer, service);
}

async function loseWorker(cluster: MeasuredCluster, note: Note): Promise<void> {
  const { lab } = cluster;
  const observer = lab.host(1);
  const worker = lab.host(hosts);
  const service = await spreadService(cluster, observer, 'worker');
  const lostId = await nodeId(cluster, observer, worker);
  const unharmed = await cluster.runningTasks(observer, service, lostId);
  const cut = performance.now();
  const [elsewhere] = await Promise.all([
    allElsewhere(cluster, observer, service, lostId),
    worker.powerOff(),
  ]);
  note('workers-tasks-elsewhere', (elsewhere - cut) / 1000);
  note('needless-moves', await movedOf(cluster, observer, service, unharmed));
}

/** Creates a service with tasks on every host. */
async function spreadService(cluster: MeasuredCluster, observer: LabHost, name: string): Promise<string> {
  const id = await cluster.createService(observer, name, replicas);
  await waitClosely('the service to run', boundMs, async () => {
    return (await cluster.runningSlots(observer, id)) === replicas;
  });
  const nodes = new Set((await cluster.tasks(observer, id)).map(({ NodeID }) => NodeID));
  if (nodes.size !== hosts) throw new Error(`the service runs on ${nodes.size} of ${hosts} hosts`);
  return id;
}

async function nodeId(cluster: MeasuredCluster, observer: LabHost, host: LabHost): Promise<string> {
  const nodes = await cluster.nodes(observer);
  return nodes.find(({ Description }) => Description.Hostname === host.name)?.ID ?? '';
}

/** Returns how many of the given tasks no longer run. */
async function movedOf(
  cluster: MeasuredCluster,
  observer: LabHost,
  service: string,
  tasks: readonly ListedTask[],
): Promise<number> {
  const running = new Set((await cluster.runningTasks(observer, service)).map(({ ID }) => ID));
  return tasks.filter(({ ID }) => !running.has(ID)).length;
}

/** Returns the time at which all slots run on other nodes. */
async function allElsewhere(
  cluster: MeasuredCluster,
  observer: LabHost,
  service: string,
  lostId: string,
): Promise<number> {
  return waitClosely('all tasks to run elsewhere', boundMs, async () => {
    const running = await cluster.runningSlots(observer, service, lostId);
    return running === replicas && performance.now();
  });
}

/**
 * Returns the time of the first successful write. Attempts start at regular intervals without waiting for earlier attempts, which
 * may hang.
 */
async function firstWrite(cluster: MeasuredCluster, observer: LabHost): Promise<number> {
  let underWay = 0;
  let count = 0;
  let succeededAtMs: number | undefined;
  let lastAttemptMs = -Infinity;
  return waitClosely('a write to succeed', boundMs, () => {
    if (underWay < mostWritesUnderWay && performance.now() - lastAttemptMs >= writeEveryMs) {
      lastAttemptMs = performance.now();
      underWay += 1;
      count += 1;
      cluster
        .write(observer, `probe-${count}`)
        .then(
          () => {
            succeededAtMs ??= performance.now();
          },
          () => undefined,
        )
        .finally(() => {
          underWay -= 1;
        });
    }
    return succeededAtMs;
  });
}

/** Copies the daemons' logs to the directory in BENCH_LOGS. */
function keepLogs(all: readonly LabHost[], side: Side): void {
  const folder = process.env.BENCH_LOGS;
  if (folder === undefined || side === 'peer') return;
  for (const host of all) writeFileSync(`${folder}/${host.name}.log`, readFileSync(host.logPath));
}
