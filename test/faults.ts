/**
 * `npm run faults -- --minutes 30` injects faults into real processes and disks in the lab, under load. It prints events on standard error, and the
 * result as one line of JSON on standard output. The exit code is 0 without violations, 1 with violations, and 2 when the lab cannot run on this
 * machine.
 */
import { commandLine, numberAbove0 } from './command-line.ts';
import { runFaults } from './lab/fault-run/fault-run.ts';
import { labMissing } from './lab/lab.ts';

async function main(): Promise<number> {
  const { values } = commandLine('usage: npm run faults -- [--minutes N]   (2 minutes by default)', {
    options: { minutes: { type: 'string', default: '2' } },
  });
  const minutes = numberAbove0('minutes', values.minutes);
  const missing = labMissing();
  if (missing !== undefined) {
    console.error(missing);
    return 2;
  }
  const began = performance.now();
  const log = (words: string): void =>
    console.error(`${((performance.now() - began) / 1000).toFixed(1).padStart(7)} s  ${words}`);
  const report = await runFaults({
    labName: 'shoal-fault-run',
    faultsMs: minutes * 60_000,
    clients: 6,
    gapMs: 4_000,
    lastsMs: 5_000,
    log,
  });
  console.log(JSON.stringify(report));
  for (const violation of report.violations) console.error(`VIOLATION ${violation}`);
  return report.violations.length === 0 ? 0 : 1;
}

process.exitCode = await main();
