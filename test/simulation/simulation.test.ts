/** Runs simulated clusters with faults, from a number of seeds. `npm run simulate` runs more of them. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { fileURLToPath } from 'node:url';
import { type RunReport, runSeed } from './run.ts';

/**
 * For each kind of run: how many seeds are run from 1 on (`fixed`) and from a number that depends on the code
 * (`more`), and the flag that repeats one.
 */
const allCampaigns = [
  { what: 'seeds', fixed: 400, more: 100, flag: '', options: {} },
  { what: 'seeds of whole clusters', fixed: 30, more: 10, flag: ' --whole', options: { whole: true } },
  {
    what: 'seeds of services that stop on isolation',
    fixed: 20,
    more: 5,
    flag: ' --guarded',
    options: { guarded: true },
  },
  {
    what: 'seeds of jobs, schedules and scaling',
    fixed: 12,
    more: 4,
    flag: ' --varied',
    options: { varied: true },
  },
  {
    what: 'seeds of overload and wrong clocks',
    fixed: 15,
    more: 5,
    flag: ' --overload',
    options: { overload: true },
  },
  {
    what: 'seeds of services with volumes',
    fixed: 15,
    more: 5,
    flag: ' --volumes',
    options: { volumes: true },
  },
  { what: 'seeds of scarce resources', fixed: 6, more: 2, flag: ' --scarce', options: { scarce: true } },
] as const;

/** The short run (`npm test` without `--all`) has a fifth of the seeds, because all of them take minutes. */
const part = process.env.SHOAL_SHORT_RUN ? 1 / 5 : 1;
const campaigns = allCampaigns.map((campaign) => ({
  ...campaign,
  fixed: Math.ceil(campaign.fixed * part),
  more: Math.ceil(campaign.more * part),
}));

/**
 * A first seed that changes with the code, so that each change is tested with new seeds and a test gives the same
 * result again.
 */
function seedOfCode(what: string): number {
  const { stdout } = spawnSync('git', ['rev-parse', 'HEAD^{tree}'], { encoding: 'utf8' });
  return 1 + (createHash('sha256').update(`${stdout} ${what}`).digest().readUInt32LE(0) % 2 ** 30);
}

function explain({ seed, violation, lastLines }: RunReport, flag: string): string {
  return `${lastLines.slice(-50).join('\n')}\nseed ${seed}: ${violation?.invariant}: ${violation?.what}\nagain: npm run simulate -- --seed ${seed}${flag}`;
}

describe('simulation', () => {
  for (const { what, fixed, more, flag, options } of campaigns) {
    it(`no invariant is violated in ${fixed} ${what}`, async () => {
      let done = 0;
      let unknown = 0;
      for (let seed = 1; seed <= fixed; seed += 1) {
        const report = await runSeed({ seed, ...options });
        assert.equal(report.violation, undefined, explain(report, flag));
        done += report.done;
        unknown += report.unknown;
      }
      assert.ok(done > 10 * fixed, `only ${done} requests were acknowledged: the runs test too little`);
      assert.ok(
        unknown > fixed / 4,
        `only ${unknown} requests have an unknown outcome: the faults have no effect`,
      );
    });

    const from = seedOfCode(what);
    it(`no invariant is violated in ${more} ${what}, from seed ${from} on`, async () => {
      for (let seed = from; seed < from + more; seed += 1) {
        const report = await runSeed({ seed, ...options });
        assert.equal(report.violation, undefined, explain(report, flag));
      }
    });
  }

  it('the same seed gives the same events', async () => {
    for (const [seed, whole] of [
      [3, true],
      [7, false],
      [12, true],
      [16, false],
    ] as const) {
      const [first, second] = [await runSeed({ seed, whole }), await runSeed({ seed, whole })];
      assert.equal(second.hash, first.hash, `seed ${seed}`);
      assert.deepEqual(second, first);
    }
    const [one, other] = [await runSeed({ seed: 3 }), await runSeed({ seed: 4 })];
    assert.notEqual(one.hash, other.hash);
  });

  it('a seed gives the same events in a new process and after another seed', async () => {
    // This seed damages a file that it chooses among all files of a manager, so it notices what a disk gained or lacks.
    const seed = 49396322;
    const script = fileURLToPath(new URL('../simulate.js', import.meta.url));
    const { stdout } = spawnSync(process.execPath, [script, '--seed', String(seed)], { encoding: 'utf8' });
    await runSeed({ seed: 1, volumes: true });
    const lines: string[] = [];
    const { hash } = await runSeed({ seed, show: (line) => lines.push(line) });
    assert.equal(
      stdout,
      `${lines.join('\n')}\nseed ${seed}: no invariant was violated, event hash ${hash}\n`,
    );
  });
});
