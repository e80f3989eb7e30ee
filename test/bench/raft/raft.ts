/**
 * Measures puts of 256 bytes to three members on this machine, for Shoal (encrypted log, TLS between members) and etcd (neither).
 * Both have heartbeats of 100 ms and election timeouts of at least 1 s, and the same client sends to each leader. Both groups run
 * all the time and are loaded alternately for one second each, because the speed of a shared machine varies by a quarter within a
 * minute.
 */
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Bench, type BenchOptions, sized } from '../bench-options.ts';
import type { Limit, Metric } from '../report.ts';
import { PutClient, putRequest } from './put-protocol.ts';
import { etcdGroup, type Group, missingEtcd, ourGroup } from './raft-group.ts';

const valueBytes = 256;
const keyCount = 1_000;
/** How many turns each group gets in a phase, and how long a turn lasts. */
const turns = sized(4, 1);
const turnMs = sized(1_000, 500);
/** Node compiles code only after it has run for a while, so both groups are warmed up before they are measured. */
const warmUpMs = sized(8_000, 400);
const defaultRuns = 3;
const failoverBoundMs = 30_000;
const attemptEveryMs = 20;

export const raft: Bench = {
  name: 'raft',
  description: `puts of ${valueBytes} bytes, three members: latency and throughput; peer: etcd`,
  missing: missingEtcd,
  run: measureRaft,
};

interface Sample {
  readonly latencyMsP50: number;
  readonly latencyMsP99: number;
  readonly with16: number;
  readonly with128: number;
  /** CPU time per put, summed over all three members, with 128 clients. */
  readonly processorMsPerPut: number;
  /** Time from killing the leader until another member acknowledges a put. */
  readonly afterKillMs: number;
}

/** A Raft group (Shoal or etcd) and its client. */
interface Side {
  readonly name: 'ours' | 'peer';
  readonly group: Group;
  readonly client: PutClient;
}

async function measureRaft({ runs, withPeer, progress }: BenchOptions): Promise<Metric[]> {
  const samples: { ours: Sample[]; peer: Sample[] } = { ours: [], peer: [] };
  for (let run = 1; run <= (runs ?? defaultRuns); run += 1) {
    const folder = mkdtempSync(join(tmpdir(), 'shoal-bench-raft-'));
    const sides: Side[] = [];
    const add = (name: Side['name'], group: Group): void => {
      sides.push({ name, group, client: new PutClient(group.address) });
    };
    try {
      add('ours', await ourGroup(join(folder, 'ours')));
      if (withPeer) add('peer', await etcdGroup(join(folder, 'peer')));
      for (const [name, sample] of await samplesOf(sides)) {
        samples[name].push(sample);
        progress(`run ${run}, ${name}: ${JSON.stringify(sample)}`);
      }
    } finally {
      for (const { client } of sides) client.close();
      await Promise.all(sides.map(({ group }) => group.end()));
      rmSync(folder, { recursive: true, force: true });
    }
  }
  const metric = (name: string, unit: string, field: keyof Sample, limit?: Limit): Metric => ({
    name,
    unit,
    ours: samples.ours.map((sample) => sample[field]),
    peer: samples.peer.map((sample) => sample[field]),
    ...(limit && { limit }),
  });
  return [
    {
      // This ratio depends on the processor: it is 0.7 to 0.8 on slow ones.
      ...metric('one-client-p50', 'ms', 'latencyMsP50', { kind: 'ratio', atMost: 0.85 }),
      target: { kind: 'ratio', atMost: 0.5 },
    },
    metric('one-client-p99', 'ms', 'latencyMsP99'),
    metric('puts-with-16-clients', '1/s', 'with16'),
    metric('puts-with-128-clients', '1/s', 'with128', { kind: 'ratio-least', atLeast: 1 }),
    metric('processor-time-per-put', 'ms', 'processorMsPerPut', { kind: 'ratio', atMost: 1 }),
    metric('leader-killed-to-next-put', 'ms', 'afterKillMs', { kind: 'ratio', atMost: 1 }),
    {
      ...metric('leader-killed-to-next-put-worst', 'ms', 'afterKillMs', { kind: 'worst', atMost: 1_500 }),
      peer: [],
    },
  ];
}

async function samplesOf(sides: readonly Side[]): Promise<ReadonlyMap<Side['name'], Sample>> {
  for (const { client } of sides) {
    await load(client, 128, warmUpMs);
    await load(client, 1, warmUpMs / 4);
  }
  const one = await inTurn(sides, 1);
  const few = await inTurn(sides, 16);
  const many = await inTurn(sides, 128);
  const samples = new Map<Side['name'], Sample>();
  for (const { name, group } of sides) {
    const latenciesMs = one.get(name)!.latenciesMs.sort((a, b) => a - b);
    const at = (share: number) => Number(latenciesMs[Math.floor(latenciesMs.length * share)]!.toFixed(3));
    const perSecond = ({ latenciesMs: { length } }: Phase) => (length * 1000) / (turns * turnMs);
    samples.set(name, {
      latencyMsP50: at(0.5),
      latencyMsP99: at(0.99),
      with16: perSecond(few.get(name)!),
      with128: perSecond(many.get(name)!),
      processorMsPerPut: many.get(name)!.processorMs / many.get(name)!.latenciesMs.length,
      afterKillMs: await afterKill(group),
    });
  }
  return samples;
}

/** The results of one load level, collected over all turns. */
interface Phase {
  /** The latency of each acknowledged put. */
  latenciesMs: number[];
  processorMs: number;
}

async function inTurn(sides: readonly Side[], clients: number): Promise<ReadonlyMap<Side['name'], Phase>> {
  const phases = new Map(sides.map(({ name }) => [name, { latenciesMs: [], processorMs: 0 } as Phase]));
  for (let turn = 0; turn < turns; turn += 1) {
    for (const { name, group, client } of sides) {
      // This load is not measured. It lets the other group finish its work, and fills the CPU caches.
      await load(client, clients, turnMs / 4);
      const phase = phases.get(name)!;
      const beforeMs = group.processorMs();
      phase.latenciesMs.push(...(await load(client, clients, turnMs)));
      phase.processorMs += group.processorMs() - beforeMs;
    }
  }
  return phases;
}

/** Kills the leader and times the next successful put. Attempts start at fixed intervals, because earlier attempts may hang. */
async function afterKill(group: Group): Promise<number> {
  const { killedMs, address } = await group.killLeader();
  const client = new PutClient(address);
  let timer: NodeJS.Timeout | undefined;
  try {
    return await new Promise<number>((resolve, reject) => {
      const attempt = (): void => {
        client.put(putRequest(Buffer.from('after'), randomBytes(valueBytes))).then(
          () => resolve(performance.now() - killedMs),
          () => undefined,
        );
        if (performance.now() - killedMs > failoverBoundMs)
          reject(new Error('no member leads after the leader was killed'));
      };
      timer = setInterval(attempt, attemptEveryMs);
    });
  } finally {
    clearInterval(timer);
    client.close();
  }
}

/** Sends puts from `clients` loops for `durationMs`. Returns the latency in ms of each put that completed in that time. */
export async function load(client: PutClient, clients: number, durationMs: number): Promise<number[]> {
  const latencies: number[] = [];
  const end = performance.now() + durationMs;
  let count = 0;
  const loop = async (): Promise<void> => {
    for (;;) {
      count += 1;
      const request = putRequest(Buffer.from(`key-${count % keyCount}`), randomBytes(valueBytes));
      const begin = performance.now();
      if (begin >= end) return;
      await client.put(request);
      const now = performance.now();
      if (now <= end) latencies.push(now - begin);
    }
  };
  await Promise.all(Array.from({ length: clients }, loop));
  return latencies;
}
