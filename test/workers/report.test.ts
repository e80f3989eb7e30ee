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
  failures: [{ where: 'test/a.test.ts', title: 'a does', message: 'Error: no\n  at b', command: 'run a' }],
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

  it('end with the skipped tests, the failures, their commands and one line of counts', () => {
    assert.deepEqual(closingLines(merge([one, other])), [
      'skipped: a may',
      'failed: test/a.test.ts: a does',
      '    Error: no',
      '      at b',
      'again: run a',
      '5 passed, 1 failed, 1 skipped',
    ]);
  });

  it('list the test groups that did not run because the corpus is absent, with the reason', () => {
    const needCorpus = ['test/a.test.ts: a (needs compose/)'];
    const lines = closingLines(merge([other, { ...emptyReport, needCorpus }]));
    assert.match(
      lines[1]!,
      /^SHOAL_CORPUS is not set, and \/.* does not exist\. See .* docs\/contributing\/testing\.md/,
    );
    assert.deepEqual(lines.slice(2), [
      'not run: test/a.test.ts: a (needs compose/)',
      '3 passed, 0 failed, 0 skipped',
    ]);
  });

  it('name the extra files for which no time remained', () => {
    assert.deepEqual(closingLines(merge([other, { ...emptyReport, lackedTime: ['test/a.test.ts'] }])), [
      'not run for lack of time: test/a.test.ts',
      '3 passed, 0 failed, 0 skipped',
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

  it('show both results of a repeated file with the whole first error, and count only the second run', () => {
    const first = { ...one, failures: [{ ...one.failures[0]!, details: 'Error: whole' }] };
    assert.deepEqual(closingLines(withRepeated(first, other)), [
      'first run: test/a.test.ts: a does',
      '    Error: whole',
      'repeated: test/a.test.ts failed at first, and passed alone',
      '3 passed, 0 failed, 0 skipped',
    ]);
    assert.equal(
      closingLines(withRepeated(first, one))[2],
      'repeated: test/a.test.ts failed at first, and failed alone',
    );
  });
});
