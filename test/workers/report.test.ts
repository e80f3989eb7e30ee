import assert from 'node:assert/strict';
import {
  closingLines,
  emptyReport,
  hasFailed,
  merge,
  type Report,
  reportOf,
  timeLines,
  withRepeated,
} from './report.ts';

const one: Report = {
  ...emptyReport,
  passed: 2,
  failures: [{ where: 'test/a.test.ts', title: 'a does', message: 'Error: no\n  at b' }],
  skipped: ['a may'],
  times: [{ name: 'a', tookMs: 12_400, cpuMs: 3_000 }],
};
const other: Report = {
  ...emptyReport,
  passed: 3,
  times: [
    { name: 'b', tookMs: 9_900, cpuMs: 1 },
    { name: 'c', tookMs: 60_000, cpuMs: 70_000 },
  ],
};

describe('reports of tests', () => {
  it('are combined by adding their counts and lists', () => {
    const whole = merge([one, other, reportOf('traces', 'nothing is left'), reportOf('lint', 'biome', 'x')]);
    assert.equal(whole.passed, 6);
    assert.deepEqual(
      whole.failures.map(({ where }) => where),
      ['test/a.test.ts', 'lint'],
    );
    assert.deepEqual(whole.skipped, one.skipped);
    assert.deepEqual(timeLines(whole.times), ['   60 s    70 s of CPU  c', '   12 s     3 s of CPU  a']);
    assert.deepEqual(merge([]), emptyReport);
  });

  it('end with the failures, the skipped tests and one line of counts', () => {
    assert.deepEqual(closingLines(merge([one, other])), [
      'failed: test/a.test.ts: a does',
      '    Error: no',
      '      at b',
      'skipped: a may',
      '5 passed, 1 failed, 1 skipped',
    ]);
  });

  it('list the test groups that did not run because the corpus is absent, with the reason', () => {
    const needCorpus = ['test/a.test.ts: a (needs compose/)'];
    const lines = closingLines(merge([other, { ...emptyReport, needCorpus }]));
    assert.match(lines[1]!, /^SHOAL_CORPUS is not set, and \/.* does not exist\. See .* docs\/testing\.md/);
    assert.deepEqual(lines.slice(2), [
      'not run: test/a.test.ts: a (needs compose/)',
      '3 passed, 0 failed, 0 skipped; groups not run without the corpus: 1',
    ]);
  });

  it('fail in CI when a test was skipped, but not when the corpus is absent', () => {
    const withoutCorpus = { ...other, needCorpus: ['a'] };
    assert.equal(hasFailed(withoutCorpus, true), false);
    assert.equal(hasFailed({ ...withoutCorpus, skipped: ['b'] }, true), true);
    assert.equal(hasFailed({ ...other, skipped: ['b'] }, true), true);
    assert.equal(hasFailed({ ...other, skipped: ['b'] }, false), false);
    assert.equal(hasFailed(one, false), true);
  });

  it('count only the second run of a repeated file, and list tests as unsteady when they failed only in the first run', () => {
    const [a, b] = ['a', 'b'].map((title) => reportOf('file', title, 'failed')) as [Report, Report];
    assert.deepEqual(withRepeated(merge([a, b]), b), { ...b, unsteady: a.failures });
  });

  it('show the whole error of a test that failed only in the first run, and do not count it as a failure', () => {
    const unsteady = [
      {
        where: 'test/lab/c.test.ts',
        title: 'c does',
        message: 'Error: once',
        details: 'Error: once\n  at d\n  at e',
      },
      { where: 'test/lab/c.test.ts', title: 'c ends', message: 'it had not ended' },
    ];
    assert.deepEqual(closingLines(merge([other, { ...emptyReport, unsteady }])), [
      'unsteady: test/lab/c.test.ts: failed at first, and not when run once more:',
      'unsteady: test/lab/c.test.ts: c does',
      '    Error: once',
      '      at d',
      '      at e',
      'unsteady: test/lab/c.test.ts: c ends',
      '    it had not ended',
      '3 passed, 0 failed, 0 skipped',
    ]);
  });
});
