/** Helpers for benches that transfer large amounts of data between lab hosts. */
import { readFileSync, writeFileSync } from 'node:fs';
import { text } from 'node:stream/consumers';
import { clientOf } from '../lab/cluster.ts';
import type { LabHost } from '../lab/lab.ts';

const gigabit = 'root tbf rate 1gbit burst 1mb latency 20ms'.split(' ');

/** Limits each host to sending 1 Gbit/s. */
export async function limitLinks(hosts: readonly LabHost[]): Promise<void> {
  for (const host of hosts) await host.exec('tc', 'qdisc', 'add', 'dev', 'eth0', ...gigabit);
}

/** Starts watching the daemons' memory. The returned function gives each daemon's peak growth in resident MB since then. */
export function watchMemory(hosts: readonly LabHost[]): () => number[] {
  const megabytes = (host: LabHost, field: string) =>
    host
      .shoaldPids()
      .map((pid) =>
        Number(new RegExp(`${field}:\\s*(\\d+)`).exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]),
      )
      .reduce((sum, kibibytes) => sum + (kibibytes * 1024) / 1e6, 0);
  // Resets the kernel's record of each daemon's peak memory.
  for (const pid of hosts.flatMap((host) => host.shoaldPids())) writeFileSync(`/proc/${pid}/clear_refs`, '5');
  const before = hosts.map((host) => megabytes(host, 'VmRSS'));
  return () => hosts.map((host, at) => megabytes(host, 'VmHWM') - before[at]!);
}

export async function secondsOf(work: () => Promise<unknown>): Promise<number> {
  const startedMs = performance.now();
  await work();
  return (performance.now() - startedMs) / 1000;
}

/** Counts how often a node was marked as down after `since`, a Unix time in seconds. */
export async function markedDown(manager: LabHost, since: string): Promise<number> {
  const query = { since, until: String(Date.now() / 1000), filters: '{"type":["node"]}' };
  const events = await text(await clientOf(manager).open('GET', '/events', query));
  return events.split('\n').filter((line) => line.includes('"state.new":"down"')).length;
}
