/** Tests the pool with real worker processes and generated test files. */
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { getPriority, tmpdir } from 'node:os';
import { join } from 'node:path';
import { waitFor } from '../lab/lab.ts';
import { extraReserveMs, runPhases } from './phases.ts';
import { Pool, type PoolOptions } from './pool.ts';
import type { Job } from './queue.ts';
import { merge, type Report } from './report.ts';

describe('a pool of workers', function () {
  this.timeout(120_000);
  let root: string;
  let said: string[];

  beforeEach(() => {
    root = mkdtempSync(join(tmpdir(), 'shoal-pool-'));
    said = [];
  });
  afterEach(() => rmSync(root, { recursive: true, force: true }));

  /** Writes a test file. `body` can use `fs`, can set a mark with `mark(path)`, and can wait for another file's mark with `wait(path)`. */
  const file = (name: string, body: string): string => {
    const head = `
      const assert = require('node:assert');
      const fs = require('node:fs');
      const mark = (path) => fs.writeFileSync(path, String(process.pid));
      const wait = async (path) => { while (!fs.existsSync(path)) await new Promise((go) => setTimeout(go, 5)); };
    `;
    writeFileSync(join(root, `${name}.test.cjs`), `${head}\n${body}`);
    return `${name}.test.cjs`;
  };

  const poolOf = (workers: number, more: Partial<PoolOptions> = {}): Pool => {
    const folder = join(root, 'work');
    mkdirSync(folder, { recursive: true });
    const say = (text: string): void => {
      said.push(text);
    };
    return new Pool({
      root,
      folder,
      workers,
      limitMs: 90_000,
      hasColor: false,
      say,
      ...more,
    });
  };
  const runAll = async (pool: Pool, paths: string[]): Promise<Report> => {
    const reports = await pool.run(paths.map((path) => ({ path, name: path, timeoutMs: 60_000 })));
    return merge([...reports.values()]);
  };

  it('runs files in parallel, each with its own lab names, and prints each file’s output in one block', async () => {
    const meet = (own: string, other: string) =>
      file(
        own,
        `describe('${own}', () => {
          it('meets', async () => { console.log('${own} begins'); mark('${own}'); await wait('${other}'); });
          it('is apart', () => fs.writeFileSync('${own}.env', [process.env.SHOAL_LAB_SUFFIX, process.env.TMPDIR].join()));
          it('may not');
        });`,
      );
    const report = await runAll(poolOf(2), [meet('a', 'b'), meet('b', 'a')]);
    assert.deepEqual(report.failures, []);
    assert.deepEqual([report.passed, report.skipped.length], [4, 2]);
    const apart = ['a', 'b'].map((name) => readFileSync(join(root, `${name}.env`), 'utf8').split(','));
    assert.notEqual(apart[0]?.[0], apart[1]?.[0]);
    assert.notEqual(apart[0]?.[1], apart[1]?.[1]);
    const printed = said.filter((text) => text.includes('begins'));
    assert.equal(printed.length, 2);
    for (const text of printed) assert.match(text, /^ {2}(\w)\n\1 begins\n.*✔ meets(.|\n)*- may not$/);
  });

  it('reports a failure with its file and message, and a file that cannot be loaded', async () => {
    const paths = [
      file('wrong', `describe('what', () => it('is', () => assert.equal(1, 2, 'one is not two')));`),
      file('broken', `throw new Error('does not parse');`),
    ];
    const { failures, passed } = await runAll(poolOf(1), paths);
    assert.equal(passed, 0);
    assert.deepEqual(
      failures.map(({ where, title }) => [where, title]),
      [
        ['wrong.test.cjs', 'what is'],
        ['broken.test.cjs', 'is loaded'],
      ],
    );
    assert.match(failures[0]!.message, /one is not two/);
    assert.match(failures[1]!.message, /does not parse/);
    assert.match(said.join('\n'), /one is not two/);
  });

  it('leaves out the named tests with their hooks, and fails if a name matches none', async () => {
    const body = `describe('all', () => {
      it('short', () => {});
      describe('long', () => { before(() => assert.fail()); it('one', () => assert.fail()); });
    });`;
    const jobs = ['all long', 'gone'].map((part, at) => {
      const path = file(`part${at}`, body);
      return { path, name: path, timeoutMs: 60_000, leftOut: [part] };
    });
    const { failures, passed, skipped } = merge([...(await poolOf(1).run(jobs)).values()]);
    assert.deepEqual(
      [passed, skipped, failures.map(({ message }) => message)],
      [1, [], ['Error: no test has "gone": correct test-files.ts']],
    );
  });

  it('counts a dead worker process as a failure of the file that it ran, and continues', async () => {
    const paths = [
      file('dies', `describe('d', () => it('dies', () => process.kill(process.pid, 'SIGKILL')));`),
      file('leaves', `describe('l', () => it('leaves', () => process.exit(0)));`),
      file('works', `describe('w', () => it('works', () => {}));`),
    ];
    const { failures, passed } = await runAll(poolOf(1), paths);
    assert.equal(passed, 1);
    assert.deepEqual(
      failures.map(({ where, message }) => `${where}: ${message}`),
      [
        'dies.test.cjs: its process ended by SIGKILL',
        'leaves.test.cjs: its process ended by itself, with status 0',
      ],
    );
  });

  describe('after a failure', () => {
    /** A lab file whose test runs `firstRun` the first time, and `secondRun` the next time. */
    const labJob = (name: string, firstRun: string, secondRun = '', more = ''): Job => {
      const body = `it('works', async () => {
        const { safety } = await import('${new URL('../lab/safety.js', import.meta.url)}');
        const { waitFor } = await import('${new URL('../lab/lab.js', import.meta.url)}');
        if (fs.existsSync('${name}')) { ${secondRun} } else { mark('${name}'); ${firstRun} }
      }); ${more}`;
      return { path: file(name, body), name, timeoutMs: 60_000, mayBeRepeated: true };
    };
    const counts = async (jobs: Job[], remainingMs = Infinity) => {
      const options = { pool: poolOf(1), async prepare() {}, say() {}, remainingMs: () => remainingMs };
      const { passed, failures, firstFailures, unstarted } = await runPhases(jobs, options);
      return `${passed} passed, ${failures.length} failed, ${firstFailures.length} repeated, ${unstarted} unstarted`;
    };
    const race = `assert.fail('a race')`;
    const loss = `safety.deepEqual(['row 7'], [])`;

    it('runs a lab file once more, and prints each run’s output once', async () => {
      const timeout = `await safety.rejects(Promise.reject(new Error('a race')), /no grant/)`;
      assert.equal(await counts([labJob('a', timeout)]), '1 passed, 0 failed, 1 repeated, 0 unstarted');
      assert.equal(said.filter((text) => text.includes('a race')).length, 1);
    });

    for (const [what, firstRun] of Object.entries({
      'a lost write': loss,
      'a lost write that only the first poll sees': `let polls = 0; await waitFor('rows', 60000, () => polls++ > 0 || ${loss})`,
      'a lost write inside another error': `try { ${loss} } catch (cause) { throw new Error('evidence', { cause }) }`,
      'a breach of rights': 'await safety.rejects(Promise.resolve(), /no grant/)',
    })) {
      it(`does not excuse ${what} by a second run, and starts no further file`, async () => {
        assert.equal(
          await counts([labJob('a', firstRun), labJob('b', '')]),
          '0 passed, 1 failed, 0 repeated, 1 unstarted',
        );
      });
    }

    it('does not excuse a lost write in a file whose process dies later', async () => {
      const job = labJob('a', loss, '', `after(() => process.kill(process.pid, 'SIGKILL'));`);
      assert.equal(await counts([job]), '0 passed, 2 failed, 0 repeated, 0 unstarted');
    });

    it('repeats no further file once a file has failed twice', async () => {
      assert.equal(
        await counts([labJob('a', race, race), labJob('b', race)]),
        '0 passed, 2 failed, 1 repeated, 0 unstarted',
      );
    });

    it('ends a second run at the deadline, and starts none after it', async () => {
      assert.equal(
        await counts([labJob('a', race, 'for (;;);')], 1_000),
        '0 passed, 1 failed, 1 repeated, 0 unstarted',
      );
      assert.match(said.join(), /had not ended after 1 s/);
      assert.equal(await counts([labJob('b', race)], 0), '0 passed, 1 failed, 0 repeated, 0 unstarted');
    });

    it('of a quick file, runs the other quick files and no slow file', async () => {
      const quick = [labJob('b', race), labJob('c', '')].map((job) => ({ ...job, isQuick: true }));
      assert.equal(await counts([labJob('a', ''), ...quick]), '1 passed, 1 failed, 0 repeated, 1 unstarted');
    });
  });

  describe('with a deadline', () => {
    /** Runs a required file and three extra files. The time is short once the file `lastInTime` has run. */
    const run = async (lastInTime: string) => {
      const job = (name: string, more: Partial<Job> = {}): Job => {
        const path = file(name, `it('works', () => mark('${name}'));`);
        return { path, name, timeoutMs: 60_000, isExtra: true, ...more };
      };
      const jobs = [
        job('kernel', { needsKernel: true }),
        job('a'),
        job('b'),
        job('required', { isExtra: false }),
      ];
      const prepared: string[] = [];
      const { passed, failures, lackedTime } = await runPhases(jobs, {
        pool: poolOf(1),
        prepare: async (some) => void prepared.push(some.map(({ name }) => name).join(' ')),
        remainingMs: () => extraReserveMs - Number(existsSync(join(root, lastInTime))),
        say() {},
      });
      assert.deepEqual(failures, []);
      return { passed, lackedTime, prepared };
    };

    for (const [lastInTime, expected] of Object.entries({
      kernel: { passed: 4, lackedTime: [], prepared: ['required', 'a b', 'kernel'] },
      a: { passed: 2, lackedTime: ['kernel', 'b'], prepared: ['required', 'a b'] },
      '.': { passed: 1, lackedTime: ['kernel', 'a', 'b'], prepared: ['required'] },
    })) {
      it(`runs the required file first, and names the extra files without time: [${expected.lackedTime}]`, async () => {
        assert.deepEqual(await run(lastInTime), expected);
      });
    }
  });

  for (const [body, cpuLimitMs, limitMs, message] of [
    ['for (;;);', 100, 90_000, 'it had not ended after 0.1 s of CPU time'],
    ['return new Promise(() => {});', 90_000, 500, 'it used no CPU time for 0.5 s'],
  ] as const) {
    it(`kills a hung background file: ${message}`, async () => {
      const path = file('hung', `it('hangs', () => { ${body} });`);
      const job = { path, name: path, timeoutMs: 100_000, isBackground: true, cpuLimitMs };
      const reports = await poolOf(1, { workers: undefined, limitMs }).run([job]);
      assert.equal(reports.get(job)!.failures[0]!.message, message);
    });
  }

  it('applies a job’s environment to the second run of a file, but not to the next file', async () => {
    const body = `it('notes', () => fs.appendFileSync('seen', '[' + (process.env.SEEN ?? '') + ']'));`;
    const job = (path: string) => ({ path, name: path, timeoutMs: 60_000 });
    const [first, second] = [job(file('first', body)), job(file('second', body))];
    await poolOf(1).run([first, { ...first, environment: { SEEN: 'yes' } }, second]);
    assert.equal(readFileSync(join(root, 'seen'), 'utf8'), '[][yes][]');
  });

  it('lowers the priority of a background file, but not of the file that its worker runs next', async () => {
    const body = `it('notes', () => fs.appendFileSync('seen', '[' + require('node:os').getPriority() + ']'));`;
    const job = (path: string) => ({ path, name: path, timeoutMs: 100_000 });
    const jobs = [
      { ...job(file('back', body)), isBackground: true },
      { ...job(file('next', body)), needsQuiet: true },
    ];
    await poolOf(1, { workers: undefined }).run(jobs);
    assert.equal(readFileSync(join(root, 'seen'), 'utf8'), `[19][${getPriority()}]`);
  });

  it('kills a file that exceeds its time limit', async () => {
    const endless = file('endless', `describe('e', () => it('goes on', () => { for (;;); }));`);
    const { failures } = await runAll(poolOf(1, { limitMs: 3000 }), [endless]);
    assert.deepEqual(
      failures.map(({ message }) => message),
      ['it had not ended after 3 s'],
    );
  });

  it('kills running files and their child processes when the pool is abandoned', async () => {
    const path = file(
      'long',
      `describe('l', () => it('is long', async () => {
        const { spawn } = require('node:child_process');
        fs.writeFileSync('pid.new', String(spawn('sleep', ['1000']).pid));
        fs.renameSync('pid.new', 'pid');
        await wait('never');
      }));`,
    );
    const pool = poolOf(1);
    const ran = runAll(pool, [path]);
    await waitFor('the file to be under way', 60_000, () => existsSync(join(root, 'pid')));
    const child = readFileSync(join(root, 'pid'), 'utf8');
    pool.abandon();
    await ran;
    assert.deepEqual(said, []);
    await waitFor('its child to end', 20_000, () => {
      // An orphaned process that has exited may remain a zombie, if its new parent doesn't reap it.
      if (!existsSync(`/proc/${child}`)) return true;
      return /^State:\s+Z/m.test(readFileSync(`/proc/${child}/status`, 'utf8'));
    });
  });
});
