import assert from 'node:assert/strict';
import { closingLines, emptyReport, hasFailed, merge, type Report, reportOf, timeLines } from './report.ts';

const one: Report = {
  ...emptyReport,
  passed: 2,
  failures: [{ where: 'test/a.test.ts', title: 'a does', message: 'Error: no\n  at b' }],
  skipped: ['a may'],
  tests: [{ path: 'dist/test/a.test.js', titles: ['a', 'does'], state: 'failed' }],
  tookMs: { 'dist/test/a.test.js': 12_400 },
};
const other: Report = {
  ...emptyReport,
  passed: 3,
  tookMs: { 'dist/test/b.test.js': 9_900, 'dist/test/c.test.js': 60_000 },
};

describe('reports of tests', () => {
  it('add up', () => {
    const whole = merge([one, other, reportOf('traces', 'nothing is left'), reportOf('lint', 'biome', 'x')]);
    assert.equal(whole.passed, 6);
    assert.deepEqual(
      whole.failures.map(({ where }) => where),
      ['test/a.test.ts', 'lint'],
    );
    assert.deepEqual([whole.skipped, whole.tests], [one.skipped, one.tests]);
    assert.deepEqual(timeLines(whole.tookMs), ['   60 s  test/c.test.ts', '   12 s  test/a.test.ts']);
    assert.deepEqual(merge([]), emptyReport);
  });

  it('end with what failed, what was skipped, and one line of counts', () => {
    assert.deepEqual(closingLines(merge([one, other])), [
      'failed: test/a.test.ts: a does',
      '    Error: no',
      '      at b',
      'skipped: a may',
      '5 passed, 1 failed, 1 skipped',
    ]);
  });

  it('list the groups that need the absent corpus, with the reason', () => {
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

  it('name what failed at first only with the whole error, and do not count it', () => {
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
