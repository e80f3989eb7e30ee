/**
 * Moves a volume between two workers, through their manager, on links of 1 Gbit/s. The baseline is what users do without Shoal:
 * stop the service, copy with plain rsync (no TLS, no flush, no verification), and start the service.
 */
import { spawnSync } from 'node:child_process';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { InspectedVolume } from '../../../proto/api/volumes.ts';
import { clientOf, formCluster, tasksOf } from '../../lab/cluster.ts';
import { type Lab, type LabHost, labMissing, waitClosely } from '../../lab/lab.ts';
import { create, serviceOf, waitForRunning } from '../../lab/requests.ts';
import { type Bench, type BenchOptions, sized } from '../bench-options.ts';
import { labUp } from '../measured-cluster.ts';
import { type Metric, ownMetric, summaryOf } from '../report.ts';
import { limitLinks, markedDown, secondsOf, watchMemory } from '../transfers.ts';

/** Number of 1 MB files, with 100 per directory. The first moves have only 10 per directory, of which the same number change. */
const largeFiles = sized(2_000, 100);
/** Number of 1 KB files, with 1,000 per directory. */
const smallFiles = sized(200_000, 2_000);
const defaultRuns = 3;
const rsyncPort = 873;
const boundMs = 900_000;

/**
 * The service's script. The longest gap between the timestamps in `beats` is the downtime. When the service is stopped, it
 * rewrites one file in each directory, so that only the last pass can copy them.
 */
const service = `
  trap 'for file in /data/*/f00; do head -c 1000000 /dev/urandom > $file; done; exit 0' TERM
  while :; do read now rest < /proc/uptime; echo $now >> /data/beats; sleep 0.05; done`;

export const volumes: Bench = {
  name: 'volumes',
  description: 'moves of 2 GB and of 200,000 files at 1 Gbit/s: time, downtime, memory; peer: plain rsync',
  missing: () => labMissing() ?? (spawnSync('rsync', ['--version']).error ? 'it needs rsync' : undefined),
  run: measure,
};

async function measure({ runs, withPeer, progress }: BenchOptions): Promise<Metric[]> {
  const lab = await labUp(3);
  try {
    const cluster = new MovingCluster(lab);
    await cluster.start();
    const since = String(Math.floor(Date.now() / 1000));
    const growth = watchMemory(lab.hosts);
    const tenthDowntimes: number[] = [];
    for (let run = 1; run <= (runs ?? defaultRuns); run += 1) {
      const { downtime } = await cluster.withDowntime(() => cluster.move('data'));
      tenthDowntimes.push(downtime);
      progress(`run ${run}, a tenth of the data: down for ${downtime.toFixed(1)} s`);
    }
    await cluster.addUnchangedFiles();
    const samples = { ours: [] as Sample[], peer: [] as Sample[] };
    for (let run = 1; run <= (runs ?? defaultRuns); run += 1) {
      for (const side of withPeer ? (['peer', 'ours'] as const) : (['ours'] as const)) {
        const sample = await cluster.withDowntime(() =>
          side === 'ours' ? cluster.move('data') : cluster.stopCopyStart(),
        );
        samples[side].push(sample);
        progress(
          `run ${run}, ${side}: ${sample.seconds.toFixed(1)} s, down for ${sample.downtime.toFixed(1)} s`,
        );
      }
    }
    const largeGrowth = growth();
    progress(`creating and moving ${smallFiles} files`);
    await cluster.createSmallFiles();
    const smallSeconds = await cluster.move('small');
    const compared = (name: string, field: keyof Sample, atMost: number): Metric => {
      const [ours, peer] = [samples.ours, samples.peer].map((side) => side.map((sample) => sample[field]));
      return { name, unit: 's', ours: ours!, peer: peer!, limit: { kind: 'ratio', atMost } };
    };
    const growthOfDowntime =
      summaryOf(samples.ours.map(({ downtime }) => downtime))!.median / summaryOf(tenthDowntimes)!.median;
    return [
      compared('move-time', 'seconds', 1.5),
      compared('downtime', 'downtime', 0.25),
      ownMetric('tenth-of-data-downtime', 's', tenthDowntimes),
      ownMetric('downtime-growth', 'times', [growthOfDowntime], 1.5),
      ownMetric('memory-growth', 'MB', largeGrowth, 100),
      ownMetric('many-files-move-time', 's', [smallSeconds]),
      ownMetric('many-files-memory-growth', 'MB', growth(), 100),
      ownMetric('nodes-marked-down', 'nodes', [await markedDown(lab.host(1), since)], 0),
    ];
  } finally {
    // Keeps the files here, because removing so many could exceed the timeout of the lab's script.
    await lab.script('down', '--keep');
    rmSync(join('/var/lib', lab.name), { recursive: true, force: true });
    await lab.down();
  }
}

interface Sample {
  readonly seconds: number;
  readonly downtime: number;
}

class MovingCluster {
  readonly #lab: Lab;
  readonly #manager: LabHost;
  /** The owner of the volume `data`, and the other worker. */
  #workers: [LabHost, LabHost];

  constructor(lab: Lab) {
    this.#lab = lab;
    this.#manager = lab.host(1);
    this.#workers = [lab.host(2), lab.host(3)];
  }

  async start(): Promise<void> {
    await this.#lab.allow(rsyncPort);
    await limitLinks(this.#lab.hosts);
    await formCluster(this.#lab, 1);
    for (const host of this.#workers) {
      const config = join(dirname(host.dataDir), 'rsyncd.conf');
      writeFileSync(
        config,
        `[volumes]\npath = ${dirname(dirname(directoryOf(host, 'data')))}\nuid = 0\ngid = 0\n`,
      );
      await host.exec(
        'sh',
        '-c',
        `rsync --daemon --config=${config} --log-file=/dev/null </dev/null >/dev/null 2>&1`,
      );
    }
    await this.#createVolume(
      'data',
      largeFiles / 100,
      'head -c 10000000 /dev/urandom | split -d -b 1000000 - f',
    );
    await create(
      this.#manager,
      'db',
      '--mount',
      'source=data,target=/data',
      'busybox:lab',
      'sh',
      '-c',
      service,
    );
    await waitForRunning(this.#manager, 'db', 1);
  }

  addUnchangedFiles(): Promise<void> {
    return this.#fill('data', largeFiles / 100, 'head -c 90000000 /dev/urandom | split -d -b 1000000 - g');
  }

  async #fill(name: string, directories: number, fill: string): Promise<void> {
    const [owner] = this.#workers;
    const script = `cd ${directoryOf(owner, name)}; for at in $(seq ${directories}); do mkdir -p $at; (cd $at; ${fill}); done; sync -f .`;
    await owner.exec('sh', '-ec', script);
  }

  createSmallFiles(): Promise<void> {
    return this.#createVolume(
      'small',
      smallFiles / 1000,
      'head -c 1000000 /dev/urandom | split -d -a 3 -b 1000 - f',
    );
  }

  async #createVolume(name: string, directories: number, fill: string): Promise<void> {
    const [owner] = this.#workers;
    await owner.engine('volume', 'create', name);
    await this.#fill(name, directories, fill);
    await waitClosely(`${name} to be recorded`, 30_000, () =>
      this.#manager.shoal('volume', 'assign', name, owner.name),
    );
  }

  /** Returns the duration that `work` reports, and the service's downtime during `work`. */
  async withDowntime(work: () => Promise<number>): Promise<Sample> {
    const beats = () =>
      readFileSync(join(directoryOf(this.#workers[0], 'data'), 'beats'), 'utf8')
        .trim()
        .split('\n')
        .map(Number);
    const first = await waitClosely('the service to write', boundMs, () => beats().length);
    const seconds = await work();
    await waitForRunning(this.#manager, 'db', 1);
    const written = beats().length;
    await waitClosely('the service to write again', boundMs, () => beats().length > written);
    const times = beats().slice(first - 1);
    await this.#cleanUp();
    return { seconds, downtime: Math.max(...times.slice(1).map((time, at) => time - times[at]!)) };
  }

  /** Moves the volume, and returns how many seconds the move took. */
  async move(name: string): Promise<number> {
    const client = clientOf(this.#manager);
    const inspect = () => client.get<InspectedVolume>(`/swarm/volumes/${name}`);
    const seconds = await secondsOf(async () => {
      await client.post(`/swarm/volumes/${name}/move`, { Node: this.#workers[1].name });
      // Polls rarely, so that the requests add little to the measured CPU time.
      while ((await inspect()).Operation) await new Promise((resolve) => setTimeout(resolve, 200));
    });
    const { Outcome } = await inspect();
    if (Outcome?.Error) throw new Error(`the move of ${name} failed: ${Outcome.Error}`);
    if (name === 'data') this.#workers.reverse();
    return seconds;
  }

  /** Runs the baseline and returns the seconds that rsync took. The service restarts on its old node, because the start takes equally long on any node. */
  async stopCopyStart(): Promise<number> {
    const [owner, other] = this.#workers;
    await this.#scale(0);
    await waitClosely('the task to stop', boundMs, async () =>
      (await tasksOf(this.#manager, 'db')).every(({ Status }) => Status.State !== 'running'),
    );
    const from = `${owner.address}::volumes/data/_data/`;
    const seconds = await secondsOf(() =>
      other.exec('rsync', '-aHAXS', '--numeric-ids', from, plainCopyOf(other)),
    );
    await this.#scale(1);
    return seconds;
  }

  /** Calls the API directly, because the CLI's startup would count as downtime. */
  async #scale(Replicas: number): Promise<void> {
    const { Spec, Version } = await serviceOf(this.#manager, 'db');
    const spec = { ...Spec, Mode: { Replicated: { Replicas } } };
    await clientOf(this.#manager).post('/services/db/update', spec, { version: String(Version.Index) });
  }

  /** Cleans up, so that each run starts with the same free space and no unwritten data. */
  async #cleanUp(): Promise<void> {
    const other = this.#workers[1];
    const names = await waitClosely('the former data to be an old copy', boundMs, async () => {
      const listed = (await other.engine('volume', 'ls', '-q')).stdout.split('\n').filter(Boolean);
      return !listed.includes('data') && listed;
    });
    for (const name of names) await other.engine('volume', 'rm', name);
    await other.exec('sh', '-c', `rm -rf ${plainCopyOf(other)}; sync -f ${other.dataDir}`);
  }
}

function directoryOf(host: LabHost, volume: string): string {
  return join(dirname(host.dataDir), 'docker', 'volumes', volume, '_data');
}

function plainCopyOf(host: LabHost): string {
  return join(dirname(host.dataDir), 'plain-copy');
}
