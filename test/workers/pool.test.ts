/** Tests the pool with real worker processes and generated test files. */
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { getPriority, tmpdir } from 'node:os';
import { join } from 'node:path';
import { waitFor } from '../lab/lab.ts';
import { Pool, type PoolOptions } from './pool.ts';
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

  it('reruns a file on request, and then prints only the second run’s output', async () => {
    const path = file(
      'second',
      `describe('s', () => it('has its mark', () => {
        const isThere = fs.existsSync('second.mark');
        mark('second.mark');
        assert.ok(isThere, 'no mark');
      }));`,
    );
    const pool = poolOf(2);
    const first = await runAll(pool, [path]);
    assert.match(first.failures[0]!.details!, /no mark(.|\n)*ERR_ASSERTION/);
    said = [];
    const second = await runAll(pool, [path]);
    assert.deepEqual([second.passed, second.failures], [1, []]);
    assert.doesNotMatch(said.join('\n'), /no mark/);
  });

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
