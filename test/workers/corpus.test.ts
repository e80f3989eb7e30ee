/** Runs tests that need the corpus in a small copy of the repository, with and without the corpus beside it. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { hasFailed, type Report } from './report.ts';

// This file runs from dist/test/workers.
const root = resolve(import.meta.dirname, '../../..');

const program = `
  import { readFileSync, writeFileSync } from 'node:fs';
  import Mocha from 'mocha';
  import { describeWithCorpus } from './dist/test/corpus.js';
  import { FileReporter } from './dist/test/workers/reporter.js';
  const done = (report) => writeFileSync('report.json', JSON.stringify(report));
  const mocha = new Mocha({ reporter: FileReporter, reporterOptions: { done } });
  mocha.suite.emit('pre-require', globalThis, 'a.test.js', mocha);
  describeWithCorpus('group', 'compose', (folder) => {
    it('reads', () => void readFileSync(folder + '/a.yml'));
    if (process.argv[2] === 'skip-inside') it.skip('inside');
  });
  if (process.argv[2] === 'skip-outside') it.skip('outside (needs compose/)');
  mocha.run();
`;

describe('tests that need the corpus', function () {
  this.timeout(120_000);
  let parent: string;
  let clone: string;

  beforeEach(() => {
    parent = mkdtempSync(join(tmpdir(), 'shoal-corpus-'));
    clone = join(parent, 'clone');
    for (const file of ['corpus.js', 'lab/safety.js', 'workers/report.js', 'workers/reporter.js'])
      cpSync(join(root, 'dist/test', file), join(clone, 'dist/test', file));
    symlinkSync(join(root, 'node_modules'), join(clone, 'node_modules'));
    writeFileSync(join(clone, 'package.json'), '{"type": "module"}');
    writeFileSync(join(clone, 'run.js'), program);
  });
  afterEach(() => rmSync(parent, { recursive: true, force: true }));

  function addCorpus(path: string): string {
    mkdirSync(join(parent, path, 'compose'), { recursive: true });
    writeFileSync(join(parent, path, 'compose/a.yml'), '');
    return join(parent, path);
  }

  function run(args: string[], SHOAL_CORPUS?: string): Report {
    execFileSync(process.execPath, ['run.js', ...args], {
      cwd: clone,
      env: { ...process.env, SHOAL_CORPUS },
    });
    return JSON.parse(readFileSync(join(clone, 'report.json'), 'utf8')) as Report;
  }

  it('are listed as not run when the corpus is absent, and CI passes', () => {
    const report = run([]);
    assert.deepEqual(report.needCorpus, ['a.test.ts: group (needs compose/)']);
    assert.equal(hasFailed(report, true), false);
  });

  it('do not hide another skipped test when the corpus is absent', () => {
    const report = run(['skip-outside']);
    assert.deepEqual(report.skipped, ['outside (needs compose/)']);
    assert.equal(hasFailed(report, true), true);
  });

  it('run when the corpus is next to the clone, and fail CI if one of them is skipped', () => {
    addCorpus('shared/corpus');
    const report = run(['skip-inside']);
    assert.deepEqual([report.passed, report.needCorpus, report.skipped], [1, [], ['group inside']]);
    assert.equal(hasFailed(report, true), true);
  });

  it('read the directory that SHOAL_CORPUS names, and fail when that directory does not exist', () => {
    assert.equal(run([], addCorpus('elsewhere')).passed, 1);
    const { failures, needCorpus } = run([], join(parent, 'mistyped'));
    assert.deepEqual([failures.map(({ title }) => title), needCorpus], [['group reads'], []]);
  });
});
