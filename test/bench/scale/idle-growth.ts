/**
 * Measures what an idle node costs beyond the baseline release. Each node has a task on an overlay network, because most self-tests need one.
 * All of a host's processes count, also those that shoald and the engine start for a moment.
 */
import { realClock } from '../../../cli/runtime.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import { formCluster } from '../../lab/cluster.ts';
import type { LabHost } from '../../lab/lab.ts';
import { create, idle, waitForRunning } from '../../lab/requests.ts';
import { buildRelease } from '../../lab/upgrade/previous-release.ts';
import { baselineVersion } from '../baseline.ts';
import { type BenchOptions, sized } from '../bench-options.ts';
import { cpuMsOfHost } from '../host-usage.ts';
import { labUp } from '../measured-cluster.ts';
import { type Metric, ownMetric } from '../report.ts';

/** A cluster has one host for each role, and the first manager leads. */
const roles = ['leader', 'follower', 'worker'] as const;
const settleMs = sized(60_000, 0);
const measureMs = sized(300_000, 500);
/** Regular checks may cost 0.2 % of a core in all, and the baseline's self-tests have used 0.08 of that. */
const mostGrowthPercent = 0.12;

export async function measureGrowth({ progress }: BenchOptions): Promise<Metric[]> {
  const release = await buildRelease(baselineVersion);
  const lab = await labUp(2 * roles.length);
  try {
    const [ours, previous] = [lab.hosts.slice(0, roles.length), lab.hosts.slice(roles.length)];
    for (const host of previous) host.release = release;
    await Promise.all([ours, previous].map(formWithTasks));
    progress(`${baselineVersion} runs too; the result follows in ${(settleMs + measureMs) / 1000} s`);
    await delay(realClock, settleMs);
    const indexBefore = await commitIndex(ours[0]!);
    const percents = await Promise.all(lab.hosts.map(percentOfCore));
    const entries = (await commitIndex(ours[0]!)) - indexBefore;
    const growth = roles.flatMap((role, at): Metric[] => {
      const [now, before] = [percents[at]!, percents[roles.length + at]!];
      return [
        {
          name: `${role}-with-a-task-beside-${baselineVersion}`,
          unit: '% of a core',
          ours: [now],
          peer: [before],
        },
        ownMetric(`${role}-growth`, '% of a core', [now - before], mostGrowthPercent),
      ];
    });
    return [...growth, ownMetric('log-entries', 'entries', [entries], 0)];
  } finally {
    await lab.down();
  }
}

async function formWithTasks(hosts: readonly LabHost[]): Promise<void> {
  const first = hosts[0]!;
  await formCluster({ hosts }, 2);
  await first.shoal('network', 'create', '-d', 'overlay', 'app');
  await create(first, 'app', '--mode', 'global', '--network', 'app', ...idle);
  await waitForRunning(first, 'app', hosts.length);
}

async function percentOfCore(host: LabHost): Promise<number> {
  const [beforeMs, startMs] = [cpuMsOfHost(host), performance.now()];
  await delay(realClock, measureMs);
  return (100 * (cpuMsOfHost(host) - beforeMs)) / (performance.now() - startMs);
}

async function commitIndex(manager: LabHost): Promise<number> {
  const { stdout } = await manager.exec('curl', '-s', '--noproxy', '*', 'http://127.0.0.1:9323/metrics');
  return Number(/^shoal_raft_commit_index\S* (\d+)$/m.exec(stdout)![1]);
}
