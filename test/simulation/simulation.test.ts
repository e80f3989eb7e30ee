/** Runs simulated clusters with faults, from a number of seeds. `npm run simulate` runs more of them. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { fileURLToPath } from 'node:url';
import { stories, storiesWithUser } from './replication/stories.ts';
import { type RunReport, runSeed } from './run.ts';

/**
 * Each kind of run has `fixed` seeds that start at 1, and `more` seeds that start at a number derived from the code. It also has a command line flag for
 * repeating a run.
 */
const campaigns = [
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

/** Derives the first seed from the code, so that each change is tested with new seeds while results stay reproducible. */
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
    it(`no invariant is violated in ${more} ${what}, starting at seed ${from}`, async () => {
      for (let seed = from; seed < from + more; seed += 1) {
        const report = await runSeed({ seed, ...options });
        assert.equal(report.violation, undefined, explain(report, flag));
      }
    });
  }

  it('no invariant is violated in any story of replicated volumes', async () => {
    const from = seedOfCode('replicated');
    // Seed 1 of each story shows that the planted bugs, and not the stories, cause the violations.
    const runs = [
      ...Object.keys({ ...stories, ...storiesWithUser }).map((story) => ({ seed: 1, story })),
      ...[0, 1, 2, 3].map((at) => ({ seed: from + at })),
    ];
    for (const run of runs) {
      const report = await runSeed({ ...run, replicated: true });
      assert.equal(
        report.violation,
        undefined,
        `${JSON.stringify(run)}\n${explain(report, ' --replicated')}`,
      );
      assert.ok(report.volumes!['acknowledged writes']! > 10);
    }
  });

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

  it('a seed gives the same events whether it runs in a new process or after another seed', async () => {
    // This seed picks one of a manager's files at random and damages it, so any extra or missing file changes the run.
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
