/**
 * Cuts the power of each host in turn under a Compose project with a web service, a route and PostgreSQL on a volume with two copies. A client inserts
 * rows through the entry address. The hosts run User-mode Linux, and share this machine's processors.
 */
import { setTimeout as rest } from 'node:timers/promises';
import { type LabHost, waitFor } from '../../lab/lab.ts';
import { patienceMs, Shop, shopMissing } from '../../lab/power/shop.ts';
import { type Bench, type BenchOptions, sized } from '../bench-options.ts';
import { type Metric, ownMetric } from '../report.ts';

const entryAddress = '10.77.0.100';
const pgbenchSeconds = sized(15, 2);
const defaultRuns = 3;

export const survival: Bench = {
  name: 'survival',
  description:
    'power cuts of each host under a project with PostgreSQL: outage, lost rows; pgbench, peer: a plain volume',
  missing: shopMissing,
  run: measure,
};

async function measure({ runs = defaultRuns, withPeer, progress }: BenchOptions): Promise<Metric[]> {
  const shop = await Shop.up('shoal-bench');
  try {
    await shop.lab.allow(80);
    await shop.deploy('--volume-copies', '2');
    await shop.manager.shoal('swarm', 'update', '--entry-address', entryAddress);
    const [outages, lost] = [[] as number[], [] as number[]];
    for (const host of shop.lab.hosts) {
      const { seconds, hadDatabase } = await outageOf(shop, host);
      outages.push(seconds);
      lost.push((await shop.lostRows()).length);
      const database = hadDatabase ? 'with' : 'without';
      progress(
        `${host.name}, ${database} the database: ${seconds.toFixed(1)} s, ${lost.at(-1)} of ${shop.acknowledged.size} rows lost`,
      );
      await shop.powerOn(host);
    }
    await shop.bothCurrent();
    const rates = await transactionRates(shop, runs, withPeer);
    return [
      ownMetric('writes-again', 's', outages, 30),
      ownMetric('lost-writes', 'rows', lost, 0),
      { name: 'pgbench', unit: '1/s', ...rates, target: { kind: 'ratio-least', atLeast: 0.6 } },
    ];
  } finally {
    await shop.down();
  }
}

let lastRow = 0;

/** Resolves with whether the web service has said that the row is saved. */
async function insert(shop: Shop): Promise<boolean> {
  const row = ++lastRow;
  const request = [
    'curl',
    '-s',
    '-m',
    '3',
    '--noproxy',
    '*',
    '-H',
    'Host: shop.lab.test',
    `http://${entryAddress}/cgi-bin/add?${row}`,
  ];
  const { stdout } = await shop.lab.script('exec', 'sw', ...request).catch(() => ({ stdout: '' }));
  if (stdout.includes('saved')) shop.acknowledged.set(row, performance.now());
  return stdout.includes('saved');
}

/** Measures until the answer to the first successful request that was sent after the cut. */
async function outageOf(shop: Shop, host: LabHost) {
  await shop.bothCurrent();
  const before = shop.acknowledged.size;
  await waitFor(
    'the project to save rows',
    patienceMs,
    async () => (await insert(shop)) && shop.acknowledged.size >= before + 10,
  );
  const [primary] = await shop.roles();
  const inFlight = insert(shop);
  const cutMs = performance.now();
  await shop.powerOff(host);
  let savedMs: number | undefined;
  const requests: Promise<unknown>[] = [inFlight];
  while (savedMs === undefined && performance.now() - cutMs < patienceMs) {
    requests.push(insert(shop).then((isSaved) => (savedMs ??= isSaved ? performance.now() : undefined)));
    await rest(500);
  }
  await Promise.all(requests);
  return { seconds: ((savedMs ?? Number.POSITIVE_INFINITY) - cutMs) / 1000, hadDatabase: host === primary };
}

/** Runs pgbench in turns on the project's database, and on a database with a plain volume on the same host. */
async function transactionRates(shop: Shop, runs: number, withPeer: boolean) {
  const [primary] = await shop.roles();
  const inPlain = (...command: string[]) =>
    waitFor(
      'the plain database',
      patienceMs,
      async () => (await primary.engine('exec', 'plain', ...command)).stdout,
    );
  const sides = { ours: (...command: string[]) => shop.inDatabase(...command), peer: inPlain };
  const names = withPeer ? (['ours', 'peer'] as const) : (['ours'] as const);
  if (withPeer)
    await primary.engine(
      'run',
      '-d',
      '--name',
      'plain',
      '-v',
      'plain:/var/lib/postgresql/data',
      'postgres:lab',
    );
  for (const name of names) await sides[name]('pgbench', '-h', '127.0.0.1', '-i', '-s', '2');
  await shop.bothCurrent();
  const rates = { ours: [] as number[], peer: [] as number[] };
  for (let run = 1; run <= runs; run += 1) {
    for (const name of names) {
      const output = await sides[name]('pgbench', '-c', '4', '-T', String(pgbenchSeconds));
      rates[name].push(Number(/tps = ([\d.]+)/.exec(output)?.[1]));
    }
  }
  return rates;
}
