/**
 * `npm run bench -- NAME [--json] [--runs N] [--no-peer]` measures Shoal and a peer (a comparable product) alternately on this
 * machine. Progress goes to standard error, and one line of JSON per metric to standard output. The exit code is 0 when every
 * measured limit holds, 1 when a limit is broken, and 2 when the bench cannot run here. Missed targets are printed and don't
 * change the exit code.
 *
 * On a busy machine, give a bench precedence by writing -20 to /proc/self/autogroup in its shell. `nice` alone is not enough,
 * because Linux shares the processors between sessions first. Don't use `chrt`: V8's threads and the event loop then take turns
 * of 100 ms, which shows as stalls of half a second.
 */
import { spawnSync } from 'node:child_process';
import { commandLine, countAbove0 } from '../command-line.ts';
import { baselineVersion, measureBaseline } from './baseline.ts';
import { isTiny, sized } from './bench-options.ts';
import { benches } from './benches.ts';
import { memberCommand, runMember } from './raft/raft-member.ts';
import { exitCodeOf, lineOf, reportOf, requirePeer, withBaseline } from './report.ts';
import { agents } from './scale/agents.ts';

function help(): string {
  const rows = benches.map(({ name, description }) => `  ${name.padEnd(11)} ${description}`);
  return [
    'usage: npm run bench -- NAME [--json] [--runs N] [--no-peer] [--tiny]',
    '       npm run bench -- --tiny | --list',
    '',
    ...rows,
    '',
    '  --runs N   how often ours is measured',
    '  --no-peer  ours only',
    '  --json     nothing but one line of JSON a metric on standard output',
    '  --tiny     only check that the bench works, at a tiny size; without NAME, check all benches',
    '  --list     only print the names of the benches',
    '',
    '  A limit guards against regressions: the exit code is 1 when a limit is broken.',
    '  A target is a figure that Shoal does not reach yet: it is only reported.',
    '',
    '  agents only:',
    '  --nodes N,N   the sizes of the clusters',
    '  --managers N  3 by default; with fewer the leader is not killed',
  ].join('\n');
}

/** Runs each bench at a tiny size in a process of its own, and returns 1 if any fails or can't run here. */
function checkAll(): number {
  const failed = benches.filter(({ name }) => {
    // Skips the peer for `failover`: Docker Swarm needs minutes to fail over, and other benches exercise the same Swarm code.
    const flags = name === 'failover' ? ['--tiny', '--no-peer'] : ['--tiny'];
    return spawnSync(process.execPath, [process.argv[1]!, name, ...flags], { stdio: 'inherit' }).status !== 0;
  });
  console.error(`Failed benches: ${failed.map(({ name }) => name).join(', ') || 'none'}`);
  return failed.length > 0 ? 1 : 0;
}

async function main(): Promise<number> {
  const { values, positionals } = commandLine(help(), {
    allowPositionals: true,
    options: {
      json: { type: 'boolean', default: false },
      'no-peer': { type: 'boolean', default: false },
      tiny: { type: 'boolean', default: false },
      list: { type: 'boolean', default: false },
      runs: { type: 'string' },
      nodes: { type: 'string' },
      managers: { type: 'string' },
    },
  });
  if (values.list) {
    for (const { name } of benches) console.log(name);
    return 0;
  }
  if (values.tiny && positionals.length === 0) return checkAll();
  const bench = benches.find(({ name }) => name === positionals[0]);
  const runs = values.runs === undefined ? sized(undefined, 1) : countAbove0('runs', values.runs);
  const nodes = values.nodes?.split(',').map((count) => countAbove0('nodes', count));
  const managers = values.managers === undefined ? undefined : countAbove0('managers', values.managers);
  if (bench === undefined || (bench !== agents && (nodes ?? managers) !== undefined)) {
    console.error(help());
    return 2;
  }
  const withPeer = !values['no-peer'];
  const missing = bench.missing(withPeer);
  if (missing !== undefined) {
    console.error(`bench ${bench.name}: ${missing}`);
    return 2;
  }
  const progress = (words: string) => console.error(`${bench.name}: ${words}`);
  const options = { runs, nodes, managers, withPeer, progress };
  let metrics = await bench.run(options);
  if (bench.baseline && withPeer && !isTiny) {
    progress(`the peer: Shoal ${baselineVersion}`);
    const flags = [...(runs ? ['--runs', String(runs)] : []), ...bench.baseline(options)];
    metrics = withBaseline(metrics, await measureBaseline([bench.name, ...flags]));
  }
  const lines = metrics.map((metric) => lineOf(bench.name, metric));
  if (!values.json) console.error(`\n${reportOf(lines)}\n`);
  for (const line of lines) console.log(JSON.stringify(line));
  if (isTiny) return lines.every((line) => Number.isFinite(line.ours?.median)) ? 0 : 1;
  if (withPeer) requirePeer(lines);
  return exitCodeOf(lines);
}

if (process.argv[2] === memberCommand) {
  runMember();
} else {
  process.exitCode = await main().catch((error: unknown) => {
    console.error(error);
    return 2;
  });
}
