/**
 * Times the commands of `steps.ts` from a workstation. The peer is Compose on one engine, and the docker CLI on a Swarm of two.
 * SHOAL_COMMANDS selects metrics by a regular expression, such as `^4, socket: compose`. The commands that they build on must match too.
 */
import { isInstalled } from '../../conda-programs.ts';
import { workstationMissing } from '../../lab/clients/workstation.ts';
import { routesLabMissing } from '../../lab/routes/pebble.ts';
import { type Bench, type BenchOptions, sized } from '../bench-options.ts';
import { labUp, type Side } from '../measured-cluster.ts';
import type { Metric } from '../report.ts';
import { metricsOf, type Row } from './limits.ts';
import { everydaySteps, filesOf, nameOf, ownSteps, rareSteps, type Step } from './steps.ts';
import { type Link, User } from './user.ts';

const defaultRuns = 3;
const readsInRun = sized(3, 1);
const selected = new RegExp(process.env.SHOAL_COMMANDS ?? '');

export const commands: Bench = {
  name: 'commands',
  description: 'all commands, with 4 and 100 services, also over ssh; peer: Compose, docker on a Swarm',
  missing: () =>
    workstationMissing() ?? routesLabMissing() ?? (isInstalled('restic') ? undefined : 'it needs restic'),
  run: measure,
};

interface Part {
  readonly size: number;
  readonly link: Link;
  readonly steps: readonly Step[];
  /** Replaces --runs. */
  readonly runs?: number;
}

const overBothLinks = (size: number, steps: readonly Step[]): Part[] => [
  { size, link: 'socket', steps },
  { size, link: 'ssh', steps: steps.filter(({ kind }) => kind !== 'offline') },
];

const everydayParts = sized([4, 100], [4]).flatMap((size) => overBothLinks(size, everydaySteps));
const laterParts: Part[] = [
  ...overBothLinks(4, rareSteps),
  { size: 4, link: 'socket', steps: ownSteps, runs: 1 },
];

async function measure(options: BenchOptions): Promise<Metric[]> {
  const lab = await labUp(5);
  try {
    const user = await User.start(lab);
    const metrics: Metric[] = [];
    for (const part of everydayParts) metrics.push(...(await measurePart(user, part, options)));
    if (laterParts.some((part) => rowsOf(part).length > 0)) await user.startServers();
    for (const part of laterParts) metrics.push(...(await measurePart(user, part, options)));
    return metrics;
  } finally {
    await lab.down();
  }
}

function rowsOf({ size, link, steps }: Part): Row[] {
  return steps
    .map((step) => ({
      step,
      name: `${size}, ${link}: ${nameOf(step)}`,
      ours: [],
      peer: [],
      firstOutputs: [],
    }))
    .filter(({ name }) => selected.test(name));
}

async function measurePart(user: User, part: Part, options: BenchOptions): Promise<Metric[]> {
  const { withPeer, progress } = options;
  const { size, link, runs = options.runs ?? defaultRuns } = part;
  const rows = rowsOf(part);
  user.write(filesOf(size));
  // Run 0 counts instead of timing, because tracing slows a command down. Where a further run is too long, only reads are counted.
  const firstRun = sized(size === 4 && link === 'socket', false) ? 0 : 1;
  for (let run = firstRun; run <= runs && rows.length > 0; run += 1) {
    user.beginRun();
    for (const row of rows) {
      const { step, name } = row;
      const isRead = step.kind === 'reads';
      const sides: Side[] = withPeer && step.peerWords ? ['ours', 'peer'] : ['ours'];
      for (const side of run % 2 === 0 ? sides : sides.reverse()) {
        if (run === 0 || (run === firstRun && isRead))
          progress(`${name}, ${side}: ${await user.count(side, link, step)}`);
        const repeats = run === 0 ? 0 : isRead ? readsInRun : 1;
        for (let at = 0; at < repeats; at += 1) {
          const { firstOutputMs, endMs } = await user.time(side, link, step);
          row[side].push(endMs);
          progress(`${name}, ${side}: ${Math.round(endMs)} ms`);
          if (side === 'ours') row.firstOutputs.push(firstOutputMs);
        }
      }
    }
    progress(`${size}, ${link}: run ${run} of ${runs} has ended`);
  }
  return rows.flatMap((row) => metricsOf(row, link));
}
