/**
 * Cuts the power of each host in turn under a Compose project with app.py, a route, and PostgreSQL and Redis on volumes with two copies. It measures
 * how long each kind of client fails. The hosts run User-mode Linux, and share this machine's processors.
 */
import assert from 'node:assert/strict';
import { type LabHost, waitFor } from '../../lab/lab.ts';
import {
  allCurrent,
  deployApplication,
  entryAddress,
  hostOf,
  type Part,
  parts,
} from '../../lab/power/application/application.ts';
import { Visit } from '../../lab/power/application/visit.ts';
import type { Result } from '../../lab/power/application/visitor.ts';
import { patienceMs, Shop, shopMissing } from '../../lab/power/shop.ts';
import { type Bench, type BenchOptions, sized } from '../bench-options.ts';
import { type Metric, ownMetric } from '../report.ts';

const limitSeconds = 30;
/** A client that still fails after this time counts as failing forever. */
const giveUpMs = 90_000;
const pgbenchSeconds = sized(15, 2);
const defaultRuns = 3;

interface Client {
  readonly name: string;
  /** What the visitor sees when the client works. */
  readonly result: Result;
  /** A cut hits the client if it takes one end of its connection, and leaves the other end waiting. */
  readonly loses: Part;
  readonly keeps?: Part;
}

const clients: readonly Client[] = [
  { name: 'pool', result: 'saved', loses: 'db', keeps: 'web' },
  { name: 'worker', result: 'done', loses: 'queue', keeps: 'worker' },
  { name: 'row-lock', result: 'booked', loses: 'clerk', keeps: 'db' },
  // The visitor survives every cut, and so does the HAProxy of its second websocket.
  { name: 'websocket', result: 'echoed', loses: 'entry' },
  { name: 'websocket-via-survivor', result: 'echoed-by-host', loses: 'web' },
];

export const survival: Bench = {
  name: 'survival',
  description:
    'power cuts of each host under a pool, a worker, a row lock and websockets: outages, lost writes; pgbench, peer: a plain volume',
  missing: shopMissing,
  run: measure,
};

async function measure({ runs = defaultRuns, withPeer, progress }: BenchOptions): Promise<Metric[]> {
  const shop = await Shop.up('shoal-bench');
  try {
    await deployApplication(shop);
    const cuts: Cut[] = [];
    const notHit = () => clients.filter((client) => !cuts.some(({ hit }) => hit.includes(client)));
    for (const host of shop.lab.hosts) {
      await arrange(shop, host, notHit());
      cuts.push(await cut(shop, host, progress));
      await shop.powerOn(host);
    }
    await shop.compose('stop', 'web', 'worker', 'clerk');
    await allCurrent(shop);
    const { ours, peer, withoutFlusher } = await transactionRates(shop, runs, withPeer);
    const each = (figure: (one: Cut) => number) => cuts.map(figure);
    return [
      ...clients.map(({ name }, at) =>
        ownMetric(
          `${name}-again`,
          's',
          each(({ seconds }) => seconds[at]!),
          limitSeconds,
        ),
      ),
      ownMetric('clients-never-hit', 'clients', [notHit().length], 0),
      ownMetric(
        'lost-writes',
        'rows',
        each(({ lostRows }) => lostRows),
        0,
      ),
      ownMetric(
        'lost-jobs',
        'jobs',
        each(({ lostJobs }) => lostJobs),
        0,
      ),
      { name: 'pgbench', unit: '1/s', ours, peer, target: { kind: 'ratio-least', atLeast: 0.6 } },
      ownMetric('pgbench-without-flusher', '1/s', withoutFlusher),
    ];
  } finally {
    await shop.down();
  }
}

/** Moves a service off these hosts, and then allows it on every host again. */
async function moveOff(shop: Shop, service: Part, hosts: readonly LabHost[]): Promise<void> {
  const isElsewhere = async () => !hosts.includes(await hostOf(shop, service));
  if (await isElsewhere()) return;
  for (const { name } of hosts)
    await shop.manager.shoal('node', 'update', '--label-add', `${service}=no`, name);
  await waitFor(`${service} to move`, patienceMs, isElsewhere);
  for (const { name } of hosts) await shop.manager.shoal('node', 'update', '--label-rm', service, name);
}

/**
 * Places the services so that the loss of `victim` hits the clients that no cut has hit yet. Each volume's primary is lost in some cut, and one
 * host has no copy of the database, so three cuts can hit all clients.
 */
async function arrange(shop: Shop, victim: LabHost, notHit: readonly Client[]): Promise<void> {
  await allCurrent(shop);
  const isOnVictim = async (part: Part) => (await hostOf(shop, part)) === victim;
  const needs = (part: Part) => notHit.some(({ loses }) => loses === part);
  if (needs('queue') && (await isOnVictim('queue'))) await moveOff(shop, 'worker', [victim]);
  if (await isOnVictim('db')) {
    if (needs('db')) await moveOff(shop, 'web', [victim]);
    return;
  }
  const others = shop.lab.hosts.filter((host) => host !== victim);
  for (const service of ['clerk', 'web'] as const) if (needs(service)) await moveOff(shop, service, others);
}

interface Cut {
  readonly hit: readonly Client[];
  /** For each client, the time from the cut until it worked again. */
  readonly seconds: readonly number[];
  readonly lostRows: number;
  readonly lostJobs: number;
}

async function cut(shop: Shop, victim: LabHost, progress: BenchOptions['progress']): Promise<Cut> {
  const survivor = shop.lab.hosts.find((host) => host !== victim)!;
  const visit = new Visit(shop.lab, entryAddress, survivor.address);
  const failing = (sinceMs: number) =>
    clients.filter(({ result }) => visit.worksAgainAtMs(result, sinceMs) === Infinity);
  try {
    await waitFor('all clients to work', patienceMs, () => {
      assert.deepEqual(failing(0), []);
      return true;
    });
    const lost: Part[] = [];
    for (const part of parts) if ((await hostOf(shop, part)) === victim) lost.push(part);
    const hit = clients.filter(
      ({ loses, keeps }) => lost.includes(loses) && !(keeps && lost.includes(keeps)),
    );

    const cutMs = performance.now();
    await shop.powerOff(victim);
    // The cut takes a moment, in which the host may still answer.
    const offMs = performance.now();
    const isOver = () => failing(offMs).length === 0 && visit.jobsNotDone().length === 0;
    await waitFor('the clients', Infinity, () => isOver() || performance.now() - cutMs > giveUpMs);
    const seconds = clients.map(({ result }) => (visit.worksAgainAtMs(result, offMs) - cutMs) / 1000);

    for (const [row, atMs] of visit.seen('saved')) shop.acknowledged.set(row, atMs);
    const [lostRows, lostJobs] = [(await shop.lostRows()).length, visit.jobsNotDone().length];
    const times = clients.map(
      (one, at) => `${one.name} ${seconds[at]!.toFixed(1)} s${hit.includes(one) ? ' (hit)' : ''}`,
    );
    progress(`${victim.name} with ${lost.join(', ') || 'no service'}: ${times.join(', ')}`);
    progress(
      `${lostRows} of ${shop.acknowledged.size} rows and ${lostJobs} of ${visit.seen('queued').size} jobs lost`,
    );
    return { hit, seconds, lostRows, lostJobs };
  } finally {
    visit.end();
  }
}

/** Runs pgbench in turns on the project's database with and without Shoal's regular flushes, and on a database with a plain volume on the same host. */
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
  const rateOf = async (name: keyof typeof sides) => {
    const output = await sides[name]('pgbench', '-c', '4', '-T', String(pgbenchSeconds));
    return Number(/tps = ([\d.]+)/.exec(output)?.[1]);
  };
  const rates = { ours: [] as number[], peer: [] as number[], withoutFlusher: [] as number[] };
  for (let run = 1; run <= runs; run += 1) {
    for (const name of names) rates[name].push(await rateOf(name));
    await primary.exec('pkill', '-STOP', '-f', ' [f]lusher.sh$');
    rates.withoutFlusher.push(await rateOf('ours'));
    await primary.exec('pkill', '-CONT', '-f', ' [f]lusher.sh$');
  }
  return rates;
}
